//! The services of a cluster: their names, their settings, and which service owns each unprefixed
//! command name.
//!
//! This is part of the cluster map. The versions of a service's guest are kept beside it, in
//! [`Versions`]. Hosts of release 0.1.0 cannot decode a map that has services.

mod endpoints;
mod error;
mod restore;
mod settings;
mod staging;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::endpoints::Endpoints;
pub use self::error::ServiceError;
pub use self::restore::Restoration;
pub use self::settings::{CONFIG_BYTES_MAX, Change, Limits, Mode, N_MAX, Placement, Settings};
pub use self::staging::{is_staged, serving_name};
use crate::rollout::{Release, RolloutEvent, Versions};
use crate::strong::MemberId;

/// The maximum number of services that have stored rows at one time.
pub const SERVICES_MAX: usize = 256;
/// The maximum number of service names that a cluster remembers, including those of purged
/// services.
pub const NAMES_MAX: usize = 4096;

/// Every service that the cluster has or has had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Services(BTreeMap<String, Entry>);

/// One service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Identifies the service until it is purged. Services deployed later have higher ids.
    pub id: u64,
    /// A counter that increases each time a service of this name is purged or restored; see
    /// [`storage_name`].
    pub generation: u32,
    /// Whether the service is serving, removed or purged.
    pub state: State,
    /// The service's settings.
    pub settings: Settings,
    /// Whether an operator has set the service's settings. If not, they follow the command-line
    /// flags of the nodes that were started with the service.
    pub pinned: bool,
    /// The number of replicas per key that have existed since before the service's first write.
    /// This is `n` at the service's creation, or less if an operator has lowered `n` since. It is 0
    /// if the service already ran on a node before it was added to the cluster map.
    pub founding_replicas: u16,
    /// Whether any version of the guest was able to create timers or messages. If so, the service's
    /// rows may contain pending ones.
    pub has_tasks: bool,
    /// The epoch at which an operator last changed the service's settings.
    pub(crate) changed_at: u64,
    /// The commands that clients can call without the service name as a prefix.
    short_names: BTreeSet<String>,
    upgrade: Option<Upgrade>,
    /// The member numbers of the nodes that must delete the rows of earlier, purged services with
    /// this name.
    purged_on: BTreeSet<u64>,
    restored: Option<restore::Restored>,
    /// The id of the restore that is loading this service's rows, or was interrupted while doing
    /// so.
    pub restore: Option<u64>,
}

/// The state of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Clients can call the service.
    Serving,
    /// Clients cannot call the service, but its rows are still replicated, and handed off when
    /// partitions move.
    Removed,
    /// The service's rows are deleted, and only its name is remembered.
    Purged,
}

/// Extra state of a service's last rollout. It is kept here because [`Rollout`](crate::Rollout) is
/// part of a released API and cannot gain fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Upgrade {
    rollout: u64,
    guard: Guarding,
    /// The new version's unprefixed command names, which are reserved until the rollout ends.
    short_names: Option<BTreeSet<String>>,
}

/// Whether a rollout is guarded, with the old version checking every command of the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guarding {
    /// The rollout was never guarded.
    Off,
    /// Commands run in both guest versions, and the old version's result is used.
    On,
    /// Enough commands have been compared, so the old version has stopped checking the new one.
    Lifted,
}

/// A service to add to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// The service's name.
    pub name: String,
    /// The service's guest version.
    pub release: Release,
    /// The names of the guest's commands, in upper case.
    pub commands: BTreeSet<String>,
    /// The service's settings.
    pub settings: Settings,
}

/// A service that ran on a node before the cluster map recorded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// The service's guest and settings on the node that already runs it.
    pub deployment: Deployment,
    /// The generation of the service's rows.
    pub generation: u32,
    /// Whether the service's settings were set by an operator rather than by flags.
    pub pinned: bool,
}

