//! Operator requests: deploy, change or remove a service, or begin a rollout.
//!
//! Each request is validated, and its guest is started as a test, before it is proposed. A refused
//! request therefore changes nothing.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode::service::settings::request_timeout_max;
use vnode_cluster::{ProposeError, failpoint};
use vnode_config::VALUE_COPIES;
use vnode_protocol::app::renames::FieldNames;
use vnode_ring::map::leases::LeaseEvent;
use vnode_ring::service::{Change, Deployment, Mode, ServiceError, ServiceEvent, Settings, State};
use vnode_ring::{MapChange, MapError, NodeName, Release, RolloutEvent, RolloutOptions, View};
use vnode_runtime::peer::rpc::{self, CallError, messages::HasApplied};
use vnode_runtime::strong::health::{self, RangeCounts};
use vnode_runtime::{join_all, registry};
use vnode_wasm::Guest;

use crate::RolloutManager;

/// Timeout for a node to fetch and compile a component.
const PREPARE_WITHIN: Duration = Duration::from_secs(240);
/// The pause before the prepare RPC is retried after a link failure.
const PREPARE_RETRY: Duration = Duration::from_millis(200);
/// Timeout for all nodes to apply a change.
const APPLY_WITHIN: Duration = Duration::from_secs(45);
/// How often the nodes are asked whether they have applied a change.
const APPLY_POLL: Duration = Duration::from_millis(10);
/// The highest command budget of a service, unless the node's own is higher. A call cannot be
/// suspended, so it holds a thread and its range for that long.
const COMMAND_BUDGET_MAX: Duration = Duration::from_secs(10);

vnode_runtime::rpc! {
    /// Makes the node fetch and compile a component that is about to be deployed.
    pub Prepare { release: Release } -> Result<(), String>, tag [15], within PREPARE_WITHIN
}

/// Why an operator's request failed, or was not applied on every node.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// The guest is unusable, or cannot run with the requested settings.
    #[error("{0}")]
    Unfit(String),
    /// A member runs a release that does not support the change.
    #[error(
        "services cannot be managed until every member has been upgraded and is up; `host cluster \
         status` shows the feature level"
    )]
    OldMembers,
    /// The component cannot be written.
    #[error("nothing was changed: {0}")]
    Store(String),
    /// The cluster rejected the proposal, or did not commit it in time.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The change is committed, but one node has not applied it yet.
    #[error("the change is committed, but {node} has not applied it yet: {why}")]
    Behind {
        /// The node that has not applied the change yet.
        node: NodeName,
        /// What the node is waiting for.
        why: String,
    },
}

impl From<ServiceError> for DeployError {
    fn from(error: ServiceError) -> DeployError {
        ProposeError::Refused(MapError::Service(error)).into()
    }
}

