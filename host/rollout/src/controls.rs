//! The controls that an operator has over a running service: pausing its effects, its quota, its
//! history, its web settings and its secrets.

use vnode_cluster::features::FeatureLevel;
use vnode_ring::MapChange;
use vnode_ring::map::apps::AppEvent;
use vnode_ring::map::history::RetentionChange;
use vnode_ring::map::quotas::Quota;
use vnode_ring::map::web::WebEvent;

use crate::RolloutManager;
use crate::deploy::DeployError;

impl RolloutManager {
    /// Pauses or resumes a service's effects. Returns once every live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn pause_effects(&self, service: &str, paused: bool) -> Result<(), DeployError> {
        let event = MapChange::EffectsPaused(service.to_owned(), paused);
        self.control(service, event).await
    }

    /// Changes a service's quota. Returns once every live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn change_quota(&self, service: &str, change: Quota) -> Result<(), DeployError> {
        let event = MapChange::QuotaChanged(service.to_owned(), change);
        self.control(service, event).await
    }

    /// Changes how much history a service keeps. Returns once every live node has applied the
    /// change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn change_retention(
        &self,
        service: &str,
        change: RetentionChange,
    ) -> Result<(), DeployError> {
        let event = MapChange::RetentionChanged(service.to_owned(), change);
        self.control(service, event).await
    }

    /// Changes a service's web settings or secrets. Returns once every live node has applied the
    /// change, unless the service is not deployed yet.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn change_web(&self, service: &str, event: WebEvent) -> Result<(), DeployError> {
        if let WebEvent::Changed(change) = &event
            && let Some(callable) = change
                .callable
                .as_ref()
                .filter(|_| self.runtime.is_at_level_4())
        {
            let suspension = self
                .runtime
                .view()
                .map()
                .suspension_before(service, callable);
            if let Some(suspension) = suspension {
                self.change_app(service, suspension).await?;
            }
        }
        let event = MapChange::Web(service.to_owned(), event);
        match self.runtime.registry.service(service) {
            Some(_) => self.control(service, event).await,
            None => self.propose_control(event).await.map(drop),
        }
    }

    /// Changes a service's encrypted secrets, sessions or suspended endpoints. Returns once every
    /// live node has applied the change.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn change_app(&self, service: &str, event: AppEvent) -> Result<(), DeployError> {
        match self.runtime.is_at_level_4() {
            true => {
                self.control(service, MapChange::App(service.to_owned(), event))
                    .await
            }
            false => Err(DeployError::OldMembers),
        }
    }

    /// Records that an operator knows of the rollback of the rollout with this id.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn acknowledge_rollback(&self, service: &str, id: u64) -> Result<(), DeployError> {
        let event = MapChange::RollbackAcknowledged(service.to_owned(), id);
        self.control(service, event).await
    }

    async fn control(&self, service: &str, event: MapChange) -> Result<(), DeployError> {
        let epoch = self.propose_control(event).await?;
        self.await_applied(service, epoch).await
    }

    async fn propose_control(&self, event: MapChange) -> Result<u64, DeployError> {
        if self.runtime.cluster.feature_level() < FeatureLevel::V3 {
            return Err(DeployError::OldMembers);
        }
        self.require_cluster_services().await?;
        Ok(self.propose(event).await?)
    }
}
