//! Leases, which keep multi-step admin operations on the same service from overlapping.
//!
//! A restore or an import holds a *lease* on its services. Until the lease ends, the map refuses
//! every other change to those services. The holder renews the lease. A node that has seen no
//! renewal for a while proposes that the lease expire, so the nodes need no shared clock.
//!
//! A restore loads its rows into [staged services](crate::service::serving_name). A [`Switch`]
//! makes all of them live at once. If the lease ends in any other way, the staged services are
//! deleted and the old services stay unchanged.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ClusterMap, MapError, resize};
use crate::rollout::Versions;
use crate::service::{Mode, Restoration, ServiceError, ServiceEvent, serving_name};

/// The leases of a cluster, keyed by lease id. Each holder chooses the id of its lease.
pub type Leases = BTreeMap<u64, Lease>;

/// The exclusive right of one restore or import to change some services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lease {
    /// The operation.
    pub purpose: Purpose,
    /// The names of the services.
    pub services: BTreeSet<String>,
    /// The number of times that the lease has been renewed.
    pub renewals: u64,
}

/// The operation for which a service is leased. The variant order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Purpose {
    /// The lease is held by a restore that only adds services.
    Restore,
    /// A restore that may replace services.
    Replace,
    /// The lease is held by an import.
    Import,
}

/// A change to the leases that restores and imports hold on services. All events except `Renew` are
/// idempotent. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaseEvent {
    /// A restore takes a lease and stages its services.
    Restore {
        /// The id of the lease, which is also recorded in each staged service.
        id: u64,
        /// Whether the restore may replace services.
        replace: bool,
        /// The services of the backup.
        services: Vec<Restoration>,
    },
    /// Grants an import a lease on a service.
    Import(u64, String),
    /// The holder renews the lease with this id. Ignored if the lease has ended.
    Renew(u64),
    /// The holder releases the lease.
    End(u64),
    /// Expires a lease, given its id and the renewal count that the proposer saw. Ignored if the
    /// lease has been renewed since.
    Expire(u64, u64),
    /// A restore has loaded all its rows.
    Switch(Switch),
    /// Applies a `ServiceEvent` with one extra check that earlier releases lack: a service must not
    /// have a rollout and a conversion to strong at the same time.
    Exclusive(Box<ServiceEvent>),
}

/// The final step of a restore: replaces the services with their restored copies, and ends the
/// restore's lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Switch {
    /// The lease.
    pub id: u64,
    /// Every service that the lease covers, with the commands that clients may call without a
    /// service prefix. `None` leaves the service in the removed state.
    pub services: BTreeMap<String, Option<BTreeSet<String>>>,
    /// The services whose effects (timers, messages and HTTP requests) are to be paused, if they
    /// use any. A service that is already paused stays paused, even if it is not listed.
    pub paused: BTreeSet<String>,
}

impl Switch {
    /// Creates the event that completes the restore with this id.
    #[must_use]
    pub fn new(id: u64, services: BTreeMap<String, Option<BTreeSet<String>>>) -> Switch {
        Switch {
            id,
            services,
            paused: BTreeSet::new(),
        }
    }
}

impl Lease {
    /// The error for another operation that tries to change `service` while this lease is held.
    #[must_use]
    pub fn refusal(&self, service: &str) -> ServiceError {
        match self.purpose {
            Purpose::Restore | Purpose::Replace => ServiceError::Restoring(service.to_owned()),
            Purpose::Import => ServiceError::Setting(format!(
                "another import into {service} is running; wait for it to finish, or stop it"
            )),
        }
    }
}

impl ClusterMap {
    /// The restores and imports in progress.
    #[doc(hidden)]
    #[must_use]
    pub fn leases(&self) -> &Leases {
        &self.level3.leases
    }

    /// The lease on a service, with its id. Service names are compared case-insensitively.
    #[doc(hidden)]
    #[must_use]
    pub fn lease_on(&self, service: &str) -> Option<(u64, &Lease)> {
        let is_it = |name: &String| name.eq_ignore_ascii_case(serving_name(service));
        let mut leases = self.leases().iter().map(|(id, lease)| (*id, lease));
        leases.find(|(_, lease)| lease.services.iter().any(is_it))
    }

    /// Refuses a change to a service while a restore or an import holds a lease on it.
    pub(super) fn check_unleased(&self, service: &str) -> Result<(), ServiceError> {
        let lease = self.lease_on(service);
        lease.map_or(Ok(()), |(_, lease)| Err(lease.refusal(service)))
    }

    /// Fails if a restore is in progress. A resize must not overlap a restore, because completing
    /// the restore deletes rows. An import writes like any client and does not conflict.
    pub(super) fn check_no_restore(&self) -> Result<(), ServiceError> {
        let leases = self.leases().values();
        let mut restores = leases.filter(|lease| lease.purpose != Purpose::Import);
        let found = restores.find_map(|lease| Some(lease.refusal(lease.services.first()?)));
        found.map_or(Ok(()), Err)
    }

