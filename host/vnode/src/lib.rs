//! A vnode: one partition of one service, with one guest instance that runs its commands serially.
//!
//! - This file runs commands, in batches if the guest has the batch interface. The runtime's
//!   scheduler chooses the thread.
//! - [`service`] is what the vnodes of a service share, and [`guest_version`] is one version of its
//!   guest.
//! - [`request`] is a command and its reply, [`args`] its arguments, and [`failure`] its errors.
//! - `batch` runs many commands in one [`call`], which several vnodes may share.
//! - [`cold`] keeps executors from waiting for the disk.
//! - `order` keeps a connection's commands in order around their quorum reads.
//! - `shadow` dry-runs another version beside the serving one; [`comparison`] keeps the results.
//! - [`guard`] runs the old and the new version of a rollout on every command.
//! - [`tag`] extends a quorum read to the rows that a command does not declare.
//! - [`strong`] replicates the range of a strong service.
//! - [`tasks`] hands out timers and messages, and [`origin`] marks the commands that they run.
//! - [`backup`] reads rows for a backup, and stores those of a restore.
//! - [`transaction`] runs several commands in one commit.
//! - `life` starts, restarts, upgrades and stops the guest.
//! - [`replica`] serves other replicas, `resize` copies rows to the vnodes of a resized ring, and
//!   `cleanup` removes surplus rows. These work on the vnode's [`Replica`] and run no guest code.
//!
//! **Invariants.** A vnode is on one thread at a time, so its commands are serial. No write is
//! visible before its batch is applied. After a trap or a timeout the instance is dropped and its
//! state is kept. None of the commands in that call was applied, so each vnode retries its own.

pub mod args;
pub mod backup;
mod batch;
pub mod call;
pub mod caller;
mod cleanup;
pub mod cold;
pub mod comparison;
mod compat;
mod expiry;
pub mod failure;
mod figures;
#[cfg(test)]
mod golden;
pub mod guard;
pub mod guest_version;
mod job;
mod life;
#[doc(hidden)]
pub mod order;
pub mod origin;
mod outcome;
pub mod replica;
pub mod request;
mod resize;
pub mod seeds;
pub mod service;
mod shadow;
mod shared_instances;
pub mod strong;
pub mod tag;
pub mod tasks;
mod touched;
pub mod trace;
pub mod transaction;
mod typed;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode_replica::Replica;
use vnode_ring::{PartitionId, Role};
use vnode_store::{Commit, StoreError};
use vnode_wasm::{Done, GuestError, Instance, Scope, TypedCommand, VnodeState, answers};

use self::cold::Cold;
use self::failure::Failure;
use self::guard::{Candidate, Guard};
use self::guest_version::GuestVersion;
use self::job::{Job, Stopped};
use self::order::Order;
use self::origin::Origin;
use self::request::{Consistency, HeldReplies, Replies, ReplyTo, Request, Work, Written};
use self::service::{CallSampler, CommandStats, Ended, Service};
use self::shadow::Shadow;
use self::strong::{Strong, Terms};
use self::transaction::Transaction;
use crate::request::Given;

pub use self::call::Call;
pub use self::figures::Figures;
pub use vnode_wasm::random::seed;

/// Time of an old version for its end.
const TERMINATE_WITHIN: Duration = Duration::from_millis(20);
/// After a start that failed, commands are refused for so long before the next try.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Where the guest of a vnode stands.
enum Guest {
    /// It runs.
    Running(Box<Instance>),
    /// It ended and has to be started. That may take long, so no executor does it.
    Ended(Box<VnodeState>),
    /// It did not start; the next command after a pause tries again.
    Down {
        state: Option<Box<VnodeState>>,
        why: String,
        since: Instant,
    },
}

impl Guest {
    /// Its state, unless the vnode is shutting down.
    fn state(&mut self) -> Option<&mut VnodeState> {
        match self {
            Guest::Running(instance) => Some(instance.state()),
            Guest::Ended(state) => Some(state),
            Guest::Down { state, .. } => state.as_deref_mut(),
        }
    }
}

/// A partition of a service.
pub struct Vnode {
    service: Arc<Service>,
    guest_version: Arc<GuestVersion>,
    partition: PartitionId,
    guest: Guest,
    /// Another version beside the guest, whose effects are thrown away.
    shadow: Option<Box<Shadow>>,
    /// The guard of the rollout that has brought its version, until that rollout is over.
    guard: Option<Arc<Guard>>,
    /// While this is set, `guest` is an instance of the old version.
    candidate: Option<Box<Candidate>>,
    /// Set while it takes part in the protocol of a strong service.
    strong: Option<Box<Strong>>,
    /// Its replica is in strong mode, which may outlast `strong`.
    has_log: bool,
    /// Its guest has run since the last check for idleness.
    used: bool,
    /// Its guest was stopped in good order or never started, so the next start is no restart.
    resting: bool,
    /// It waits for another version.
    withheld: bool,
    traps: u64,
    restarts: u64,
    overruns: u64,
    sampler: CallSampler,
    cold: Cold,
    order: Order,
}

