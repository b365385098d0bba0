//! Health problems of strong services.

use vnode_ring::View;
use vnode_ring::service::Mode;
use vnode_runtime::strong::health;

use super::Problem;

pub(super) fn problems(view: &View) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, counts) in health::counts(view) {
        let total = counts.total;
        let problem = match (counts.unavailable, counts.degraded) {
            (0, 0) => continue,
            (0, count) => Problem::new(
                "ranges_degraded",
                format!(
                    "{count} of {total} ranges of {name} have fewer in-sync copies than they should"
                ),
                "do not stop another node until this problem has cleared",
            ),
            (count, _) => Problem::new(
                "ranges_unavailable",
                format!(
                    "{count} of {total} ranges of {name} refuse commands because too few of their \
                     in-sync copies are up"
                ),
                format!(
                    "start the nodes that are down; `host service show {name}` lists the in-sync \
                     sets"
                ),
            ),
        };
        problems.push(problem.about(name));
    }
    for (name, entry) in view.map().services().hosted() {
        if entry.settings.mode == Mode::Converting {
            let text = format!(
                "{name} is being converted to strong consistency, so its commands are delayed"
            );
            let hint = format!(
                "the conversion needs all members to be up and all transfers to be finished; `host \
                 service set {name} --consistency causal` cancels the conversion"
            );
            problems.push(Problem::new("service_converting", text, hint).about(name));
        }
    }
    problems
}
