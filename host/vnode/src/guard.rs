//! Guarded rollouts: both guest versions run a command before anything is committed or answered.
//!
//! If the versions disagree, the old version's result must be used. So on a guarded vnode the **old
//! version serves**, and the new version is a *candidate* that dry-runs every command: see `trial`.
//! The candidate serves only the commands that cannot be compared or are declared to differ, and
//! [`undo`] records the writes of those commands. It also serves a command whose results agree but
//! for the declared additions, because the old version would drop those.
//!
//! The rollout of a project *settles* when it is done. From then on the new version serves, and the
//! old version only runs for the comparison and as a fallback.
//!
//! This file has the state that the vnodes of a node share for one rollout.

pub mod undo;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vnode_protocol::app::additions::Additions;
use vnode_protocol::descriptor::CommandSpec;
use vnode_replica::entities::shared;
use vnode_ring::rollout::guard::{Distance, Example, Findings};
use vnode_ring::rollout::shadow::{Compared, Difference, Expected, Side};
use vnode_ring::{Release, Rollout};
use vnode_wasm::{GuestError, tables};

use self::undo::UndoLog;
use crate::guest_version::GuestVersion;
use crate::outcome::SensitiveCommands;

/// The guest version that a vnode must run, and the rollout guard that applies to it, if any.
#[derive(Clone)]
pub struct Assignment {
    /// The guest version assigned to the partition.
    pub version: Arc<GuestVersion>,
    /// The state for comparing the old and the new guest version during the rollout of `version`.
    /// `None` if that rollout is unguarded (does not run each command in both versions) or has
    /// finished.
    pub guard: Option<Arc<Guard>>,
    /// The old guest version, which serves commands while the guard compares the versions. `None`
    /// once the comparison has ended.
    pub reference: Option<Arc<GuestVersion>>,
}

/// A vnode's state in a guarded rollout: the rollout's id, and whether the old guest version still
/// serves the vnode's commands.
pub type GuardState = Option<(u64, bool)>;

impl Assignment {
    /// Creates an assignment of `version` without a rollout guard.
    pub fn plain(version: Arc<GuestVersion>) -> Assignment {
        Assignment {
            version,
            guard: None,
            reference: None,
        }
    }

    /// The value that a vnode reports once it has adopted this assignment: the guarded rollout's
    /// id, and whether the old version still serves. `None` if the assignment has no guard.
    pub fn guard_state(&self) -> GuardState {
        let guard = self.guard.as_ref()?;
        Some((guard.rollout, self.reference.is_some()))
    }
}

/// Which guest version serves a command during a guarded rollout. A transaction takes the highest
/// role among its commands (`Compared < Declared < New`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The old version serves the command. The new version also runs it, and must produce the same
    /// result.
    Compared,
    /// The new version serves the command, because the rollout declares that its result may differ.
    /// If the new version fails, the old version runs the command.
    Declared,
    /// The new version serves the command, because the old version lacks it or declares it
    /// differently.
    New,
}

/// The results of comparing the old and the new guest version on this node's vnodes, for one
/// guarded rollout.
pub struct Guard {
    rollout: u64,
    /// The old version.
    from: Release,
    /// The digest of the new version.
    version: String,
    /// The role of each command, by command number.
    roles: Vec<Role>,
    additions: Arc<Additions>,
    /// The names of the write commands whose results are compared between the versions.
    writes: BTreeSet<String>,
    /// Whether the new version has timed out. After a timeout it is skipped for commands that the
    /// old version can serve, so that clients do not have to wait for it.
    overran: AtomicBool,
    /// Whether the rollout has reached all partitions. From then on, the new version's index writes
    /// are committed.
    done: AtomicBool,
    /// Whether all partitions are assigned the new version, so that clients get its additions.
    offered: AtomicBool,
    /// Whether the rollout settles when it is done.
    settles: bool,
    sensitive: SensitiveCommands,
    /// Whether the new version lists tables for the host to fill.
    lists_tables: bool,
    /// The tables of the old version, with the names of their indexes.
    old_tables: BTreeMap<String, Vec<String>>,
    seen: Mutex<Seen>,
    undo: Mutex<UndoLog>,
}

struct Seen {
    /// The results of comparing the two guest versions, indexed by command number.
    commands: Vec<CommandRecord>,
    failure: Option<String>,
}

#[derive(Default)]
struct CommandRecord {
    name: String,
    compared: Compared,
    /// The first call that differed, in more detail than `compared` has.
    example: Option<Example>,
    /// The largest difference seen between two runs of this command on the old version. It measures
    /// how nondeterministic the command is.
    noise: Distance,
}