/// A change to the cluster's services. Do not reorder the variants: their order is part of the wire
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceEvent {
    /// An operator adds a service, or brings a removed one back.
    Deployed(Deployment),
    /// A node registers the services that it was started with. Services that already exist in the
    /// cluster, or once existed, are ignored.
    Adopted(Vec<Adoption>),
    /// An operator changes the settings of a service.
    Changed(String, Change),
    /// A node has started with different command-line flags for a service. Ignored if an operator
    /// has set the service's settings.
    FlagsChanged(String, Settings),
    /// An operator stops a service and keeps its rows.
    Removed(String),
    /// An operator deletes a service with its rows.
    Purged(String),
    /// An operator starts a rollout.
    RolloutBegun {
        /// The service.
        service: String,
        /// The event that starts the rollout; always a [`RolloutEvent::Begun`].
        begun: RolloutEvent,
        /// The names of the new version's commands.
        commands: BTreeSet<String>,
        /// Whether the rollout is guarded: each command runs in both guest versions, and the
        /// results are compared.
        guarded: bool,
    },
    /// A rollout stops running each command in both guest versions, because enough commands have
    /// been compared. The fields are the service name and the rollout id.
    GuardLifted(String, u64),
    /// A service's conversion from causal to strong is complete: the owner of each range has
    /// collected the range's rows. The fields are the service, an epoch and the owners. The event
    /// is ignored if the settings changed after that epoch, or if the owners have changed.
    Converted(String, u64, Vec<MemberId>),
    /// A node reports that a version of the service can create timers or messages.
    UsesTasks(String),
    /// An operator starts restoring a service from a backup. The service is added with no rows.
    RestoreBegun(Restoration),
    /// The restore with this id has loaded all rows. For each restored service, the second field
    /// gives the commands that clients can call without the service prefix, or `None` if the
    /// service stays removed.
    RestoreFinished(u64, BTreeMap<String, Option<BTreeSet<String>>>),
}

/// The name under which a service's rows are stored and replicated. The name changes with every
/// purge, so a node that missed a purge cannot bring deleted rows into a later service of the same
/// name.
#[must_use]
pub fn storage_name(name: &str, generation: u32) -> String {
    let name = serving_name(name);
    match generation {
        0 => name.to_owned(),
        _ => format!("{name}#{generation}"),
    }
}

/// The inverse of [`storage_name`].
fn split_storage_name(stored: &str) -> (&str, u32) {
    let split = stored.split_once('#');
    let split = split.and_then(|(name, generation)| Some((name, generation.parse().ok()?)));
    split.unwrap_or((stored, 0))
}

impl Entry {
    /// Whether nodes run vnodes for this service.
    #[must_use]
    pub fn is_hosted(&self) -> bool {
        self.state != State::Purged
    }

    /// Whether the rollout with this id runs each command in both guest versions (the *guard*).
    #[must_use]
    pub fn guarding(&self, rollout: u64) -> Guarding {
        let upgrade = self.upgrade.as_ref().filter(|one| one.rollout == rollout);
        upgrade.map_or(Guarding::Off, |upgrade| upgrade.guard)
    }

    fn owned_names(&self) -> impl Iterator<Item = &String> {
        let next = self.upgrade.iter().flat_map(|one| &one.short_names);
        self.short_names.iter().chain(next.flatten())
    }
}

