//! Creates a service's key for signing tokens when it is first needed.

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::app::new_token_key;
use vnode_cluster::features::FeatureLevel;
use vnode_ring::MapChange;
use vnode_ring::map::apps::AppEvent;
use vnode_ring::map::web::{Secret, TOKEN_KEY, WebEvent};

use crate::Runtime;
use crate::secrets::{self, Unusable};

/// The service's key. If several nodes offer one, the first offer in the Raft log wins.
pub(crate) async fn token_key(runtime: &Runtime, service: &Service) -> Result<Secret, Failure> {
    let name = service.name();
    let read = || secrets::read(runtime, runtime.view().map(), name, TOKEN_KEY);
    let unusable = |why: Unusable| Failure::NotActive(why.describe(name, TOKEN_KEY));
    match read() {
        Err(Unusable::Unset) => {}
        key => return key.map_err(unusable),
    }
    let failed = |why: String| Failure::NotActive(format!("{name} has no token key yet: {why}"));
    if runtime.cluster.feature_level() < FeatureLevel::V3 {
        return Err(failed("finish upgrading all nodes".into()));
    }
    let key = Secret(match vnode_cluster::simulation::is_active() {
        true => vnode_wasm::random::secret_seed(runtime.router.next_id()).to_vec(),
        false => new_token_key().map_err(|error| failed(error.to_string()))?,
    });
    let offer = match secrets::encrypt(runtime, TOKEN_KEY, &key).map_err(unusable)? {
        Some(key) => MapChange::App(name.to_owned(), AppEvent::TokenKeyOffered(key)),
        None => MapChange::Web(name.to_owned(), WebEvent::TokenKeyOffered(key)),
    };
    let offered = runtime.change_map(offer).await;
    offered.map_err(|error| failed(error.to_string()))?;
    read().map_err(unusable)
}
