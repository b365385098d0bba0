//! Creates a service's key for signing tokens when it is first needed.

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::app::new_token_key;
use vnode_cluster::features::FeatureLevel;
use vnode_ring::map::extension::Extension;
use vnode_ring::map::web::{Secret, WebEvent};

use crate::Runtime;

/// The service's key. If several nodes offer one, the first offer in the Raft log wins.
pub(super) async fn token_key(runtime: &Runtime, service: &Service) -> Result<Secret, Failure> {
    let (name, mut views) = (service.name(), runtime.router.views());
    if let Some(key) = runtime.view().map().token_key(name) {
        return Ok(key.clone());
    }
    let failed = |why: String| Failure::NotActive(format!("{name} has no token key yet: {why}"));
    if runtime.cluster.feature_level() < FeatureLevel::V3 {
        return Err(failed("finish upgrading all nodes".into()));
    }
    let key = new_token_key().map_err(|error| failed(error.to_string()))?;
    let offer = Extension::Web(name.to_owned(), WebEvent::TokenKeyOffered(Secret(key)));
    let epoch = runtime.cluster.propose(offer.into()).await;
    let epoch = epoch.map_err(|error| failed(error.to_string()))?;
    drop(views.wait_for(|view| view.map().epoch() >= epoch).await);
    let key = runtime.view().map().token_key(name).cloned();
    key.ok_or_else(|| failed("it was removed at once".into()))
}
