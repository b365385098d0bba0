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
//! - [`tasks`] dispatches timers and messages, and [`origin`] marks the commands that they run.
//! - [`backup`] reads rows for a backup, and stores those of a restore.
//! - [`transaction`] runs several commands in one commit.
//! - `lifecycle` starts, restarts, upgrades and stops the guest.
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
mod lifecycle;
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
use self::strong::{ReplyDeadline, Strong};
use self::transaction::Transaction;
use crate::request::Given;

pub use self::call::Call;
pub use self::figures::Figures;
pub use vnode_wasm::random::seed;

/// Time limit for the `terminate` hook of a guest that is being replaced or is idle.
const TERMINATE_WITHIN: Duration = Duration::from_millis(20);
/// After a failed start, commands are refused for this long before the next attempt.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The run state of a vnode's guest.
enum Guest {
    /// The instance is running.
    Running(Box<Instance>),
    /// The instance is stopped. It is never started on an executor thread, because a start may be
    /// slow.
    Ended(Box<VnodeState>),
    /// The start failed. The first command after [`RESTART_PAUSE`] retries it.
    Down {
        state: Option<Box<VnodeState>>,
        why: String,
        since: Instant,
    },
}

impl Guest {
    /// The guest's state, or `None` if the vnode is shutting down.
    fn state(&mut self) -> Option<&mut VnodeState> {
        match self {
            Guest::Running(instance) => Some(instance.state()),
            Guest::Ended(state) => Some(state),
            Guest::Down { state, .. } => state.as_deref_mut(),
        }
    }
}

/// One partition of a service.
pub struct Vnode {
    service: Arc<Service>,
    guest_version: Arc<GuestVersion>,
    partition: PartitionId,
    guest: Guest,
    /// Another guest version that dry-runs commands; its effects are discarded.
    shadow: Option<Box<Shadow>>,
    /// The guard of the rollout that deployed this guest version. It is cleared when the rollout
    /// finishes.
    guard: Option<Arc<Guard>>,
    /// The new version's instance during a guarded rollout. While this is set, `guest` is an
    /// instance of the old version.
    candidate: Option<Box<Candidate>>,
    /// Set while the vnode takes part in the protocol of a strong service.
    strong: Option<Box<Strong>>,
    /// Whether the replica has been switched to strong mode. This can remain true after `strong` is
    /// cleared.
    has_log: bool,
    /// The guest has run since the last idle check.
    used: bool,
    /// The guest was stopped cleanly or never started, so the next start does not count as a
    /// restart.
    resting: bool,
    /// The vnode refuses commands until it is assigned another guest version.
    withheld: bool,
    traps: u64,
    restarts: u64,
    overruns: u64,
    sampler: CallSampler,
    cold: Cold,
    order: Order,
}

/// The commands that a run left unfinished.
pub enum Ran {
    /// No command was left unfinished. More commands may still be queued in the mailbox.
    All,
    /// These commands were not applied. Each must run alone on the blocking pool.
    Left(Vec<Box<Request>>),
    /// The guest ran out of time on these commands. The vnode should be offloaded to the blocking
    /// pool for a while.
    Overran(Vec<Box<Request>>),
}

impl Vnode {
    /// Creates a vnode from `state`, which must belong to `guest_version`, and starts its guest. If
    /// the start fails, commands are refused with the reason.
    pub fn start(
        service: Arc<Service>,
        guest_version: Arc<GuestVersion>,
        state: VnodeState,
    ) -> Vnode {
        let mut vnode = Vnode::resting(service, guest_version, state);
        vnode.try_start();
        vnode
    }

    /// Creates a vnode whose guest is started by the first command.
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

    /// Stops the guest. The next command starts it again.
    pub fn rest(&mut self) {
        self.end_shadow();
        self.stop_instance();
        self.resting = true;
    }

    /// The service that the vnode belongs to.
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// The guest version that the vnode runs.
    pub fn guest_version(&self) -> &Arc<GuestVersion> {
        &self.guest_version
    }

    /// Runs as many commands from the front of the mailbox as fit into one guest call.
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

