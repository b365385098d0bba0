//! Deploys a project: a component and its settings, in one change of the cluster map.

use std::sync::Arc;

use vnode::service::Service;
use vnode_cluster::ProposeError;
use vnode_ring::map::project::{Declaration, Setting};
use vnode_ring::map::web::SecretValue;
use vnode_ring::service::{Change, Deployment, ServiceError, ServiceEvent, Settings};
use vnode_ring::{MapChange, Release, RolloutEvent, RolloutOptions};
use vnode_runtime::tasks::schedules;
use vnode_wasm::{Guest, ReadableSecrets};

use crate::RolloutManager;
use crate::deploy::{DeployError, check_succession};

/// What a deploy does to the service's code.
pub enum Code<'a> {
    /// It adds the service, with these settings beneath the project's.
    Add(Settings),
    /// It rolls out a new version.
    Replace {
        /// The service.
        service: &'a Service,
        /// Its serving version.
        from: Release,
        /// How to roll out.
        terms: RolloutOptions,
        /// Whether to guard the rollout, if that is possible.
        guarded: bool,
    },
    /// The service already has this version.
    Keep,
}

/// A deploy that has passed its checks.
pub struct Checked<'a> {
    manager: &'a RolloutManager,
    name: &'a str,
    guest: Arc<Guest>,
    code: Code<'a>,
    change: MapChange,
}

impl<'a> Checked<'a> {
    /// Checks that the map accepts the deploy, and that the guest starts with its settings.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn new(
        manager: &'a RolloutManager,
        name: &'a str,
        (guest, declaration): (Arc<Guest>, Declaration),
        code: Code<'a>,
    ) -> Result<Self, DeployError> {
        manager.require_cluster_services().await?;
        if !manager.runtime.is_at_level_4() {
            return Err(DeployError::OldMembers);
        }
        let is_mail = |setting: &Setting| matches!(setting, Setting::Mail(_));
        if declaration.settings.keys().any(is_mail) && !manager.runtime.is_at_level_5() {
            let why = "[mail] needs feature level 5; finish upgrading all nodes";
            return Err(DeployError::Unfit(why.into()));
        }
        let (view, release, commands) = (
            manager.runtime.view(),
            guest.release(),
            guest.claimed_names(),
        );
        let event = match &code {
            Code::Keep => None,
            Code::Add(settings) => Some(ServiceEvent::Deployed(Deployment {
                name: name.to_owned(),
                release,
                commands,
                settings: settings.clone(),
            })),
            Code::Replace {
                service,
                from,
                terms,
                guarded,
            } => {
                check_succession(service, &guest).map_err(DeployError::Unfit)?;
                Some(ServiceEvent::RolloutBegun {
                    service: name.to_owned(),
                    guarded: *guarded && manager.cannot_guard(from, &release).is_none(),
                    begun: RolloutEvent::Begun {
                        from: from.clone(),
                        to: release,
                        terms: terms.clone(),
                        by: view.me().clone(),
                    },
                    commands,
                })
            }
        };
        let change = MapChange::ProjectDeployed(name.to_owned(), declaration, event.map(Box::new));
        let next = view
            .map()
            .after(change.clone())
            .map_err(ProposeError::Refused)?;
        let entry = next.services().get(name);
        let settings = &entry
            .ok_or_else(|| ServiceError::Unknown(name.to_owned()))?
            .settings;
        let old = match &code {
            Code::Replace { service, from, .. } => service.guest_version(&from.digest),
            Code::Keep | Code::Add(_) => None,
        };
        let serving = old.as_ref().map_or(&guest, |old| &old.guest);
        let configured =
            guest.configured_after(serving, (name, settings), &ReadableSecrets::default());
        for schedule in next.schedules(name) {
            schedules::check(&configured, settings.mode, schedule).map_err(DeployError::Unfit)?;
        }
        let limits = Change {
            limits: settings.limits,
            ..Change::default()
        };
        manager
            .check_settings(&guest, name, settings, &limits)
            .await?;
        // The old version serves with the new settings until the rollout ends.
        if let Some(old) = old {
            manager
                .check_settings(&old.guest, name, settings, &limits)
                .await?;
        }
        Ok(Checked {
            manager,
            name,
            guest,
            code,
            change,
        })
    }

    /// Sets secrets in the same change of the map, which needs feature level 5.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Vec<(String, SecretValue)>) -> Self {
        self.change = match self.change {
            MapChange::ProjectDeployed(name, declaration, event) if !secrets.is_empty() => {
                MapChange::ProjectAdded(name, declaration, event, secrets)
            }
            change => change,
        };
        self
    }

    /// Makes the change. Returns once the rollout has begun, or else once every node that is up has
    /// applied it.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn commit(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Result<(), DeployError> {
        let Checked {
            manager,
            name,
            guest,
            code,
            change,
        } = self;
        let stored = manager.components.store(&guest, bytes).await;
        stored.map_err(DeployError::Store)?;
        if let Code::Replace { service, from, .. } = code {
            let old = service.guest_version(&from.digest);
            manager
                .record_field_names(service, old.as_deref(), &guest)
                .await?;
            manager.add_version(service, guest);
            manager.propose(change).await?;
            return Ok(());
        }
        manager.prepare_others(&guest.release()).await?;
        let epoch = manager.propose(change).await?;
        manager.await_applied(name, epoch).await?;
        manager.await_strong(name).await
    }
}