impl Guard {
    /// Creates the `Guard` that compares the `old` and `new` guest versions during the rollout with
    /// id `rollout`.
    pub fn new(rollout: u64, old: &GuestVersion, new: &GuestVersion, expected: &Expected) -> Guard {
        let (mut roles, mut commands, mut writes) = (Vec::new(), Vec::new(), BTreeSet::new());
        let additions = new.guest.additions_to(&old.guest);
        let only_gains_arguments = |(old, new): (&CommandSpec, &CommandSpec)| {
            let arity = old.arity;
            additions.old_counts(&new.name).is_some()
                && old.behaves_like(&CommandSpec {
                    arity,
                    ..new.clone()
                })
        };
        for (number, is_alike) in (0..).zip(new.comparable(old)) {
            let spec = new.command(number);
            let comparable = is_alike
                || old
                    .command(number)
                    .zip(spec)
                    .is_some_and(only_gains_arguments);
            let name = spec.map(|spec| spec.name.clone()).unwrap_or_default();
            // Each version fills its own indexes.
            let is_expected = expected.has(&name) || shared::is_command(&name);
            // Only the new version may fill indexes. A fill by the old version would be recorded as
            // done, but would build only the old version's indexes.
            let role = match (comparable && name != shared::FILL, is_expected) {
                (false, _) => Role::New,
                (true, true) => Role::Declared,
                (true, false) => Role::Compared,
            };
            if role == Role::Compared && spec.is_some_and(|spec| spec.writes() && !spec.covers()) {
                writes.insert(name.clone());
            }
            roles.push(role);
            commands.push(CommandRecord {
                name,
                ..CommandRecord::default()
            });
        }
        Guard {
            rollout,
            from: old.guest.release(),
            version: new.guest.digest().into(),
            settles: new.guest.settles(),
            sensitive: SensitiveCommands::of([&old.guest, &new.guest]),
            roles,
            additions: Arc::new(additions),
            writes,
            overran: AtomicBool::new(false),
            offered: AtomicBool::new(false),
            done: AtomicBool::new(false),
            lists_tables: commands.iter().any(|one| one.name == shared::FILL),
            old_tables: (old.guest.manifest().tables.iter())
                .map(|(name, table)| (name.clone(), table.indexes.clone()))
                .collect(),
            seen: Mutex::new(Seen {
                commands,
                failure: None,
            }),
            undo: Mutex::default(),
        }
    }

    /// The id of the guarded rollout.
    pub fn rollout(&self) -> u64 {
        self.rollout
    }

    /// The old version, whose values a restore brings back.
    pub fn old_version(&self) -> &Release {
        &self.from
    }

    /// Whether this guard's rollout deployed the version that the `later` rollout replaces.
    pub(crate) fn precedes(&self, later: &Rollout) -> bool {
        self.rollout < later.id && self.version == later.from.digest
    }

    /// The names of the single-key write commands whose results are compared between the versions.
    pub fn compared_writes(&self) -> &BTreeSet<String> {
        &self.writes
    }

    /// The comparison results so far.
    pub fn findings(&self) -> Findings {
        let seen = self.seen.lock();
        let mut findings = Findings {
            failure: seen.failure.clone(),
            ..Findings::default()
        };
        for command in &seen.commands {
            if command.noise == Distance::Different {
                findings.nondeterministic.insert(command.name.clone());
            }
            if command.compared != Compared::default() {
                let (name, compared) = (command.name.clone(), command.compared.clone());
                findings.commands.insert(name, compared);
            }
        }
        findings
    }

    /// An example of each command that has differed, by its name. Only users who may deploy the
    /// service may see them.
    #[doc(hidden)]
    pub fn examples(&self) -> BTreeMap<String, Example> {
        let seen = self.seen.lock();
        let example = |one: &CommandRecord| Some((one.name.clone(), one.example.clone()?));
        seen.commands.iter().filter_map(example).collect()
    }

    pub(crate) fn sensitive(&self) -> &SensitiveCommands {
        &self.sensitive
    }

