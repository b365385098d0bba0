//! Implements `--vnode`: deploys the service unless the cluster has or once had it.
//!
//! This module also adds services to the cluster map when a node joins with its own services, and
//! when a cluster is upgraded from release 0.1.0.

use std::sync::Arc;
use std::time::Duration;

use vnode::service::Service;
use vnode_cluster::ProposeError;
use vnode_cluster::features::FeatureLevel;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_ring::service::{
    Adoption, Deployment, Entry, Mode, Placement, ServiceEvent, Settings, State,
};
use vnode_ring::{MemberStatus, View};

use crate::RolloutManager;

/// The pause between attempts to add this node's services to the cluster map. An attempt may have
/// to wait for a higher feature level, a committed plan or an elected claimant.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Records this node's services and their command-line settings in the cluster map. Retries until
/// the node stops.
pub async fn run(rollouts: Arc<RolloutManager>) {
    let (views, mut flags_published) = (rollouts.runtime.router.views(), false);
    worker::run_with_retry(views, RETRY_AFTER, async move || {
        let stop = |error| match error {
            // The map refuses changes during a resize or a restore, for example.
            ProposeError::Refused(why) => Stop::Held(why.to_string()),
            error => Stop::in_view(&rollouts.runtime.view(), error),
        };
        let is_adopted = rollouts.adopt().await.map_err(stop)?;
        if is_adopted && !flags_published {
            rollouts.publish_flags().await.map_err(stop)?;
            flags_published = true;
        }
        Ok(Next::poll_if(!is_adopted, RETRY_AFTER))
    })
    .await;
}

impl RolloutManager {
    /// Whether every member supports a cluster map that lists services.
    pub fn has_cluster_services(&self) -> bool {
        self.runtime.cluster.feature_level() >= FeatureLevel::V2
            || !self.runtime.view().map().services().is_empty()
    }

    /// Adds this node's services to the cluster map, except those that the cluster has or once had.
    /// Returns false if the services cannot be added yet.
    ///
    /// # Errors
    /// If the proposal is not committed.
    pub async fn adopt(&self) -> Result<bool, ProposeError> {
        let view = self.runtime.view();
        let member = view.map().members().get(view.me());
        let is_member = member.is_some_and(|member| member.status != MemberStatus::Joining);
        // Check that the view belongs to this node's current cluster. Just after asking to join, a
        // node still has the view of its previous cluster.
        let is_current = self.runtime.cluster.me().cluster() == Some(view.map().cluster());
        let new = self.runtime.services();
        let new = new.filter(|service| view.map().services().get(service.name()).is_none());
        let new: Vec<_> = new.map(|service| adoption(&view, service)).collect();
        if new.is_empty() {
            return Ok(true);
        }
        if !is_member
            || !is_current
            || view.map().resize().is_some()
            || !self.has_cluster_services()
        {
            return Ok(false);
        }
        self.commit(ServiceEvent::Adopted(new)).await.map(|_| true)
    }

    /// Writes this node's command-line settings to the cluster map, except for services whose
    /// settings are pinned there. Logs each startup option that the cluster map overrides.
    async fn publish_flags(&self) -> Result<(), ProposeError> {
        let view = self.runtime.view();
        let named = self.runtime.services().filter_map(|service| {
            Some((
                service,
                service.flags()?,
                view.map().services().get(service.name())?,
            ))
        });
        let named: Vec<_> = named.collect();
        for (service, flags, entry) in &named {
            if !entry.pinned && differs(flags, &entry.settings) {
                let changed =
                    ServiceEvent::FlagsChanged(service.name().to_owned(), (*flags).clone());
                self.commit(changed).await?;
            }
        }
        for (service, _, entry) in named {
            log_overrides(&view, service, entry);
        }
        Ok(())
    }
}

/// Whether the settings from the command line differ from the cluster's settings. Mode and
/// placement are ignored, because flags set them only for a new service.
fn differs(flags: &Settings, settings: &Settings) -> bool {
    Settings {
        mode: settings.mode,
        placement: settings.placement,
        ..flags.clone()
    } != *settings
}

fn adoption(view: &View, service: &Service) -> Adoption {
    let (guest, mut settings) = (&service.base_version().guest, service.settings());
    let members = view.map().members().values();
    let running = members.filter(|member| view.map().runs(member, service.name()));
    // Use sharded placement, because other members may have causal rows of this service. With
    // single placement those rows would not be found.
    if !guest.is_strong() && running.count() > 1 {
        settings.placement = Placement::Sharded;
    }
    let names = service.commands().into_iter().map(|spec| spec.name);
    Adoption {
        generation: service.generation(),
        pinned: service
            .flags()
            .is_none_or(|flags| differs(flags, &settings)),
        deployment: Deployment {
            name: service.name().to_owned(),
            release: guest.release(),
            commands: names.filter(|name| !guest.yields(name)).collect(),
            settings,
        },
    }
}

fn log_overrides(view: &View, service: &Service, entry: &Entry) {
    let (name, own) = (service.name(), service.first());
    if entry.state == State::Removed {
        tracing::info!(
            "{name} was removed from the cluster, and --vnode does not redeploy it; use `host \
             service deploy`"
        );
        return;
    }
    if let Some(current) = view.map().versions().get(name).map(|all| all.current())
        && current.digest != **own.digest()
    {
        tracing::info!(
            "the cluster's version of {name} ({} {:.12}) overrides the version given with --vnode \
             ({} {:.12}); to roll out the --vnode version, run `host guest upgrade FILE`, or `host \
             guest upgrade {name}` for a built-in guest",
            current.version,
            current.digest,
            own.version(),
            own.digest(),
        );
    }
    if service
        .flags()
        .is_some_and(|flags| flags.mode == Mode::Strong)
        && entry.settings.mode == Mode::Causal
    {
        tracing::warn!(
            "{name} stays causally consistent although its guest or settings request strong \
             consistency; `host service set {name} --consistency strong` converts it"
        );
    }
    if service
        .flags()
        .is_some_and(|flags| flags.placement == Placement::Single)
        && entry.settings.placement == Placement::Sharded
    {
        tracing::warn!(
            "{name} stays sharded: the placement can be set only when a service is first deployed"
        );
    }
    if entry.pinned
        && service
            .flags()
            .is_none_or(|flags| differs(flags, &entry.settings))
    {
        tracing::info!(
            "the cluster's settings of {name} override this node's flags; `host service show {name}` \
             lists them"
        );
    }
}