impl RolloutManager {
    /// Adds a service, or redeploys a removed one. Its settings are `defaults` with `change`
    /// applied. Returns once every node that is up serves the service. Repeating a deploy changes
    /// nothing.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn deploy(
        &self,
        name: &str,
        (guest, bytes): (Arc<Guest>, impl AsRef<[u8]> + Send + 'static),
        defaults: &Settings,
        change: &Change,
    ) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let view = self.runtime.view();
        let known = view
            .map()
            .services()
            .get(name)
            .filter(|entry| entry.is_hosted());
        let settings = known
            .map_or(defaults, |entry| &entry.settings)
            .changed(change);
        let deployment = Deployment {
            name: name.to_owned(),
            release: guest.release(),
            commands: guest.claimed_names(),
            settings: settings.map_err(ServiceError::Setting)?,
        };
        if let Some(entry) = known.filter(|entry| entry.state == State::Serving)
            && let Some(versions) = view.map().versions().get(name)
            && versions.at_hand() == [&deployment.release]
            && entry.settings == deployment.settings
        {
            return self.await_applied(name, view.map().epoch()).await;
        }
        let (release, settings) = (deployment.release.clone(), deployment.settings.clone());
        let event = ServiceEvent::Deployed(deployment);
        self.try_event(&MapChange::from(event.clone())).await?;
        self.check_level(&guest).map_err(DeployError::Unfit)?;
        self.check_settings(&guest, name, &settings, change).await?;
        self.components
            .store(&guest, bytes)
            .await
            .map_err(DeployError::Store)?;
        self.prepare_others(&release).await?;
        failpoint("deploy-prepared");
        let epoch = self.commit(event).await?;
        failpoint("deploy-committed");
        self.await_applied(name, epoch).await?;
        self.await_strong(name).await
    }

    /// Changes the settings of a service, and returns once every node that is up uses them.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn change(&self, service: &Service, change: Change) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let (name, view) = (service.name(), self.runtime.view());
        let entry = view.map().services().get(name);
        let entry = entry.ok_or_else(|| ServiceError::Unknown(name.to_owned()))?;
        let settings = entry
            .settings
            .changed(&change)
            .and_then(|changed| changed.succeeding(&entry.settings))
            .map_err(ServiceError::Setting)?;
        let at_hand = view.map().versions().get(name).map(|all| all.at_hand());
        for release in at_hand.unwrap_or_default() {
            if let Some(version) = service.guest_version(&release.digest) {
                self.check_settings(&version.guest, name, &settings, &change)
                    .await?;
            }
        }
        let event = ServiceEvent::Changed(name.to_owned(), change);
        let epoch = self.propose(self.exclusive(event)).await?;
        self.await_applied(name, epoch).await?;
        self.await_strong(name).await
    }

    /// Stops a service on every node that is up, and with `purge` deletes its rows.
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn remove(&self, name: &str, purge: bool) -> Result<(), DeployError> {
        self.require_cluster_services().await?;
        let event = match purge {
            true => ServiceEvent::Purged(name.to_owned()),
            false => ServiceEvent::Removed(name.to_owned()),
        };
        let epoch = self.commit(event).await?;
        self.await_applied(name, epoch).await
    }

    /// Checks that a guest is a valid version of the service, and that the guest starts with an
    /// empty store.
    ///
    /// # Errors
    /// The reason why the guest is unsuitable.
    pub async fn check_version(
        &self,
        service: &Arc<Service>,
        guest: &Arc<Guest>,
    ) -> Result<(), String> {
        check_succession(service, guest)?;
        self.check_level(guest)?;
        let configured = service.configure(guest);
        self.components.try_start(configured, service.n()).await
    }

    /// Refuses a guest that needs a higher feature level than the cluster has.
    fn check_level(&self, guest: &Guest) -> Result<(), String> {
        match guest.queues().is_empty() || self.runtime.is_at_level_5() {
            true => Ok(()),
            false => Err(vnode_queue::commands::NEEDS_LEVEL.into()),
        }
    }

    /// Registers a checked guest as a version of a service.
    pub fn add_version(&self, service: &Service, guest: Arc<Guest>) {
        service.add(guest);
        let _topology = self.runtime.scheduler.topology();
        registry::refresh_commands(&self.runtime, self.runtime.view().map());
    }

    /// Returns the reason why a rollout between these versions cannot be guarded, or `None` if it
    /// can.
    pub fn cannot_guard(&self, from: &Release, to: &Release) -> Option<&'static str> {
        if !self.has_cluster_services() {
            return Some("not every member has been upgraded");
        }
        let reads_old = (to.schema_reads_from..=to.schema_writes).contains(&from.schema_writes);
        (!reads_old || !to.leads_back_to(from)).then_some(
            "at least one of the two guest versions cannot read the other's stored values",
        )
    }

    /// Begins the rollout of a guest that has passed validation. The rollout is guarded if
    /// `guarded` is true and [guarding is possible](Self::cannot_guard).
    ///
    /// # Errors
    /// See [`DeployError`].
    pub async fn begin_rollout(
        &self,
        service: &Service,
        from: Release,
        (guest, bytes): (Arc<Guest>, impl AsRef<[u8]> + Send + 'static),
        (terms, guarded): (RolloutOptions, bool),
    ) -> Result<(), DeployError> {
        self.adopt().await?;
        let (to, commands) = (guest.release(), guest.claimed_names());
        let (view, name) = (self.runtime.view(), service.name().to_owned());
        let guarded = guarded && self.cannot_guard(&from, &to).is_none();
        let old = service.guest_version(&from.digest);
        let by = view.me().clone();
        let begun = RolloutEvent::Begun {
            from,
            to,
            terms,
            by,
        };
        let event = match view.map().services().get(&name) {
            Some(_) => self.exclusive(ServiceEvent::RolloutBegun {
                service: name,
                begun,
                commands,
                guarded,
            }),
            None => MapChange::Rollout {
                service: name,
                event: begun,
            },
        };
        self.try_event(&event).await?;
        self.components
            .store(&guest, bytes)
            .await
            .map_err(DeployError::Store)?;
        self.record_field_names(service, old.as_deref(), &guest)
            .await?;
        self.add_version(service, guest);
        self.propose(event).await?;
        Ok(())
    }

    /// Adds both versions' names for renamed fields to the service's configuration. This must
    /// precede the rollout, so that the old version can read whatever the new one sends.
    pub(crate) async fn record_field_names(
        &self,
        service: &Service,
        old: Option<&GuestVersion>,
        new: &Guest,
    ) -> Result<(), DeployError> {
        let versions = [old.map_or(new, |old| &old.guest), new].map(Guest::manifest);
        let Some(names) = FieldNames::update(&service.settings().config, versions) else {
            return Ok(());
        };
        let change = Change {
            config: [(FieldNames::KEY.into(), Some(names))].into(),
            ..Change::default()
        };
        let event = ServiceEvent::Changed(service.name().to_owned(), change);
        let epoch = self.commit(event).await?;
        self.await_applied(service.name(), epoch).await
    }

    /// Wraps an event so that the cluster map rejects it if it would make a service's rollout
    /// overlap with that service's conversion to strong consistency. Returns the event unwrapped if
    /// any member does not support this check.
    fn exclusive(&self, event: ServiceEvent) -> MapChange {
        match self.has_leases() {
            true => MapChange::Lease(LeaseEvent::Exclusive(Box::new(event))),
            false => event.into(),
        }
    }

    /// Checks that an event is valid by applying it to a copy of this node's cluster map. Called
    /// before the event's component is stored. If the event is refused, the next cleanup removes
    /// the compiled component.
    async fn try_event(&self, event: &MapChange) -> Result<(), ProposeError> {
        let tried = self.runtime.view().map().after(event.clone()).map(drop);
        if tried.is_err() {
            self.keep_versions().await.clear();
        }
        tried.map_err(ProposeError::Refused)
    }

    pub(crate) async fn commit(&self, event: ServiceEvent) -> Result<u64, ProposeError> {
        self.propose(event.into()).await
    }

    /// Commits an event to the cluster map, and waits until this node's view includes it.
    pub(crate) async fn propose(&self, event: MapChange) -> Result<u64, ProposeError> {
        let epoch = self.runtime.cluster.change_map(event).await?;
        let mut views = self.runtime.router.views();
        let seen = views.wait_for(|view| view.map().epoch() >= epoch);
        drop(tokio::time::timeout(APPLY_WITHIN, seen).await);
        Ok(epoch)
    }

    pub(crate) async fn require_cluster_services(&self) -> Result<(), DeployError> {
        if !self.has_cluster_services() {
            return Err(DeployError::OldMembers);
        }
        self.adopt().await?;
        Ok(())
    }

    /// Checks that the limits requested in `change` are within this node's limits, and that the
    /// guest starts with the new settings.
    pub(crate) async fn check_settings(
        &self,
        guest: &Arc<Guest>,
        name: &str,
        settings: &Settings,
        change: &Change,
    ) -> Result<(), DeployError> {
        let (node, requested) = (guest.node_limits(), change.limits);
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let memory_min = (VALUE_COPIES * guest.engine().limits().value_bytes_max) as u64;
        let timeout_max = request_timeout_max(settings, self.runtime.limits.request_timeout);
        let ranges = [
            (
                "request_timeout",
                "ms",
                requested.request_timeout_ms,
                1,
                ms(timeout_max),
            ),
            (
                "command_budget",
                "ms",
                requested.command_budget_ms,
                1,
                ms(node.command_budget.max(COMMAND_BUDGET_MAX)),
            ),
            (
                "memory_per_vnode",
                "bytes",
                requested.memory_bytes,
                memory_min,
                node.memory_bytes_max as u64,
            ),
            (
                "tombstone_grace",
                "ms",
                requested.tombstone_grace_ms,
                1,
                ms(self.runtime.limits.tombstone_grace),
            ),
        ];
        for (setting, unit, value, least, most) in ranges {
            if let Some(value) = value.filter(|one| *one > 0 && !(least..=most).contains(one)) {
                let advice = match setting {
                    "command_budget" => "to allow more, raise the node's --command-budget",
                    "request_timeout" => {
                        "the maximum is the node's own limit, or twice the service's command_budget"
                    }
                    _ => "the maximum is the node's own limit",
                };
                return Err(ServiceError::Setting(format!(
                    "{setting} of {value} {unit} is out of range: the allowed range is {least} to \
                     {most} {unit} ({advice})"
                ))
                .into());
            }
        }
        let started = self
            .components
            .try_start(guest.configured(name, settings), settings.replicas());
        started.await.map_err(|why| {
            DeployError::Unfit(format!(
                "a test start of {name} with these settings failed: {why}"
            ))
        })
    }

    /// Waits until every other live member has fetched and compiled a component. A member that is
    /// down does so when it returns.
    pub(crate) async fn prepare_others(&self, release: &Release) -> Result<(), DeployError> {
        let view = self.runtime.view();
        let others = view.nodes().iter().filter(|node| *node != view.me());
        let prepared = others.map(|node| async move {
            let mut views = self.runtime.router.views();
            tokio::select! {
                biased;
                _ = views.wait_for(|view| !view.is_up(node)) => Ok(()),
                prepared = self.prepare_on(node, release) => prepared,
            }
        });
        join_all(prepared.collect()).await.into_iter().collect()
    }

    async fn prepare_on(&self, node: &NodeName, release: &Release) -> Result<(), DeployError> {
        let request = Prepare {
            release: release.clone(),
        };
        let deadline = Instant::now() + PREPARE_WITHIN;
        while Instant::now() <= deadline {
            match rpc::call_until(&self.runtime, node, &request, deadline).await {
                Ok(Ok(())) | Err(CallError::Unsupported) => return Ok(()),
                Ok(Err(why)) => {
                    return Err(DeployError::Unfit(format!(
                        "{node} cannot run the guest: {why}"
                    )));
                }
                Err(_) => tokio::time::sleep(PREPARE_RETRY).await,
            }
        }
        Err(DeployError::Unfit(format!(
            "{node} is up, but has not compiled the guest within {} s; retry when it is less busy",
            PREPARE_WITHIN.as_secs()
        )))
    }

    /// Waits until the service is no longer being converted to strong consistency. For a strong
    /// service, also waits until all its ranges are available.
    pub(crate) async fn await_strong(&self, name: &str) -> Result<(), DeployError> {
        let is_done = |view: &Arc<View>| {
            let mode = view
                .map()
                .services()
                .get(name)
                .map(|entry| entry.settings.mode);
            let serves = |(service, counts): &(&str, RangeCounts)| {
                *service != name || counts.unavailable == 0
            };
            mode != Some(Mode::Converting) && health::counts(view).iter().all(serves)
        };
        let mut views = self.runtime.router.views();
        let done = tokio::time::timeout(APPLY_WITHIN, views.wait_for(is_done)).await;
        done.map(drop).map_err(|_| DeployError::Behind {
            node: self.runtime.view().me().clone(),
            why: format!(
                "service {name} is not yet available on all ranges; run `host status` \
                          for the reason"
            ),
        })
    }

    /// Waits until every member that is up has applied the cluster map of `epoch` to the service.
    pub(crate) async fn await_applied(&self, service: &str, epoch: u64) -> Result<(), DeployError> {
        let (deadline, first) = (Instant::now() + APPLY_WITHIN, self.runtime.view());
        let request = HasApplied {
            service: service.to_owned(),
            epoch,
        };
        for node in first.nodes() {
            while self.runtime.view().is_up(node) {
                let answer = match node == first.me() {
                    true => Ok(self.has_applied(service, epoch)),
                    false => rpc::call(&self.runtime, node, &request).await,
                };
                let why = match answer {
                    Ok(Ok(())) | Err(CallError::Unsupported) => break,
                    Ok(Err(why)) => why,
                    Err(error) => error.to_string(),
                };
                if Instant::now() >= deadline {
                    let node = node.clone();
                    return Err(DeployError::Behind { node, why });
                }
                tokio::time::sleep(APPLY_POLL).await;
            }
        }
        Ok(())
    }
}

/// Checks that a guest's name and consistency let it succeed the service's running version.
pub(crate) fn check_succession(service: &Service, guest: &Guest) -> Result<(), String> {
    let (name, running) = (guest.declared_name(), service.base_version());
    if name != service.name() && name != running.guest.declared_name() {
        return Err(format!(
            "the component declares the service name {name}, but the service is named {}",
            service.name()
        ));
    }
    if guest.is_strong() && !running.guest.is_strong() && !service.is_strong() {
        return Err(format!(
            "the guest declares strong consistency, but {0} is causal; convert the service \
                 first with `host service set {0} --consistency strong`",
            service.name()
        ));
    }
    Ok(())
}