impl Services {
    /// Whether the cluster has never had a service.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The service of that name, in any state.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Entry> {
        self.0.get(name)
    }

    /// Whether an operator has removed or purged the service of that name.
    #[must_use]
    pub fn is_removed(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|entry| entry.state != State::Serving)
    }

    /// The services that nodes run vnodes for, in the order in which they were deployed.
    #[must_use]
    pub fn hosted(&self) -> Vec<(&str, &Entry)> {
        let all = self.0.iter().map(|(name, entry)| (name.as_str(), entry));
        let mut hosted: Vec<_> = all.filter(|(_, entry)| entry.is_hosted()).collect();
        hosted.sort_by_key(|(_, entry)| entry.id);
        hosted
    }

    /// The hosted service whose rows have this storage name.
    #[must_use]
    pub fn stored_as(&self, stored: &str) -> Option<&Entry> {
        self.get(self.name_stored_as(stored)?)
    }

    /// The name of the hosted service whose rows have this storage name.
    #[must_use]
    pub fn name_stored_as<'a>(&self, stored: &'a str) -> Option<&'a str> {
        let (name, generation) = split_storage_name(stored);
        let has_rows = |entry: &Entry| entry.is_hosted() && entry.generation == generation;
        let mut names = [name, stored].into_iter();
        names.find(|name| self.get(name).is_some_and(has_rows))
    }

    /// The member numbers of the nodes that must delete a purged service's rows. `stored` is that
    /// service's storage name; any other name gives `None`. A node that joined after the purge is
    /// not listed, because its rows under that name are unrelated.
    #[must_use]
    pub fn purged_on(&self, stored: &str) -> Option<&BTreeSet<u64>> {
        let (name, generation) = split_storage_name(stored);
        let current = self.get(name).map_or(0, |entry| entry.generation);
        if generation <= current {
            return (generation < current).then_some(&self.get(name)?.purged_on);
        }
        // A restore gives the service a new generation number. A generation above the current one
        // therefore belongs to a restore that has not completed.
        let (_, staged) = self.staged(name)?;
        let is_purged = generation <= staged.generation && self.stored_as(stored).is_none();
        is_purged.then_some(&staged.purged_on)
    }

    /// Maps each command name that works without a service prefix to the service that owns it.
    #[must_use]
    pub fn short_names(&self) -> BTreeMap<&str, &str> {
        let owned = self.0.iter().flat_map(|(service, entry)| {
            let names = entry.owned_names();
            names.map(move |name| (name.as_str(), service.as_str()))
        });
        owned.collect()
    }

    /// Adds a service that an operator deploys, or reactivates a removed one.
    pub(crate) fn deploy(
        &mut self,
        deployment: &Deployment,
        versions: &mut BTreeMap<String, Versions>,
    ) -> Result<(), ServiceError> {
        let Deployment { name, release, .. } = deployment;
        let known = self.get(name);
        if known.is_some_and(|entry| entry.state == State::Serving) {
            return Err(ServiceError::Exists(name.clone()));
        }
        if known.is_some_and(|entry| entry.restore.is_some()) {
            return Err(ServiceError::Restoring(name.clone()));
        }
        if let Some(last) = versions.get(name).map(Versions::current)
            && (release.schema_reads_from > last.schema_reads_from
                || release.schema_writes < last.schema_writes)
        {
            return Err(ServiceError::Unreadable {
                service: name.clone(),
                oldest: last.schema_reads_from,
                newest: last.schema_writes,
            });
        }
        self.check_name(name)?;
        let mut entry = Entry {
            pinned: true,
            founding_replicas: deployment.settings.replicas(),
            ..self.new_entry(deployment)?
        };
        if let Some(known) = known {
            entry.generation = known.generation;
            entry.purged_on.clone_from(&known.purged_on);
        }
        if let Some(kept) = known.filter(|known| known.is_hosted()) {
            entry.id = kept.id;
            entry.has_tasks = kept.has_tasks;
            entry.restored = kept.restored;
            entry.settings = entry
                .settings
                .succeeding(&kept.settings)
                .map_err(ServiceError::Setting)?;
            entry.founding_replicas = entry.founding_replicas.min(kept.founding_replicas);
        }
        self.0.insert(name.clone(), entry);
        versions.insert(name.clone(), Versions::only(release.clone()));
        Ok(())
    }

    /// Adds a service that a node was started with, unless the cluster has or once had a service of
    /// that name.
    pub(crate) fn adopt(
        &mut self,
        adoption: &Adoption,
        versions: &mut BTreeMap<String, Versions>,
    ) -> Result<(), ServiceError> {
        let deployment = &adoption.deployment;
        if self.get(&deployment.name).is_none() {
            let entry = Entry {
                generation: adoption.generation,
                pinned: adoption.pinned,
                ..self.new_entry(deployment)?
            };
            self.0.insert(deployment.name.clone(), entry);
            let versions = versions.entry(deployment.name.clone());
            versions.or_insert_with(|| Versions::only(deployment.release.clone()));
        }
        Ok(())
    }

    /// Rejects a name that clients could confuse with another service or command.
    pub(crate) fn check_name(&self, name: &str) -> Result<(), ServiceError> {
        let prefix = format!("{}.", name.to_ascii_uppercase());
        let hidden = self
            .short_names()
            .into_iter()
            .find(|(short, _)| short.starts_with(&prefix));
        if let Some((command, owner)) = hidden {
            let (command, owner) = (command.to_owned(), owner.to_owned());
            return Err(ServiceError::Hides { command, owner });
        }
        self.check_case(name)
    }

    fn check_case(&self, name: &str) -> Result<(), ServiceError> {
        let is_twin = |other: &&String| *other != name && other.eq_ignore_ascii_case(name);
        let twin = self.0.keys().find(is_twin);
        twin.map_or(Ok(()), |twin| Err(ServiceError::Exists(twin.clone())))
    }

    fn new_entry(&self, deployment: &Deployment) -> Result<Entry, ServiceError> {
        let name = &deployment.name;
        self.check_case(name)?;
        // A service being restored and the service that it will replace count as one toward
        // `SERVICES_MAX` and `NAMES_MAX`.
        let others = || {
            self.0
                .iter()
                .filter(|(other, _)| serving_name(other) != serving_name(name))
        };
        let hosted = others().filter(|(_, entry)| entry.is_hosted());
        let hosted = BTreeSet::from_iter(hosted.map(|(other, _)| serving_name(other)));
        if hosted.len() >= SERVICES_MAX || others().count() >= NAMES_MAX {
            return Err(ServiceError::TooMany);
        }
        Ok(Entry {
            id: self.0.values().map(|entry| entry.id).max().unwrap_or(0) + 1,
            generation: 0,
            state: State::Serving,
            settings: deployment.settings.clone(),
            pinned: false,
            founding_replicas: 0,
            has_tasks: false,
            changed_at: 0,
            short_names: self.unclaimed(name, &deployment.commands),
            upgrade: None,
            purged_on: BTreeSet::new(),
            restored: None,
            restore: None,
        })
    }

    /// The subset of `commands` whose unprefixed names no other service owns.
    fn unclaimed(&self, service: &str, commands: &BTreeSet<String>) -> BTreeSet<String> {
        let owners = self.short_names();
        let is_free = |name: &&String| owners.get(name.as_str()).is_none_or(|one| *one == service);
        commands.iter().filter(is_free).cloned().collect()
    }

    /// The service of that name, unless it is purged.
    pub(crate) fn require_hosted(&self, name: &str) -> Result<&Entry, ServiceError> {
        let entry = self.get(name).filter(|entry| entry.is_hosted());
        entry.ok_or_else(|| ServiceError::Unknown(name.to_owned()))
    }

    /// Like [`Self::require_hosted`], for a change.
    pub(crate) fn hosted_mut(&mut self, name: &str) -> Result<&mut Entry, ServiceError> {
        let entry = self.0.get_mut(name).filter(|entry| entry.is_hosted());
        entry.ok_or_else(|| ServiceError::Unknown(name.to_owned()))
    }

    /// Stops a service and frees its unprefixed command names. No other service inherits those
    /// names, because clients of the removed service would then silently write to the other one.
    pub(crate) fn remove(&mut self, name: &str) -> Result<&mut Entry, ServiceError> {
        let entry = self.hosted_mut(name)?;
        entry.state = State::Removed;
        entry.short_names.clear();
        entry.upgrade = None;
        Ok(entry)
    }

    /// Purges a service, and records that the nodes with these member numbers must delete its rows.
    pub(crate) fn purge(&mut self, name: &str, members: BTreeSet<u64>) -> Result<(), ServiceError> {
        self.hosted_mut(name)?;
        let generation = self.forget_staged(name) + 1;
        self.delete(name, members)?.generation = generation;
        Ok(())
    }

    /// Marks a service as purged like `purge`, but does not increment its generation.
    fn delete(&mut self, name: &str, members: BTreeSet<u64>) -> Result<&mut Entry, ServiceError> {
        let entry = self.remove(name)?;
        entry.state = State::Purged;
        entry.settings = Settings::default();
        entry.purged_on = members;
        (entry.restored, entry.restore) = (None, None);
        Ok(entry)
    }

    /// Records the rollout with this id, which has just begun.
    pub(crate) fn begin_upgrade(
        &mut self,
        name: &str,
        (rollout, guard): (u64, Guarding),
        commands: &BTreeSet<String>,
    ) -> Result<(), ServiceError> {
        let short_names = Some(self.unclaimed(name, commands));
        let entry = self.hosted_mut(name)?;
        if entry.state != State::Serving {
            return Err(ServiceError::Unknown(name.to_owned()));
        }
        entry.upgrade = Some(Upgrade {
            rollout,
            guard,
            short_names,
        });
        Ok(())
    }

    pub(crate) fn lift_guard(&mut self, name: &str, rollout: u64) -> Result<(), ServiceError> {
        if let Some(upgrade) = &mut self.hosted_mut(name)?.upgrade
            && (upgrade.rollout, upgrade.guard) == (rollout, Guarding::On)
        {
            upgrade.guard = Guarding::Lifted;
        }
        Ok(())
    }

    /// Updates a service's unprefixed command names when its rollout ends. The new version's names
    /// take effect only if the rollout was not rolled back.
    pub(crate) fn follow_rollout(&mut self, name: &str, before: &Versions, after: &Versions) {
        if let Some(entry) = self.0.get_mut(name)
            && let Some(upgrade) = &mut entry.upgrade
            && after.under_way().map(|rollout| rollout.id) != Some(upgrade.rollout)
            && let Some(short_names) = upgrade.short_names.take()
            && after.current() != before.current()
        {
            entry.short_names = short_names;
        }
    }
}