    /// The log of writes that the new version committed without a comparison against the old
    /// version.
    pub fn undo(&self) -> MutexGuard<'_, UndoLog> {
        self.undo.lock()
    }

    pub(crate) fn role(&self, command: u16) -> Role {
        let role = self.roles.get(usize::from(command));
        role.copied().unwrap_or(Role::New)
    }

    /// The role of one call. The old version would refuse an added argument, table or index, and
    /// would ignore an added field by which a read selects its result.
    pub(crate) fn role_of_call(
        &self,
        (number, spec): (u16, Option<&CommandSpec>),
        args: &[impl AsRef<[u8]>],
    ) -> Role {
        let (role, additions) = (self.role(number), &self.additions);
        if spec.is_some_and(|spec| spec.name == tables::READ)
            && !tables::can_answer(args, |table| self.old_tables.get(table).map(Vec::as_slice))
        {
            return Role::New;
        }
        let Some(spec) = spec.filter(|_| !additions.is_empty()) else {
            return role;
        };
        if (additions.old_counts(&spec.name)).is_some_and(|old| !old.contains(&args.len())) {
            Role::New
        } else if !spec.writes()
            && args
                .iter()
                .any(|arg| additions.are_passed_to(&spec.name, arg.as_ref()))
        {
            role.max(Role::Declared)
        } else {
            role
        }
    }

    /// What only the new version declares.
    pub(crate) fn additions(&self) -> &Arc<Additions> {
        &self.additions
    }

    /// Whether a write of the old version may drop what the new version has stored.
    #[doc(hidden)]
    pub fn has_additions(&self) -> bool {
        !self.additions.is_empty()
    }

    /// Notes that all partitions are assigned the new version.
    #[doc(hidden)]
    pub fn note_offered(&self) {
        self.offered.store(true, Ordering::Relaxed);
    }

    /// Whether there are additions, and all partitions can take the calls that have them.
    pub(crate) fn serves_additions(&self) -> bool {
        self.has_additions() && self.offered.load(Ordering::Relaxed)
    }

    /// Notes that the rollout has reached all partitions.
    pub fn note_done(&self) {
        self.done.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.done.load(Ordering::Relaxed)
    }

    /// Whether the new version serves, whatever the old version's result is.
    #[doc(hidden)]
    pub fn is_settled(&self) -> bool {
        self.settles && self.is_done()
    }

    /// Whether the host may have filled the new version's indexes.
    pub(crate) fn fills_indexes(&self) -> bool {
        self.lists_tables && self.is_done()
    }

    pub(crate) fn has_overrun(&self) -> bool {
        self.overran.load(Ordering::Relaxed)
    }

    fn with_record<T>(&self, command: u16, act: impl FnOnce(&mut CommandRecord) -> T) -> Option<T> {
        self.seen
            .lock()
            .commands
            .get_mut(usize::from(command))
            .map(act)
    }

    /// Counts commands for which both versions gave the same result. `times` holds the run times of
    /// the new and the old version, which are recorded for the first command only.
    pub(crate) fn agreed(
        &self,
        commands: impl IntoIterator<Item = u16>,
        mut times: Option<[Duration; 2]>,
    ) {
        let mut seen = self.seen.lock();
        for command in commands {
            let Some(CommandRecord { compared, .. }) = seen.commands.get_mut(usize::from(command))
            else {
                continue;
            };
            compared.tally.compared += 1;
            if let Some([new, old]) = times.take() {
                compared.running.add(new);
                compared.shadow.add(old);
            }
        }
    }

    /// Counts a command on which the versions differ.
    pub(crate) fn differed(&self, command: u16, differences: Vec<Difference>, example: Example) {
        self.with_record(command, |record| {
            record.example.get_or_insert(example);
            let compared = &mut record.compared;
            let on = |side| u64::from(differences.iter().any(|one| one.what == side));
            compared.tally.compared += 1;
            compared.tally.differ += 1;
            compared.tally.replies += on(Side::Reply);
            compared.tally.effects += on(Side::Effects);
            compared.example = compared.example.take().or(differences.into_iter().next());
        });
    }

    /// Counts a trap or a timeout of the new version.
    pub(crate) fn failed(&self, command: u16, error: &GuestError) {
        let overran = *error == GuestError::Deadline;
        self.overran.fetch_or(overran, Ordering::Relaxed);
        let name = self.with_record(command, |record| {
            record.compared.tally.overruns += u64::from(overran);
            record.compared.tally.traps += u64::from(!overran);
            record.name.clone()
        });
        let failure = format!("{}: {error}", name.unwrap_or_default());
        let mut seen = self.seen.lock();
        if seen.failure.is_none() {
            let backtrace = error.backtrace().map(tracing::field::display);
            tracing::warn!(
                failure,
                backtrace,
                "the new guest version failed while a rollout was checking it against the old \
                 version"
            );
            seen.failure = Some(failure);
        }
    }

    /// Records that the old version is nondeterministic on a command.
    pub(crate) fn tolerate(&self, command: u16, noise: Distance) {
        self.with_record(command, |record| record.noise = record.noise.max(noise));
    }

    /// Returns two facts about a command: the largest difference seen when the old guest version
    /// ran it twice, and whether the old and new versions have given different results for it.
    pub(crate) fn known(&self, command: u16) -> (Distance, bool) {
        let known = |record: &mut CommandRecord| (record.noise, record.compared.tally.differ > 0);
        self.with_record(command, known).unwrap_or_default()
    }
}
