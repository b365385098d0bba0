//! One version of a service's guest on this node: its commands, their quorums and their counters.
//! Commands are indexed by the service's command numbers.
//!
//! A [`GuestVersion`] is immutable, except for the counters and the records of which commands fail
//! or need the typed interface. An upgrade or a change of settings replaces it with a new one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vnode_config::Replication;
use vnode_protocol::app::Policy;
use vnode_protocol::descriptor::server::Syntax;
use vnode_protocol::descriptor::{CommandSpec, Details, Quorum};
use vnode_ring::rollout::gate::Sample;
use vnode_wasm::{Guest, workflow};

use crate::field_names::NameWatch;
use crate::procedure_pool::ProcedurePool;
use crate::request::Consistency;
use crate::runaways::Runaways;
use crate::stats::CommandStats;
use crate::streaks::Streaks;

/// A version of a guest.
pub struct GuestVersion {
    /// The guest.
    pub guest: Arc<Guest>,
    /// The instances that run its procedures.
    #[doc(hidden)]
    pub procedures: ProcedurePool,
    /// Limits the commands and procedures that keep timing out.
    #[doc(hidden)]
    pub runaways: Runaways,
    /// Tells whether the service has renamed a field since this copy was configured.
    pub(crate) field_names: NameWatch,
    /// The traps and timeouts of each command and procedure, by number.
    failures: Streaks<u16>,
    /// The commands that keep being refused for an incomplete index.
    unindexed: Streaks<u16>,
    version: Arc<str>,
    digest: Arc<str>,
    /// The commands, indexed by command number. An entry is `None` if only other guest versions
    /// have that command.
    commands: Vec<Option<CommandInfo>>,
    counters: Arc<Counters>,
    /// The largest linear memory of an instance that vnodes share, since it was last read.
    shared_memory_bytes: AtomicUsize,
}

/// A guest version's command counters. They outlive the version, so that metrics never decrease.
pub struct Counters {
    /// The counters, indexed first by executor and then by command number. An extra entry after the
    /// last executor counts coverage commands.
    stats: Vec<Arc<Vec<CommandStats>>>,
}

/// A command's metadata in one guest version.
struct CommandInfo {
    /// The command's position in the guest's descriptor.
    position: u16,
    consistency: Consistency,
    /// The command is known to need the typed interface.
    typed: AtomicBool,
    may_wait: bool,
    is_procedure: bool,
    policy: Policy,
    syntax: Syntax,
}

impl GuestVersion {
    /// Creates a version of a service whose commands are `known`, indexed by command number.
    pub(super) fn new(
        (guest, field_names): (Arc<Guest>, NameWatch),
        known: &[CommandSpec],
        replication: Replication,
        within: Duration,
        executors: usize,
    ) -> GuestVersion {
        let own = |known: &CommandSpec| {
            let (position, spec) = guest.descriptor().command(&known.name)?;
            Some(CommandInfo {
                position: u16::try_from(position).ok()?,
                consistency: consistency(replication, spec.quorum, within),
                typed: AtomicBool::new(
                    !guest.has_batch()
                        || workflow::serves(guest.manifest(), &spec.name)
                        || guest.is_queue_command(&spec.name)
                        || guest.lists_tables() && spec.name == vnode_wasm::tables::READ,
                ),
                may_wait: guest.may_wait(&spec.name),
                is_procedure: guest.manifest().procedures.contains(&spec.name),
                policy: guest.manifest().policy(&spec.name),
                syntax: guest.syntax(&spec.name).clone(),
            })
        };
        let commands: Vec<Option<CommandInfo>> = known.iter().map(own).collect();
        let stats = || {
            let each = std::iter::repeat_with(CommandStats::default);
            Arc::new(each.take(commands.len()).collect())
        };
        let stats = std::iter::repeat_with(stats).take(executors + 1).collect();
        let counters = Arc::new(Counters { stats });
        GuestVersion {
            version: guest.descriptor().version.as_str().into(),
            digest: guest.digest().into(),
            guest,
            field_names,
            procedures: ProcedurePool::new(executors),
            runaways: Runaways::default(),
            failures: Streaks::default(),
            unindexed: Streaks::default(),
            commands,
            counters,
            shared_memory_bytes: AtomicUsize::new(0),
        }
    }

