//! Refuses the tokens of end users whose accounts an operation may have undone.

use axum::http::StatusCode;
use vnode::service::Service;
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
    (service, to_ms): (&Service, u64),
    work: impl Future<Output = T>,
) -> Result<T, Problem> {
    refuse_tokens_since(node, service, to_ms).await?;
    let outcome = work.await;
    refuse_tokens_since(node, service, to_ms).await?;
    Ok(outcome)
}

async fn refuse_tokens_since(node: &Shared, service: &Service, to_ms: u64) -> Result<(), Problem> {
    let (rollouts, name) = (node.rollouts(), service.name());
    // An operator may give a site its old key afterwards.
    let may_get_key = rollouts.has_apps() && service.base_version().guest.manifest().faces_web();
    if !has_token_key(node, name) && !may_get_key {
        return Ok(());
    }
    if !rollouts.has_apps() {
        let detail =
            format!("old tokens of {name} could open other accounts if its rows went back");
        return Err(Problem::new(StatusCode::CONFLICT, detail).hint(format!(
            "finish upgrading all nodes, or first sign its users out with `host secret remove \
             {name} {TOKEN_KEY}`"
        )));
    }
    let event = AppEvent::Rewound(rewind_to(node, to_ms));
    rollouts.change_app(name, event).await.map_err(refused)
}

/// Signs all users out after a backup was restored below feature level 4, which has no eras.
pub(super) async fn remove_token_key(node: &Shared, service: &str) -> Result<(), Problem> {
    if !has_token_key(node, service) {
        return Ok(());
    }
    tracing::warn!(
        service,
        "removing {TOKEN_KEY} after a restore; users must sign in again"
    );
    let event = WebEvent::SecretSet(TOKEN_KEY.into(), None);
    node.rollouts()
        .change_web(service, event)
        .await
        .map_err(refused)
}

fn has_token_key(node: &Shared, service: &str) -> bool {
    let view = node.runtime().view();
    view.map().secret(service, TOKEN_KEY).is_some()
}
