//! Replaces services with those of a backup in two steps, begin and finish. The rows are loaded in
//! between, while the old services still serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vnode_cluster::ProposeError;
use vnode_cluster::wire::BODY_BYTES_MAX;
use vnode_ring::map::leases::{LeaseEvent, Switch};
use vnode_ring::service::{Change, Mode, Restoration, ServiceError, ServiceEvent};
use vnode_ring::{MapEvent, Release};
use vnode_runtime::blocking::run_blocking;
use vnode_runtime::peer::rpc::to_bytes;
use vnode_wasm::Guest;

use crate::RolloutManager;
use crate::deploy::DeployError;
use crate::leases::loaded_by;

/// A Raft entry must fit into one message between nodes.
const EVENT_BYTES_MAX: usize = BODY_BYTES_MAX / 2;

impl RolloutManager {
    /// The bytes of a component, which is fetched from another node if necessary.
    ///
    /// # Errors
    /// If the component cannot be fetched, compiled or read.
    pub async fn component_bytes(&self, release: &Release) -> Result<Vec<u8>, String> {
        let guest = self.component(&self.runtime.view(), release).await;
        guest.map_err(|why| why.to_string())?;
        let (components, digest) = (Arc::clone(&self.components), release.digest.clone());
        let read = run_blocking(move || components.read(&digest, 0, components.bytes_max())).await;
        let read = read.map_err(|error| error.to_string())?;
        Ok(read.map_err(|error| error.to_string())?.1)
    }

    /// Distributes a component to all nodes before a restore refers to it.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn offer(
        &self,
        guest: &Arc<Guest>,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        self.store(guest, bytes).await.map_err(DeployError::Store)?;
        self.prepare_others(&guest.release()).await
    }

    /// Stages these services to replace those with the same names. They are empty and do not serve.
    /// Nothing changes unless all can be added.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn begin_restore(&self, services: Vec<Restoration>) -> Result<(), DeployError> {
        match services.first() {
            Some(first) => self.stage_restore(first.id, services, true).await,
            None => Ok(()),
        }
    }

    /// Like [`Self::begin_restore`] for the restore `id`, but replaces existing services only with
    /// `replace`.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn stage_restore(
        &self,
        id: u64,
        services: Vec<Restoration>,
        replace: bool,
    ) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        for service in &services {
            self.check_restoration(service).await?;
        }
        if self.has_leases() {
            let event = MapEvent::from(LeaseEvent::Restore {
                id,
                replace,
                services,
            });
            if to_bytes(&event).len() > EVENT_BYTES_MAX {
                let why = "the settings of these services are too large to restore in one step";
                return Err(DeployError::Unfit(why.into()));
            }
            self.propose(event).await?;
        } else {
            self.add_unused(services).await?;
        }
        let view = self.runtime.view();
        for name in loaded_by(&view, id) {
            self.await_applied(name, view.map().epoch()).await?;
        }
        Ok(())
    }

    /// Below feature level 3 nothing can be staged, so rows are loaded under names that are unused.
    async fn add_unused(&self, services: Vec<Restoration>) -> Result<(), DeployError> {
        let (mut trial, mut events) = (self.runtime.view().map().as_ref().clone(), Vec::new());
        for service in services {
            let known = trial.services().get(&service.deployment.name);
            // Skip services that an earlier attempt of this request has added.
            if known.is_none_or(|known| known.restore != Some(service.id)) {
                let event = MapEvent::Service(Box::new(ServiceEvent::RestoreBegun(service)));
                trial.apply(&event).map_err(ProposeError::Refused)?;
                events.push(event);
            }
        }
        for event in events {
            self.propose(event).await?;
        }
        Ok(())
    }

    /// Atomically puts the services of a restore in place.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn finish_restore(
        &self,
        id: u64,
        services: BTreeMap<String, Option<BTreeSet<String>>>,
    ) -> Result<(), DeployError> {
        self.switch(Switch::new(id, services)).await
    }

    /// Like [`Self::finish_restore`], with the options in `switch`.
    ///
    /// # Errors
    /// See [`DeployError`].
    #[doc(hidden)]
    pub async fn switch(&self, switch: Switch) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let (id, before) = (switch.id, self.runtime.view());
        let names = Vec::from_iter(switch.services.keys().cloned());
        let epoch = match self.has_leases() {
            true => self.propose_lease(LeaseEvent::Switch(switch)).await,
            false if switch.pauses_effects => return Err(DeployError::OldMembers),
            false => {
                self.commit(ServiceEvent::RestoreFinished(id, switch.services))
                    .await
            }
        }?;
        // A node reports a staged name as applied only after it has deleted the replaced rows.
        let names = names.iter().map(String::as_str);
        for name in names.chain(loaded_by(&before, id)) {
            // The restore has finished, and must not be repeated because a node is slow or down.
            let applied = self.await_applied(name, epoch).await;
            if let Err(error) = applied.and(self.await_strong(name).await) {
                tracing::warn!(service = name, %error, "a node has not caught up with a restore yet");
                break;
            }
        }
        Ok(())
    }

    async fn check_restoration(&self, service: &Restoration) -> Result<(), DeployError> {
        let (deployment, unchanged) = (&service.deployment, Change::default());
        let (name, settings) = (&deployment.name, &deployment.settings);
        settings
            .changed(&unchanged)
            .map_err(ServiceError::Setting)?;
        let guest = self
            .component(&self.runtime.view(), &deployment.release)
            .await;
        let guest = guest.map_err(|why| DeployError::Unfit(format!("{name}: {why}")))?;
        if guest.release() != deployment.release || settings.mode == Mode::Converting {
            let why = format!("the definition of {name} does not fit its component");
            return Err(DeployError::Unfit(why));
        }
        self.check_settings(&guest, name, settings, &unchanged)
            .await
    }
}
