//! Lets the workflows of a user finish when that user's rights change.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use tokio::time::{Instant, timeout_at};
use vnode::service::Service;
use vnode_api::text::count;
use vnode_api::users::UserChanged;
use vnode_cluster::FeatureLevel;
use vnode_ring::access::UserEvent;
use vnode_ring::map::extension::Extension;
use vnode_runtime::tasks::workflows;

use super::apply;
use crate::http::changes::propose_problem;
use crate::http::problem::Problem;
use crate::shared::Shared;

/// How long nodes may go on accepting workflows under the old rights, unless they confirm earlier.
const ENFORCED_WITHIN_MS: u64 = 30_000;
/// The time limit for counting a user's workflows, which only serves a warning.
const COUNT_WITHIN: Duration = Duration::from_secs(2);

/// Like [`apply`], for an event that may take rights away.
pub(super) async fn apply_keeping_grant(
    node: &Shared,
    name: &str,
    event: UserEvent,
) -> Result<Json<UserChanged>, Problem> {
    let users = node.runtime().access.users();
    let lost = users
        .get(name)
        .map(|user| &user.grant)
        .filter(|old| match &event {
            UserEvent::Changed(new, _) => new.as_ref().is_some_and(|new| new != *old),
            _ => true,
        });
    let services = Vec::from_iter(
        node.runtime()
            .services()
            .filter(|one| may_have_workflows(one)),
    );
    let Some(grant) = lost.filter(|_| !services.is_empty()) else {
        return apply(node, name, event).await;
    };
    let can_keep = node.cluster.feature_level() >= FeatureLevel::V4;
    let fate = match (can_keep, &event) {
        (false, _) => "until every member is upgraded, such workflows lose its former rights too",
        (true, UserEvent::Changed(..)) => {
            "such workflows keep its former rights, but their later children and runs do not"
        }
        (true, _) => "such workflows keep its rights until they end; see `host workflow cancel`",
    };
    let keep_for = |period_ms: u64| {
        let until_ms = node.runtime().clock.now_ms() + period_ms;
        let kept = Extension::GrantKept(name.into(), grant.clone(), until_ms);
        node.cluster.propose(kept.into())
    };
    if can_keep {
        keep_for(ENFORCED_WITHIN_MS)
            .await
            .map_err(propose_problem)?;
    }
    let mut changed = apply(node, name, event).await?;
    if can_keep && let Err(error) = keep_for(0).await {
        changed.warnings.push(format!(
            "workflows that {name} starts within {ENFORCED_WITHIN_MS} ms may still get its former \
             rights: {error}"
        ));
    }
    let unfinished = unfinished(node, &services, name).await.into_iter();
    changed
        .warnings
        .extend(unfinished.map(|which| format!("{name} has {which}; {fate}")));
    Ok(changed)
}

fn may_have_workflows(service: &Service) -> bool {
    let mut versions = service.guest_versions().into_iter();
    versions.any(|one| one.guest.manifest().has_workflows())
}

/// Describes the unfinished workflows of a user in each service that may have any.
async fn unfinished(node: &Shared, services: &[&Arc<Service>], user: &str) -> Vec<String> {
    let (deadline, mut all) = (Instant::now() + COUNT_WITHIN, Vec::new());
    for service in services {
        let mut found = 0_usize;
        let listing = workflows::list(node.runtime(), service, |page| {
            let own = page
                .iter()
                .filter(|head| head.caller.as_deref() == Some(user));
            found += own.filter(|head| !head.is_finished()).count();
        });
        let number = match (timeout_at(deadline, listing).await, found) {
            (Ok(Ok(())), 0) => continue,
            (Ok(Ok(())), found) => count(found, "unfinished workflow"),
            _ => "an unknown number of unfinished workflows".into(),
        };
        all.push(format!("{number} in {}", service.name()));
    }
    all
}