/// What a run left undone.
pub enum Ran {
    /// Nothing; more may wait in the mailbox.
    All,
    /// These, none of which was applied. Each has to run alone, where it may take long.
    Left(Vec<Box<Request>>),
    /// These, because the guest ran out of time. It should be kept apart for a while.
    Overran(Vec<Box<Request>>),
}

impl Vnode {
    /// A vnode around its rows, which belong to this version's guest. It starts now; when it does not, commands are refused with
    /// the reason.
    pub fn start(
        service: Arc<Service>,
        guest_version: Arc<GuestVersion>,
        state: VnodeState,
    ) -> Vnode {
        let mut vnode = Vnode::resting(service, guest_version, state);
        vnode.try_start();
        vnode
    }

    /// A vnode around its rows whose guest starts with the first command.
    pub fn resting(
        service: Arc<Service>,
        guest_version: Arc<GuestVersion>,
        mut state: VnodeState,
    ) -> Vnode {
        let schedule = Arc::clone(&service.expiry);
        state.replica_mut().schedule_expiry_in(schedule);
        let ranges = Arc::clone(&service.ranges);
        state.replica_mut().count_ranges_in(ranges);
        let agenda = Arc::clone(&service.agenda);
        state.replica_mut().report_tasks_to(agenda);
        state.keep_lines_in(Arc::clone(&service.log));
        Vnode {
            service,
            guest_version,
            partition: state.partition(),
            guest: Guest::Ended(Box::new(state)),
            shadow: None,
            guard: None,
            candidate: None,
            strong: None,
            has_log: false,
            used: true,
            resting: true,
            withheld: false,
            traps: 0,
            restarts: 0,
            overruns: 0,
            sampler: CallSampler::default(),
            cold: Cold::default(),
            order: Order::default(),
        }
    }

    /// Ends the guest; the next command starts it again.
    pub fn rest(&mut self) {
        self.end_shadow();
        self.end();
        self.resting = true;
    }

    /// Its service.
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// The version that it runs.
    pub fn guest_version(&self) -> &Arc<GuestVersion> {
        &self.guest_version
    }

    /// Runs commands from the front of the mailbox: one call of the guest, with as many commands as fit together.
    pub fn run(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        match self.join(call, mailbox, replies, stats, budget) {
            Some(ran) => ran,
            None => self.run_call(call, mailbox, replies, stats, budget),
        }
    }

    /// Runs a call that has nobody else's commands.
    fn run_call(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        let begun = (self.shadow.is_some() || self.candidate.is_some()).then(Instant::now);
        let commands = call.staged.len();
        let bytes = self.call(call, budget);
        let bytes = bytes.as_ref().map_err(GuestError::clone);
        match bytes.and_then(|bytes| answers(bytes, commands)) {
            Ok(answers) => {
                if let Some(begun) = begun {
                    let took = begun.elapsed();
                    if let Err(error) = self.guard_batch(call, &answers, took, budget) {
                        call.next_part();
                        return self.run_apart(call, &error);
                    }
                    let requests = call.staged.make_contiguous();
                    self.dry_run_batch(requests, &answers, took, budget);
                }
                self.settle(call, &answers, mailbox, replies, stats, budget)
            }
            Err(error) => {
                call.next_part();
                self.give_up(call, &error, budget)
            }
        }
    }

