//! Replaces services by those of a backup. Their rows are loaded between the two steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vnode_ring::service::{Change, Entry, Mode, Restoration, ServiceError, ServiceEvent};
use vnode_ring::{MapEvent, Release};
use vnode_runtime::blocking::run_blocking;
use vnode_wasm::Guest;

use crate::RolloutManager;
use crate::deploy::DeployError;

impl RolloutManager {
    /// The bytes of a component, which is fetched from another node if necessary.
    ///
    /// # Errors
    /// Why it cannot be had.
    pub async fn component_bytes(&self, release: &Release) -> Result<Vec<u8>, String> {
        let guest = self.component(&self.runtime.view(), release).await;
        guest.map_err(|why| why.to_string())?;
        let (components, digest) = (Arc::clone(&self.components), release.digest.clone());
        let read = run_blocking(move || components.read(&digest, 0, components.bytes_max())).await;
        let read = read.map_err(|error| error.to_string())?;
        Ok(read.map_err(|error| error.to_string())?.1)
    }

    /// Gives all nodes a component that a restore is about to name.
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

    /// Purges the services with these names, and adds them again, empty and not serving. Nothing
    /// changes unless all can be added.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn begin_restore(&self, services: Vec<Restoration>) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let (view, mut events, mut names) = (self.runtime.view(), Vec::new(), Vec::new());
        for service in services {
            self.check_restoration(&service).await?;
            let name = service.deployment.name.clone();
            if view
                .map()
                .services()
                .get(&name)
                .is_some_and(Entry::is_hosted)
            {
                events.insert(0, ServiceEvent::Purged(name.clone()));
            }
            events.push(ServiceEvent::RestoreBegun(service));
            names.push(name);
        }
        let mut trial = view.map().as_ref().clone();
        for event in &events {
            let tried = trial.apply(&MapEvent::Service(Box::new(event.clone())));
            tried.map_err(vnode_cluster::ProposeError::Refused)?;
        }
        for event in events {
            let purged = match &event {
                ServiceEvent::Purged(name) => Some(name.clone()),
                _ => None,
            };
            let epoch = self.commit(event).await?;
            if let Some(name) = purged {
                // The new rows need the room of the old ones.
                self.await_applied(&name, epoch).await?;
            }
        }
        let epoch = self.runtime.view().map().epoch();
        for name in &names {
            self.await_applied(name, epoch).await?;
        }
        Ok(())
    }

    /// Serves the services of a restore, all from the same moment on.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn finish_restore(
        &self,
        id: u64,
        services: BTreeMap<String, Option<BTreeSet<String>>>,
    ) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let names = Vec::from_iter(services.keys().cloned());
        let epoch = self
            .commit(ServiceEvent::RestoreFinished(id, services))
            .await?;
        for name in &names {
            // The restore has finished, and must not be repeated because a node is slow or down.
            let applied = self.await_applied(name, epoch).await;
            if let Err(error) = applied.and(self.await_strong(name).await) {
                tracing::warn!(service = name, %error, "a restored service does not serve everywhere yet");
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
