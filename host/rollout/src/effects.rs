//! Pauses and resumes the effects of a service.

use vnode_cluster::features::FeatureLevel;
use vnode_ring::map::extension::Extension;

use crate::RolloutManager;
use crate::deploy::DeployError;

impl RolloutManager {
    /// Pauses or resumes a service's effects. Returns once every live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn pause_effects(&self, service: &str, paused: bool) -> Result<(), DeployError> {
        if self.runtime.cluster.feature_level() < FeatureLevel::V3 {
            return Err(DeployError::OldMembers);
        }
        self.require_cluster_services().await?;
        let event = Extension::EffectsPaused(service.to_owned(), paused);
        let epoch = self.propose(event.into()).await?;
        self.await_applied(service, epoch).await
    }
}