    pub(super) fn apply_lease_event(&mut self, event: &LeaseEvent) -> Result<(), MapError> {
        match event {
            LeaseEvent::Restore { id, .. } | LeaseEvent::Import(id, _)
                if self.leases().contains_key(id) => {}
            LeaseEvent::Restore {
                id,
                replace,
                services,
            } => self.stage(*id, *replace, services)?,
            LeaseEvent::Import(id, service) => {
                self.services.hosted_mut(service)?;
                self.grant(*id, Purpose::Import, [service.clone()].into())?;
            }
            LeaseEvent::Renew(id) => {
                if let Some(lease) = self.level3.leases.get_mut(id) {
                    lease.renewals += 1;
                }
            }
            LeaseEvent::End(id) => self.end_lease(*id),
            LeaseEvent::Expire(id, renewals) => {
                if self.leases().get(id).map(|lease| lease.renewals) == Some(*renewals) {
                    self.end_lease(*id);
                }
            }
            LeaseEvent::Switch(switch) => self.switch(switch)?,
            LeaseEvent::Exclusive(event) => {
                match &**event {
                    ServiceEvent::RolloutBegun { service, .. } => {
                        self.check_not_converting(service)?;
                    }
                    ServiceEvent::Changed(service, change)
                        if change.mode == Some(Mode::Strong)
                            && self.mode_of(service) == Some(Mode::Causal) =>
                    {
                        self.check_no_rollout(service)?;
                    }
                    _ => {}
                }
                self.apply_service_event(event)?;
            }
        }
        Ok(())
    }

    fn grant(
        &mut self,
        id: u64,
        purpose: Purpose,
        services: BTreeSet<String>,
    ) -> Result<(), ServiceError> {
        for service in &services {
            self.check_unleased(service)?;
            self.check_no_rollout(service)?;
            self.check_not_converting(service)?;
        }
        let lease = Lease {
            purpose,
            services,
            renewals: 0,
        };
        self.level3.leases.insert(id, lease);
        Ok(())
    }

    fn stage(&mut self, id: u64, replace: bool, services: &[Restoration]) -> Result<(), MapError> {
        resize::check_none(self)?;
        let names = services.iter().map(|one| one.deployment.name.clone());
        let purpose = match replace {
            true => Purpose::Replace,
            false => Purpose::Restore,
        };
        self.grant(id, purpose, names.clone().collect())?;
        for service in services {
            self.check_addition(&service.deployment.name)?;
            let members = self.member_numbers();
            self.services.stage(service, members, &mut self.versions)?;
        }
        // Simulate the restore's final step on a copy of the map, so that conflicts are found
        // before any row is loaded.
        let switch = Switch::new(id, names.map(|name| (name, None)).collect());
        self.clone().switch(&switch)
    }

    fn switch(&mut self, switch: &Switch) -> Result<(), MapError> {
        let Switch { id, services, .. } = switch;
        // If the restore's lease no longer exists, this event is either a duplicate or belongs to
        // an abandoned restore. `finish_restore` distinguishes the two cases.
        if let Some(lease) = self.level3.leases.remove(id) {
            let listed = services.keys().cloned().collect();
            if let Some(name) = lease.services.symmetric_difference(&listed).next() {
                return Err(ServiceError::OtherRestore(name.clone()).into());
            }
            for name in &lease.services {
                let was_paused = self.has_paused_effects(name);
                self.promote(name, lease.purpose)?;
                let has_tasks = self.services.get(name).is_some_and(|entry| entry.has_tasks);
                let paused = was_paused || switch.paused.contains(name) && has_tasks;
                self.level3
                    .paused_effects
                    .set(&self.services, name, paused)?;
            }
            for name in &lease.services {
                self.services.check_name(name)?;
            }
        }
        Ok(self.services.finish_restore(*id, services)?)
    }

    fn promote(&mut self, name: &str, purpose: Purpose) -> Result<(), ServiceError> {
        // An interrupted restore by an earlier release may have left a service behind. Any restore
        // may replace such a service.
        let old = self.services.get(name);
        if purpose != Purpose::Replace
            && old.is_some_and(|old| old.is_hosted() && old.restore.is_none())
        {
            return Err(ServiceError::Exists(name.to_owned()));
        }
        let staged = self.services.promote(name, self.member_numbers())?;
        rename(&mut self.versions, &staged, name);
        rename(&mut self.groups, &staged, name);
        Ok(())
    }

    fn end_lease(&mut self, id: u64) {
        let lease = self.level3.leases.remove(&id);
        let seed = id ^ self.epoch().rotate_left(32);
        for name in lease.iter().flat_map(|lease| &lease.services) {
            self.change_app(name, |app| app.sessions.end_import(seed));
            if let Some(staged) = self.services.abandon(name, self.member_numbers()) {
                self.versions.remove(&staged);
            }
        }
    }

    pub(super) fn check_no_rollout(&self, service: &str) -> Result<(), ServiceError> {
        match self.versions.get(service).and_then(Versions::under_way) {
            Some(_) => Err(ServiceError::RollingOut(service.to_owned())),
            None => Ok(()),
        }
    }

    fn check_not_converting(&self, service: &str) -> Result<(), ServiceError> {
        match self.mode_of(service) {
            Some(Mode::Converting) => Err(ServiceError::Setting(format!(
                "{service} is being converted to strong consistency; wait for the conversion to \
                 finish, or cancel it with `host service set {service} --consistency causal`"
            ))),
            _ => Ok(()),
        }
    }

    fn mode_of(&self, service: &str) -> Option<Mode> {
        Some(self.services.get(service)?.settings.mode)
    }
}

/// Moves the value at `from` to `to`. The old value at `to` is removed even if `from` is absent.
fn rename<T>(map: &mut BTreeMap<String, T>, from: &str, to: &str) {
    map.remove(to);
    let moved = map.remove(from);
    map.extend(moved.map(|value| (to.to_owned(), value)));
}

#[cfg(test)]
mod tests;