    /// Records that a command or procedure has trapped or exceeded a limit.
    #[doc(hidden)]
    pub fn note_failure(&self, number: u16) {
        let name = self.command(number).map_or("", |spec| &spec.name);
        let budget = self.guest.limits().command_budget;
        self.failures.note((number, name), Instant::now(), budget);
    }

    /// The name of a command or procedure that keeps failing in that way.
    #[doc(hidden)]
    pub fn failing_command(&self) -> Option<String> {
        self.failures.worst(Instant::now())
    }

    /// Records the guest's refusal of a command. Only `INDEXING` is tracked as a problem, because
    /// it persists until the index is filled. Other refusals are ordinary replies.
    pub(crate) fn note_refusal(&self, number: u16, code: &str) {
        const RECURS_WITHIN: Duration = Duration::from_secs(60);
        if let ("INDEXING", Some(spec)) = (code, self.command(number)) {
            let command = (number, spec.name.as_str());
            self.unindexed.note(command, Instant::now(), RECURS_WITHIN);
        }
    }

    /// The name of a command that keeps answering `INDEXING`.
    #[doc(hidden)]
    pub fn unindexed_command(&self) -> Option<String> {
        self.unindexed.worst(Instant::now())
    }

    /// Returns a copy of this version that uses other settings and shares the same counters.
    pub(super) fn reconfigured(
        &self,
        (guest, field_names): (Arc<Guest>, NameWatch),
        replication: Replication,
        within: Duration,
    ) -> GuestVersion {
        let own = |own: &Option<CommandInfo>| {
            let own = own.as_ref()?;
            let spec = guest.descriptor().commands.get(usize::from(own.position))?;
            Some(CommandInfo {
                position: own.position,
                consistency: consistency(replication, spec.quorum, within),
                typed: AtomicBool::new(own.typed.load(Ordering::Relaxed)),
                may_wait: own.may_wait,
                is_procedure: own.is_procedure,
                policy: own.policy,
                syntax: own.syntax.clone(),
            })
        };
        GuestVersion {
            commands: self.commands.iter().map(own).collect(),
            version: Arc::clone(&self.version),
            // Allocates a new copy of the digest, because `Figures::runs` identifies a version by
            // the address of its digest.
            digest: guest.digest().into(),
            procedures: ProcedurePool::new(self.counters.stats.len() - 1),
            runaways: Runaways::default(),
            failures: Streaks::default(),
            unindexed: Streaks::default(),
            counters: Arc::clone(&self.counters),
            shared_memory_bytes: AtomicUsize::new(0),
            guest,
            field_names,
        }
    }

