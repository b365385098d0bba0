//! The health problem of vnodes that get more requests than they can run.

use vnode_api::text::count;
use vnode_runtime::Runtime;

use super::Problem;

/// Reports each service that has overloaded vnodes on this node. The text names no key, because
/// more users may read the status than the keys.
pub(super) fn problems(runtime: &Runtime) -> Vec<Problem> {
    let overloads = runtime.observations.refusals.overloads();
    let by_service = overloads.chunk_by(|one, next| one.service == next.service);
    let problems = by_service.filter_map(|vnodes| {
        let worst = vnodes.iter().max_by_key(|one| one.refused)?;
        let name = runtime.service_at(worst.service)?.name();
        let text = format!(
            "{name} is overloaded on {}; partition {} has refused the most requests ({})",
            count(vnodes.len(), "vnode"),
            worst.partition,
            worst.refused
        );
        let hint = "`host hot-keys` names the busiest keys; slow their clients down or split \
                    their tag, or add nodes if no key stands out";
        Some(Problem::new("overloaded", text, hint).about(name))
    });
    problems.collect()
}
