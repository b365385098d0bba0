//! Refuses the tokens of end users whose accounts an operation may have undone.

use vnode_ring::map::apps::AppEvent;
use vnode_ring::map::sessions::Rewind;
use vnode_ring::map::web::{TOKEN_KEY, WebEvent};

use super::deploys::refused;
use super::problem::Problem;
use crate::shared::Shared;

/// The time of rows whose age is unknown. Going back to it signs every user out.
pub(super) const UNKNOWN_TIME: u64 = 0;

/// Describes a restore that happens now.
pub(super) fn rewind_to(node: &Shared, to_ms: u64) -> Rewind {
    let runtime = node.runtime();
    Rewind {
        era: vnode::seed(runtime.router.next_id()),
        at_ms: runtime.clock.now_ms(),
        to_ms,
    }
}

/// Runs `work`, which takes rows of a service back to a time. Later tokens are refused before it,
/// so that it does not begin unless they can be, and again for those that were signed meanwhile.
pub(super) async fn rewinding<T>(
    node: &Shared,
    (service, to_ms): (&str, u64),
    work: impl Future<Output = T>,
) -> Result<T, Problem> {
    end_since(node, service, to_ms).await?;
    let outcome = work.await;
    end_since(node, service, to_ms).await?;
    Ok(outcome)
}

/// Refuses the tokens that a service has signed since a time; below feature level 4, all of them.
pub(super) async fn end_since(node: &Shared, service: &str, to_ms: u64) -> Result<(), Problem> {
    if node
        .runtime()
        .view()
        .map()
        .secret(service, TOKEN_KEY)
        .is_none()
    {
        return Ok(());
    }
    let rollouts = node.rollouts();
    let ended = if rollouts.has_apps() {
        let event = AppEvent::Rewound(rewind_to(node, to_ms));
        rollouts.change_app(service, event).await
    } else {
        let event = WebEvent::SecretSet(TOKEN_KEY.into(), None);
        rollouts.change_web(service, event).await
    };
    ended.map_err(refused)
}