    /// Records the memory of an instance that vnodes share, which no vnode reports as its own.
    #[inline]
    pub(crate) fn note_shared_memory(&self, bytes: usize) {
        // Loading first keeps the executors from writing to one cache line after every call.
        if self.shared_memory_bytes.load(Ordering::Relaxed) < bytes {
            self.shared_memory_bytes.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    /// The largest linear memory of a shared instance that has run since the last call, in bytes.
    #[doc(hidden)]
    pub fn take_shared_memory_bytes(&self) -> usize {
        self.shared_memory_bytes.swap(0, Ordering::Relaxed)
    }

    /// The human-readable version from the guest's descriptor.
    pub fn version(&self) -> &Arc<str> {
        &self.version
    }

    /// SHA-256 of the component, hexadecimal.
    pub fn digest(&self) -> &Arc<str> {
        &self.digest
    }

    fn own(&self, command: u16) -> Option<&CommandInfo> {
        self.commands.get(usize::from(command))?.as_ref()
    }

    /// The command with this number, if this version has it.
    pub fn command(&self, command: u16) -> Option<&CommandSpec> {
        let position = self.own(command)?.position;
        let commands = &self.guest.descriptor().commands;
        commands.get(usize::from(position))
    }

    /// The position in the guest's descriptor of the command with this number.
    pub fn position(&self, command: u16) -> Option<u16> {
        self.own(command).map(|own| own.position)
    }

    /// For each command number, whether both guest versions declare the command identically.
    pub fn comparable(&self, other: &GuestVersion) -> Vec<bool> {
        let numbers = 0..u16::try_from(self.commands.len()).unwrap_or(u16::MAX);
        let alike = numbers.map(
            |number| match (self.command(number), other.command(number)) {
                (Some(own), Some(others)) => own.behaves_like(others),
                _ => false,
            },
        );
        alike.collect()
    }

    /// A command's replica count and quorums, unless request options override them.
    pub fn consistency(&self, command: u16) -> Consistency {
        match self.own(command) {
            Some(own) => own.consistency,
            None => Consistency::single(Duration::ZERO),
        }
    }

    /// Whether a command may block until a row of its tag changes.
    #[inline]
    pub fn may_wait(&self, command: u16) -> bool {
        self.own(command).is_some_and(|own| own.may_wait)
    }

    /// Whether a command must run as a task of its own rather than straight from its connection:
    /// because it may block, is a procedure, or has arguments that no log may keep.
    #[doc(hidden)]
    #[inline]
    pub fn needs_task(&self, command: u16) -> bool {
        (self.own(command))
            .is_some_and(|own| own.may_wait | own.is_procedure | own.policy.is_sensitive)
    }

    /// Whether the command with this number is a procedure.
    #[doc(hidden)]
    pub fn is_procedure(&self, command: u16) -> bool {
        self.own(command).is_some_and(|own| own.is_procedure)
    }

    /// The access rules of a command; `None` if this version lacks it.
    #[doc(hidden)]
    pub fn policy(&self, command: u16) -> Option<Policy> {
        self.own(command).map(|own| own.policy)
    }

    /// The optional metadata that the guest declares for a command in addition to its
    /// [`CommandSpec`]. `None` if this version lacks the command.
    #[inline]
    pub fn details(&self, command: u16) -> Option<Details> {
        self.own(command).map(|own| own.syntax.details)
    }

    /// Like [`details`](Self::details), with what a server guest declares in addition.
    #[doc(hidden)]
    #[inline]
    pub fn syntax(&self, command: u16) -> Option<&Syntax> {
        self.own(command).map(|own| &own.syntax)
    }

    /// Whether a command goes through the typed interface.
    pub fn is_typed(&self, command: u16) -> bool {
        self.own(command)
            .is_none_or(|own| own.typed.load(Ordering::Relaxed))
    }

    /// Records that a command cannot run in a batch, and must be called through the typed
    /// interface.
    pub fn set_typed(&self, command: u16) {
        if let Some(own) = self.own(command) {
            own.typed.store(true, Ordering::Relaxed);
        }
    }

    /// This version's command counters.
    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    /// One executor's counters, indexed by command number.
    pub fn stats(&self, executor: usize) -> Arc<Vec<CommandStats>> {
        let stats = self.counters.stats.get(executor);
        stats.cloned().unwrap_or_default()
    }
}

impl Counters {
    /// The counters of coverage commands, which belong to no single executor.
    pub fn coverage(&self) -> &[CommandStats] {
        self.stats.last().map_or(&[], |stats| stats)
    }

    /// The counters of one command: one entry per executor, and one for coverage commands.
    pub fn of(&self, command: u16) -> impl Iterator<Item = &CommandStats> {
        let command = usize::from(command);
        self.stats.iter().filter_map(move |all| all.get(command))
    }

    /// The sum of the counters of all commands, excluding coverage commands and commands that were
    /// rejected before they ran.
    pub fn sample(&self) -> Sample {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let mut sample = Sample::default();
        let executors = self.stats.len().saturating_sub(1);
        for stats in self.stats.iter().take(executors).flat_map(|all| all.iter()) {
            let (errors, traps) = (read(&stats.error), read(&stats.trap) + read(&stats.timeout));
            sample.commands += read(&stats.ok) + errors + traps;
            sample.errors += errors;
            sample.traps += traps;
            for (all, bucket) in sample.durations.iter_mut().zip(&stats.durations) {
                *all += read(bucket);
            }
        }
        sample
    }
}

pub(crate) fn consistency(service: Replication, command: Quorum, within: Duration) -> Consistency {
    let requested = service.narrowed(command);
    // Replicas are placed for the whole service, so a command cannot use a larger `n` than the
    // service.
    let n = requested.n.min(service.n);
    let few = |count: u32| u8::try_from(count.min(n)).unwrap_or(u8::MAX);
    Consistency {
        n: few(n),
        r: few(requested.r),
        w: few(requested.w),
        pr: few(service.demands.pr),
        pw: few(service.demands.pw),
        dw: few(service.demands.dw),
        node_confirms: few(service.demands.node_confirms),
        ..Consistency::single(within)
    }
}
