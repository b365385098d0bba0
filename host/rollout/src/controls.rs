//! The controls that an operator has over a running service: pausing its effects, and its quota.

use vnode_cluster::features::FeatureLevel;
use vnode_ring::map::extension::Extension;
use vnode_ring::map::quotas::Quota;

use crate::RolloutManager;
use crate::deploy::DeployError;

impl RolloutManager {
    /// Pauses or resumes a service's effects. Returns once every live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn pause_effects(&self, service: &str, paused: bool) -> Result<(), DeployError> {
        let event = Extension::EffectsPaused(service.to_owned(), paused);
        self.control(service, event).await
    }

    /// Changes a service's quota. Returns once every live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn change_quota(&self, service: &str, change: Quota) -> Result<(), DeployError> {
        let event = Extension::QuotaChanged(service.to_owned(), change);
        self.control(service, event).await
    }

    async fn control(&self, service: &str, event: Extension) -> Result<(), DeployError> {
        if self.runtime.cluster.feature_level() < FeatureLevel::V3 {
            return Err(DeployError::OldMembers);
        }
        self.require_cluster_services().await?;
        let epoch = self.propose(event.into()).await?;
        self.await_applied(service, epoch).await
    }
}