    /// Puts commands from the front of the mailbox into the call, as many as fit together; `None` if there are any. Others run at once.
    pub fn join(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Ran> {
        if !self.admit(mailbox, replies) {
            return Some(Ran::All);
        }
        self.attend_inline(mailbox, replies);
        if mailbox.is_empty() {
            return Some(Ran::All);
        }
        let on_disk =
            std::iter::from_fn(|| mailbox.pop_front_if(|front| self.needs_disk_thread(front)));
        let on_disk: Vec<_> = on_disk.collect();
        if !on_disk.is_empty() {
            return Some(Ran::Left(on_disk));
        }
        if let Some(request) = mailbox.pop_front_if(|front| front.work == Work::Tasks) {
            self.serve_tasks(*request, replies);
            return Some(Ran::All);
        }
        if let Some(request) = mailbox.pop_front_if(|front| front.work == Work::Backup) {
            self.serve_backup(*request, replies);
            return Some(Ran::All);
        }
        self.note_use();
        if self.needs_start() {
            return Some(Ran::Left(mailbox.drain(..).collect()));
        }
        if let Some(request) = mailbox.pop_front_if(|front| self.runs_typed(front)) {
            return Some(match self.run_one(request, replies, stats, budget) {
                None => Ran::All,
                Some(request) if self.needs_disk_thread(&request) => Ran::Left(vec![request]),
                Some(request) => Ran::Overran(vec![request]),
            });
        }
        if let Err(failure) = self.instance() {
            // What follows them may need no guest.
            while let Some(request) = mailbox.pop_front_if(|front| front.work.runs()) {
                finish(
                    &self.guest_version,
                    replies,
                    stats,
                    request,
                    Err(failure.clone()),
                );
            }
            return Some(Ran::All);
        }
        match self.fill(call, mailbox, replies, stats, budget) {
            true => None,
            false => Some(Ran::All),
        }
    }

    /// Whether a command goes through the typed interface.
    fn runs_typed(&self, request: &Request) -> bool {
        request.alone
            || matches!(
                request.work,
                Work::Once | Work::Claim | Work::Tasks | Work::Watch | Work::Backup
            )
            || Origin::of(request).is_some()
            || Transaction::is_in(request)
            || self.guest_version.is_typed(request.command)
            || self.guard_needs_typed(request.command)
    }

    /// Whether the guest has to be started before the next command, and now is the time to try.
    fn needs_start(&self) -> bool {
        match &self.guest {
            Guest::Running(_) => false,
            Guest::Ended(_) => true,
            Guest::Down { since, .. } => !self.withheld && since.elapsed() >= RESTART_PAUSE,
        }
    }

    /// Runs one command through the typed interface. With a budget that is smaller than the command's
    /// own, gives it back if the guest runs out of that or would wait for the disk.
    pub fn run_one(
        &mut self,
        mut request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
        if !request.alone && self.has_read_quorum(&request) {
            // It was expected to run in a batch, so its quorum read covered only its keys.
            (request.work, request.alone) = (Work::Look, true);
        }
        if !request.work.runs() {
            self.attend(&mut VecDeque::from([request]), replies);
            return None;
        }
        if request.work == Work::Tasks {
            self.serve_tasks(*request, replies);
            return None;
        }
        if request.work == Work::Backup {
            self.serve_backup(*request, replies);
            return None;
        }
        if let Err(earlier) = self.order.enter(&mut request) {
            replies.postponed.push(request, earlier);
            return None;
        }
        match self.strong {
            Some(_) => self.run_strong(request, replies, stats, budget),
            None => self.run_typed(request, replies, stats, budget),
        }
    }

    /// Takes down for one who traces to which version a command came.
    fn note_version(&self, request: &mut Request) {
        if let Some(trace) = &mut request.trace {
            trace.version = Some(Arc::clone(self.guest_version.version()));
        }
    }

    /// The last commit as the other replicas of the range get it.
    fn written(
        &mut self,
        (range, consistency, arrived): (PartitionId, Consistency, Instant),
        commit: Commit,
    ) -> Written {
        let rows = self
            .replica()
            .map(|replica| replica.committed().as_bytes().to_vec());
        Written {
            service: self.service.index,
            partition: self.partition,
            range,
            consistency,
            rows: rows.unwrap_or_default(),
            commit,
            arrived,
            replies: HeldReplies::default(),
            trace: None,
        }
    }

    /// Runs one page of a coverage command, for `budget` at most.
    pub fn cover(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
        replies: &mut Replies,
    ) -> Result<Given, Failure> {
        let partition = self.partition;
        if !self.admit(&mut VecDeque::new(), replies) {
            return Err(Failure::Moving { partition });
        }
        let (command, caller) = caller::detach(command);
        let command = &*command;
        let job = Job {
            caller: caller.as_ref(),
            number: self
                .service
                .command_number(&command.name)
                .unwrap_or(u16::MAX),
            command,
            page: Some(cursor),
            memo: None,
            origin: None,
            steps: None,
        };
        match self.execute(&job, budget) {
            Ok(Done::Ok(mut page, commit)) => {
                if self.candidate.is_some() {
                    page.version = self.guest_version.version().to_string();
                }
                let said = match self.strong {
                    Some(_) => Some(self.confirm(replies)),
                    None => commit.and_then(|commit| self.replicate_page(command, commit, replies)),
                };
                Ok((page, commit, said))
            }
            Ok(Done::Refused { code, message }) => Err(Failure::Refused { code, message }),
            Ok(Done::Store(error)) => Err(Failure::of_store(&error, partition)),
            Err(Stopped::Down(failure)) => Err(failure),
            Err(Stopped::Cold) => Err(Failure::of_store(&StoreError::WouldBlock, partition)),
            Err(Stopped::Guest(error)) => {
                self.drop_instance(&error, budget);
                Err(Failure::of_guest(error, partition, &command.name, budget))
            }
        }
    }

    /// Returns where it is said that the in-sync set of a strong range has all that was just
    /// written or read.
    pub fn confirm(&mut self, replies: &mut Replies) -> oneshot::Receiver<Vec<u8>> {
        let terms = Terms::within(self.service.request_timeout(), replies);
        let (said, heard) = oneshot::channel();
        replies.answer(ReplyTo::Task(said), None, false, b"+OK\r\n");
        self.hold(terms, replies);
        heard
    }

    /// Has other replicas hear of what a page wrote. Returns where it is said that they have.
    fn replicate_page(
        &mut self,
        command: &TypedCommand,
        commit: Commit,
        replies: &mut Replies,
    ) -> Option<oneshot::Receiver<Vec<u8>>> {
        let number = self.service.command_number(&command.name)?;
        let consistency = self.guest_version.consistency(number);
        if consistency.n == 1 {
            return None;
        }
        let of = (command.scope.range, consistency, Instant::now());
        let mut written = self.written(of, commit);
        let (said, heard) = oneshot::channel();
        written.replies.add(ReplyTo::Task(said), b"+OK\r\n");
        replies.written.push(written);
        Some(heard)
    }

    /// The guest's state, unless the vnode is shutting down.
    fn state(&mut self) -> Option<&mut VnodeState> {
        self.guest.state()
    }

    /// The vnode's rows, unless it is shutting down.
    fn replica(&mut self) -> Option<&mut Replica> {
        self.state().map(VnodeState::replica_mut)
    }

    /// Why a command is refused that other versions have.
    fn lacks(&self) -> Failure {
        let version = &self.guest_version.guest.descriptor().version;
        let partition = self.partition;
        Failure::NotActive(format!(
            "vnode {partition} runs version {version}, which does not have the command"
        ))
    }
}

/// The command as the typed interface takes it.
fn typed_command(
    spec: &vnode_protocol::descriptor::CommandSpec,
    request: &Request,
) -> TypedCommand {
    TypedCommand {
        name: spec.name.clone(),
        args: request.words.args().map(<[u8]>::to_vec).collect(),
        request_id: request.id,
        fallback: request.role == Role::Fallback,
        scope: Scope {
            range: request.range,
            writes: spec.writes(),
            now_ms: request.now_ms,
            seed: seeds::of(request),
        },
    }
}

/// Refuses a command whose time was over before it had its turn with this version.
pub fn refuse_late(
    guest_version: &GuestVersion,
    request: Box<Request>,
    replies: &mut Replies,
    stats: &[CommandStats],
) {
    let failure = Failure::Timeout {
        within: request.consistency.within(),
        limit: "request_timeout",
    };
    // It says nothing of the guest.
    count(stats, &request, Ended::Busy);
    fail(guest_version, replies, request, &failure);
}

fn count(stats: &[CommandStats], request: &Request, ended: Ended) {
    let command = usize::from(request.command);
    if request.work.is_named()
        && let Some(stats) = stats.get(command)
    {
        stats.count(ended, request.arrived.elapsed());
    }
}

/// Replies to a command that ran alone, and counts it.
fn finish(
    guest_version: &GuestVersion,
    replies: &mut Replies,
    stats: &[CommandStats],
    request: Box<Request>,
    ended: Result<(Vec<u8>, Option<Commit>), Failure>,
) {
    let how = match &ended {
        Ok(_) => Ended::Ok,
        Err(failure) => failure.ended(),
    };
    count(stats, &request, how);
    match ended {
        Ok((reply, after)) => {
            let (partition, trace) = (request.partition.number(), request.trace);
            replies.push(request.reply_to, after, |out| match trace {
                Some(trace) => trace.answer(partition, &reply, out),
                None => out.extend_from_slice(&reply),
            });
        }
        Err(failure) => fail(guest_version, replies, request, &failure),
    }
}

/// Answers a command with an error, or leaves it for another replica when nothing but the store here is against it.
fn fail(
    guest_version: &GuestVersion,
    replies: &mut Replies,
    request: Box<Request>,
    failure: &Failure,
) {
    // Who traces wants to hear of this very replica.
    if matches!(failure, Failure::Store { .. }) && request.replicates() && request.trace.is_none() {
        return replies.unstored.push((request, failure.clone()));
    }
    if let Failure::Refused { code, message } = failure {
        // Nothing is wrong with the node, but who writes the guest wants to see it.
        tracing::debug!(
            target: "guest",
            service = guest_version.guest.descriptor().name,
            partition = %request.partition,
            version = &**guest_version.version(),
            command = %guest_version.command(request.command).map_or("", |spec| &spec.name),
            "refused: {code} {message}"
        );
    }
    replies.push(request.reply_to, None, |out| {
        if let Some(trace) = &request.trace {
            trace.sign(out);
        }
        failure.write(out);
    });
}