    /// Runs a guest call that contains only this vnode's commands.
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
                        return self.retry_one_by_one(call, &error);
                    }
                    let requests = call.staged.make_contiguous();
                    self.dry_run_batch(requests, &answers, took, budget);
                }
                self.settle(call, &answers, mailbox, replies, stats, budget)
            }
            Err(error) => {
                call.next_part();
                self.abort_call(call, &error, budget)
            }
        }
    }

    /// Moves as many commands as fit from the front of the mailbox into `call`. Returns `None` if
    /// any were moved; the caller must then run the guest call. Requests that cannot join a guest
    /// call run immediately.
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
        self.serve_replicas_inline(mailbox, replies);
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
            // Fails only the commands at the front, because later requests in the mailbox may not
            // need the guest.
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

    /// Whether the guest is not running and a start attempt is due.
    fn needs_start(&self) -> bool {
        match &self.guest {
            Guest::Running(_) => false,
            Guest::Ended(_) => true,
            Guest::Down { since, .. } => !self.withheld && since.elapsed() >= RESTART_PAUSE,
        }
    }

    /// Runs one command through the typed interface. If `budget` is less than the command's full
    /// time budget, and the guest times out or needs a disk read, returns the request so that it
    /// can be retried.
    pub fn run_one(
        &mut self,
        mut request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
        if !request.alone && self.has_read_quorum(&request) {
            // The quorum read covered only the command's keys, because the command was expected to
            // use the batch interface. The read is repeated for all rows of the tag.
            (request.work, request.alone) = (Work::Look, true);
        }
        if !request.work.runs() {
            self.serve_replicas(&mut VecDeque::from([request]), replies);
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

    /// Records the guest version in a traced request.
    fn note_version(&self, request: &mut Request) {
        if let Some(trace) = &mut request.trace {
            trace.version = Some(Arc::clone(self.guest_version.version()));
        }
    }

    /// Builds the replication request that sends the last commit to the range's other replicas.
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

    /// Runs one page of a coverage command, with `budget` as the time limit.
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
                let ack = match self.strong {
                    Some(_) => Some(self.confirm(replies)),
                    None => commit.and_then(|commit| self.replicate_page(command, commit, replies)),
                };
                Ok((page, commit, ack))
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

    /// Returns a receiver that is notified once all members of a strong range's in-sync set have
    /// the data that this vnode has just written or read.
    pub fn confirm(&mut self, replies: &mut Replies) -> oneshot::Receiver<Vec<u8>> {
        let reply_deadline = ReplyDeadline::within(self.service.request_timeout(), replies);
        let (ack, ack_rx) = oneshot::channel();
        replies.answer(ReplyTo::Task(ack), None, false, b"+OK\r\n");
        self.hold(reply_deadline, replies);
        ack_rx
    }

    /// Replicates the writes of a coverage page. Returns a receiver for the replicas'
    /// acknowledgement.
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
        let (ack, ack_rx) = oneshot::channel();
        written.replies.add(ReplyTo::Task(ack), b"+OK\r\n");
        replies.written.push(written);
        Some(ack_rx)
    }

    /// The guest's state, unless the vnode is shutting down.
    fn state(&mut self) -> Option<&mut VnodeState> {
        self.guest.state()
    }

    /// The vnode's rows, unless it is shutting down.
    fn replica(&mut self) -> Option<&mut Replica> {
        self.state().map(VnodeState::replica_mut)
    }

    /// The error for a command that only other guest versions have.
    fn missing_command(&self) -> Failure {
        let version = &self.guest_version.guest.descriptor().version;
        let partition = self.partition;
        Failure::NotActive(format!(
            "vnode {partition} runs version {version}, which does not have the command"
        ))
    }
}

/// Converts a request to a command of the typed interface.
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

/// Refuses a command whose timeout expired while it was queued, without running it.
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
    // The metrics count this timeout as `busy`, because the guest did not cause it.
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

/// Replies with an error. If only the local store failed, hands the command back to be retried on
/// another replica.
fn fail(
    guest_version: &GuestVersion,
    replies: &mut Replies,
    request: Box<Request>,
    failure: &Failure,
) {
    // A traced command is not retried on another replica, because its trace must show this
    // replica's failure.
    if matches!(failure, Failure::Store { .. }) && request.replicates() && request.trace.is_none() {
        return replies.unstored.push((request, failure.clone()));
    }
    if let Failure::Refused { code, message } = failure {
        // Logs a command that the guest refused. That is not a fault of the node, but the guest's
        // author may want to see it.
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
