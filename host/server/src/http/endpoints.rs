//! Decides what happens to the pending requests for an endpoint that an operator denies.
//!
//! The first denial suspends the endpoint, so that its requests wait. A second one lets them fail,
//! like those for a URL that was never allowed.

use vnode::service::Service;
use vnode_ring::map::apps::AppEvent;
use vnode_ring::service::{Change, Endpoints};
use vnode_rollout::deploy::DeployError;

use crate::shared::Shared;

/// Changes a service's settings, so that no request fails while its endpoint is being changed.
pub(super) async fn change_settings(
    node: &Shared,
    service: &Service,
    mut change: Change,
) -> Result<(), DeployError> {
    let (rollouts, view, name) = (node.rollouts(), node.runtime().view(), service.name());
    let (allowed, mut released) = (service.settings().endpoints, Vec::new());
    for (prefix, allows) in change.endpoints.clone() {
        let is_in = |all: &Endpoints| all.iter().any(|one| one == prefix.trim_end_matches('/'));
        if !allows && is_in(&allowed) && node.runtime().is_at_level_4() {
            rollouts
                .change_app(name, AppEvent::EndpointSuspended(prefix, true))
                .await?;
        } else if view
            .map()
            .app(name)
            .is_some_and(|app| is_in(&app.suspended))
        {
            if !allows {
                change.endpoints.remove(&prefix);
            }
            released.push(AppEvent::EndpointSuspended(prefix, false));
        }
    }
    rollouts.change(service, change).await?;
    for event in released {
        rollouts.change_app(name, event).await?;
    }
    Ok(())
}
