//! The steps of a write, in order.
//!
//! 1. [`Replicator::on_command`] admits the command and queues it for the local vnode.
//! 2. The vnode runs it and commits. [`Replicator::on_write_committed`] gets the rows and the
//!    reply.
//! 3. `send_to_replicas` sends the rows to the other replicas, which merge them.
//! 4. [`Replicator::on_answer`] queues each answer, and [`Replicator::process_answers`] counts it.
//! 5. `decide` waits until the outcome is certain, and `succeed` releases the reply.
//! 6. `finish` ends the request when all replicas have answered.
//!
//! Reads use the same steps except step 2. So do commands that run on every replica.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::done;
use vnode::request::{ReplyTo, Request, Work, Written};
use vnode::trace::with_steps;
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_ring::quorum::{Answer, Outcome};
use vnode_ring::{Holder, PartitionId};
use vnode_store::Verdict;

use super::barrier::Progress;
use super::in_flight::RequestId;
use super::request::{Purpose, QuorumRequest, ReplicaAnswer};
use super::{
    Port, REPLICAS, Replicator, aliases, catch_up, delegated_reply, duty, each, failover, fanout,
    in_flight, incomplete, read, read_repair, shortfall, split, trace,
};

impl Replicator {
    /// Handles a request addressed to a local vnode. If it is a client's command, this node
    /// coordinates it.
    pub(crate) fn on_command(port: &mut impl Port, request: Box<Request>) {
        Self::on_witnessed(port, request, None);
    }

    /// Like [`Self::on_command`], with `witness`: the forwarding node's digest of the command's
    /// key. The digest is given only if that node's replica and the local replica together form a
    /// read quorum.
    pub(crate) fn on_witnessed(
        port: &mut impl Port,
        mut request: Box<Request>,
        witness: Option<u64>,
    ) {
        match request.work {
            Work::Command => {}
            Work::Once | Work::Claim => {
                let why = "an idempotency token needs a strong service, but this service's \
                           conversion was cancelled; convert it again, or omit the token";
                return port.queue_failure(request.reply_to, &Failure::Usage(why.into()));
            }
            Work::Watch => {
                let why = "WATCH needs a strong service, but this service has reverted to causal";
                return port.queue_failure(request.reply_to, &Failure::Usage(why.into()));
            }
            Work::Tasks | Work::Backup
                if port.replicator().read_only
                    && let Some(holder) = failover::next_node(port, &request) =>
            {
                return failover::forward(port, request, &holder);
            }
            _ => {
                if let Some(request) = aliases::redirect(port, request) {
                    port.run_locally(request);
                }
                return;
            }
        }
        port.count_command(&mut request.reply_to);
        if port.replicator().is_behind_barrier(&request) {
            return Self::wait_at_barrier(port, request, Progress::Arrived);
        }
        let Some(request) = duty::divert(port, request) else {
            return;
        };
        match port.replicator().read_only && failover::next_node(port, &request).is_some() {
            true => Self::wait_at_barrier(port, request, Progress::Arrived),
            false => admit(port, request, witness),
        }
    }

    /// Replicates what a local vnode has committed, and delays the client replies until the write
    /// quorum is met.
    pub(crate) fn on_write_committed(port: &mut impl Port, mut written: Written) {
        let (commit, on_disk) = (written.commit, written.consistency.dw > 0);
        // Check whether the other replicas share this vnode's rows only after the commit. Otherwise
        // a replica that has just started to store its own rows could miss this write.
        if written.trace.is_none()
            && Self::is_sole_copy(port, &written)
            && port.durability(commit, on_disk) == Verdict::Now
        {
            return written.replies.each(|to, reply, _| port.reply(to, reply));
        }
        let merge = take_rows(&mut written);
        if !port.fits_ring(&merge) && port.replicas_after_resize(&merge).is_empty() {
            // Fail the commands: the write is stored locally, but the ring has been resized and the
            // write's other replicas are unknown.
            let node = port.view().me().to_string();
            let failure = Failure::PeerGone { node };
            let replies = written.replies;
            return replies.each(|to, _, _| port.queue_failure(to, &failure));
        }
        let version = written.trace.as_ref().and_then(|one| one.version.clone());
        let (id, local) = Self::send_to_replicas(port, &merge, Purpose::Write(written));
        if let Some(to) = local {
            // The local replica counts towards the quorum once its commit is durable.
            let answer = done(version.as_deref());
            match port.durability(commit, on_disk) {
                Verdict::Now => port.reply(to, &answer),
                Verdict::Wait | Verdict::Failed => {
                    port.reply_when_durable(commit, on_disk, to, &answer);
                }
            }
        }
        Self::decide(port, id);
    }

    /// Whether the vnode that has run a write meets its quorum alone.
    #[inline]
    pub(crate) fn is_sole_copy(port: &impl Port, written: &Written) -> bool {
        let vnode = (written.service, written.partition, written.range);
        aliases::is_sole(port, vnode, &written.consistency)
    }

    /// Starts a quorum request and sends a copy of `request` to every other replica of its range.
    ///
    /// Returns the quorum request's id. If the vnode that `request` names is one of the replicas,
    /// also returns the address to which that vnode must send its response.
    pub(super) fn send_to_replicas(
        port: &mut impl Port,
        request: &Request,
        purpose: Purpose,
    ) -> (RequestId, Option<ReplyTo>) {
        let fits_ring = port.fits_ring(request);
        // The target replicas, each with the partition id to put in its request. If the ring has
        // been resized since the request was created, the ids refer to the old ring.
        let targets: SmallVec<(Holder, PartitionId), REPLICAS> = if fits_ring {
            let n = request.consistency.n.into();
            let holders = port.view().holders(request.range, n).iter();
            holders.map(|holder| (*holder, holder.partition)).collect()
        } else {
            port.replicas_after_resize(request).into()
        };
        let holders: SmallVec<Holder, REPLICAS> =
            targets.iter().map(|(holder, _)| *holder).collect();
        let local = targets.iter().position(|(holder, partition)| {
            port.view().is_here(holder) && *partition == request.partition
        });

        let quorum = match &purpose {
            Purpose::Read(_) => request.consistency.of_read(),
            _ => request.consistency.of_write(),
        };
        let deadline = request.arrived + request.consistency.within();
        let traced = purpose.is_traced();
        let view = Arc::clone(port.view());
        let mut pending = QuorumRequest::new(view, &holders, quorum, deadline, purpose);
        let mut skipped: SmallVec<usize, REPLICAS> = local.into_iter().collect();
        for (replica, holder) in holders.iter().enumerate() {
            if fits_ring
                && Some(replica) != local
                && port.view().is_here(holder)
                && let Some(keeper) =
                    aliases::keeper(port, request, (holder.partition, holder.role))
                && let Some(keeper) = holders.iter().position(|one| one.partition == keeper)
            {
                pending.answer_like(replica, keeper);
                skipped.push(replica);
            }
        }
        let mut options = match local {
            Some(local) if fits_ring => delegated_reply::plan(port, &mut pending, local, &holders),
            _ => SmallVec::new(),
        };
        let reserve = match local {
            Some(_) if fits_ring => fanout::reserve(port, (request, &pending), &holders, &skipped),
            _ => SmallVec::new(),
        };
        let id = in_flight(port).insert(pending);
        if !reserve.is_empty() {
            fanout::hold_in_reserve(port, id, &reserve);
            skipped.extend(reserve);
        }

        for (replica, (holder, partition)) in targets.iter().enumerate() {
            if skipped.contains(&replica) {
                continue;
            }
            let copy = Box::new(Request {
                partition: *partition,
                role: holder.role,
                reply_to: port.replicator().address(id, replica),
                trace: traced.then(Box::default),
                ..request.copy()
            });
            if fits_ring {
                let options = options.get_mut(replica).map(std::mem::take);
                port.send(holder, copy, &options.unwrap_or_default());
            } else {
                port.send_after_resize(copy);
            }
        }
        (id, local.map(|local| port.replicator().address(id, local)))
    }

    /// Queues a replica's response that arrived at a [`ReplyTo::Flight`] address. This method has
    /// no other effects, so it can be called while other replies are being delivered.
    pub(crate) fn on_answer(&mut self, id: RequestId, replica: u8, answer: &[u8]) {
        self.answers.push(ReplicaAnswer::new(id, replica, answer));
    }

    /// Counts each queued answer towards its quorum, including answers that are queued during this
    /// call.
    pub(crate) fn process_answers(port: &mut impl Port) {
        while port.replicator().has_answers() {
            let mut answers = std::mem::take(&mut port.replicator_mut().answers);
            for answer in answers.drain(..) {
                Self::count_answer(port, answer);
            }
            if !port.replicator().has_answers() {
                // Reuse the allocation.
                port.replicator_mut().answers = answers;
            }
        }
    }

    fn count_answer(port: &mut impl Port, answer: ReplicaAnswer) {
        let (id, replica) = (answer.request, usize::from(answer.replica));
        let Some(request) = in_flight(port).get_mut(id) else {
            return;
        };
        if answer.bytes.as_slice() == aliases::SAME_AS_KEEPER
            && let Some(keeper) = request.first_on_node_of(replica)
        {
            request.answer_like(replica, keeper);
            return Self::decide(port, id);
        }
        let (mut vote, mut status) = answer.classify();
        let is_error = answer.bytes.starts_with(b"-");
        if vote == Answer::Failed && is_error {
            request
                .first_error
                .get_or_insert_with(|| answer.bytes.clone());
        }
        if vote == Answer::Absent {
            request.mark_incomplete(replica);
        }
        let is_fallback = request.is_fallback(replica);
        match &mut request.purpose {
            Purpose::Write(_) => {}
            Purpose::Read(read) => {
                if let Some(slot) = read.answers.get_mut(replica) {
                    *slot = answer.bytes;
                }
                if is_fallback && vote != Answer::Failed && read.lacks_a_key(replica) {
                    vote = Answer::Absent;
                }
            }
            Purpose::Each(each) => {
                // The answer is the guest's reply, so anything but an error is a success.
                if !is_error {
                    (vote, status) = (Answer::Durable, "ok".into());
                }
                if let Some(slot) = each.replies.get_mut(replica) {
                    *slot = answer.bytes.into_vec();
                }
            }
            Purpose::Merge(_) => return catch_up::on_merged(port, id, &answer.bytes),
            Purpose::Pull(..) => return catch_up::on_page(port, id, &answer.bytes),
            Purpose::Trace(_) => return trace::on_reply(port, id, &answer.bytes, answer.version),
            Purpose::Repair(_) => return read_repair::send_repairs(port, id, &answer.bytes),
            Purpose::Parts { .. } => return split::on_part_answered(port, id, &answer.bytes),
        }
        request.record(replica, vote, status, answer.version);
        Self::decide(port, id);
    }

    /// Replies to a quorum request as soon as its outcome is certain, and finishes the request once
    /// all replicas have responded.
    pub(super) fn decide(port: &mut impl Port, id: RequestId) {
        let Some(request) = port.replicator().requests.get(id) else {
            return;
        };
        let all_answered = request.all_answered();
        if !request.decided {
            match request.collector.outcome() {
                Outcome::Waiting if all_answered && request.has_reserve() => {
                    return fanout::query_reserve(port, id);
                }
                Outcome::Waiting => {}
                // A traced request waits for all replicas, since the trace reports on each of them.
                Outcome::Enough if request.purpose.is_traced() && !all_answered => {}
                Outcome::Enough => Self::succeed(port, id),
                Outcome::Impossible => shortfall::fail(port, id),
            }
        }
        if all_answered {
            Self::finish(port, id);
        }
    }

    /// The quorum is met: releases the replies of a write, or runs the commands of a read.
    pub(super) fn succeed(port: &mut impl Port, id: RequestId) {
        let Some(request) = in_flight(port).get_mut(id) else {
            return;
        };
        request.decided = true;
        match &mut request.purpose {
            Purpose::Write(written) => {
                let replies = std::mem::take(&mut written.replies);
                let collector = request.collector.clone();
                let steps = written.trace.take().map(|trace| {
                    let mut steps = trace.steps;
                    steps.extend(request.steps());
                    steps
                });
                replies.each(|to, reply, delegate| match (delegate, &steps) {
                    (None, None) => port.reply(to, reply),
                    (None, Some(steps)) => port.reply(to, &with_steps(reply, steps)),
                    (Some(replica), _) => {
                        delegated_reply::complete(port, to, reply, collector.answer_of(replica));
                    }
                });
            }
            Purpose::Read(_) => {
                let Replicator {
                    fanout, requests, ..
                } = port.replicator_mut();
                if let Some(request) = requests.get(id) {
                    fanout.note_laggards(request);
                }
                read::run_commands(port, id);
            }
            Purpose::Each(each) => {
                let (to, mut reply) = each.take_reply();
                if each.traced {
                    reply = with_steps(&reply, &request.steps());
                }
                port.reply(to, &reply);
            }
            Purpose::Merge(_)
            | Purpose::Pull(..)
            | Purpose::Trace(_)
            | Purpose::Repair(_)
            | Purpose::Parts { .. } => {}
        }
    }

    /// Removes a finished request. For a read, this starts read repair of differing replicas.
    pub(super) fn finish(port: &mut impl Port, id: RequestId) {
        let request = in_flight(port).remove(id);
        if let Some(request) = &request {
            request.count_replicas(&port.replicator().counters);
        }
        if let Some((read, holders)) = request.and_then(QuorumRequest::into_read) {
            read_repair::after_read(port, read, &holders);
        }
    }
}

/// Coordinates a command on this node, unless the local replica may lack rows.
#[inline]
pub(super) fn admit(port: &mut impl Port, request: Box<Request>, witness: Option<u64>) {
    let Some(request) = aliases::redirect(port, request) else {
        return;
    };
    let is_incomplete = incomplete::is_incomplete(port, &request);
    if is_incomplete && let Some(holder) = incomplete::next_primary(port, &request) {
        return failover::hand_on(port, request, &holder);
    }
    if port.replicator().handed_on.blocks(&request) {
        return port.hold(request);
    }
    coordinate(port, request, witness, is_incomplete);
}

/// Queues a command that this replica coordinates. If the command needs a quorum read, that read
/// runs first.
#[inline]
pub(super) fn coordinate(
    port: &mut impl Port,
    mut request: Box<Request>,
    witness: Option<u64>,
    is_incomplete: bool,
) {
    if request.trace.is_some() {
        trace::intercept_reply(port, &mut request);
    } else if request.consistency.looks() {
        let vnode = (request.service, request.partition, request.range);
        if aliases::is_sole(port, vnode, &request.consistency) {
            (request.consistency.r, request.consistency.pr) = (1, 0);
        }
    }
    let consistency = request.consistency;
    let is_strict = consistency.pw > 0 || consistency.node_confirms > 0;
    let is_strict = is_strict && port.fits_ring(&request);
    let spec = port.command_spec(&request);
    if is_strict
        && spec.is_some_and(CommandSpec::writes)
        && let Some(failure) = shortfall::unreachable_quorum(port.view(), &request)
    {
        return port.reply(request.reply_to, &shortfall::encode(&failure));
    }
    let reads_first = spec.is_some_and(|spec| {
        let replicator = port.replicator();
        replicator.reads_first(port.view(), spec, request.range, &consistency)
            || is_incomplete && spec.looks()
    });
    match spec.map(|spec| spec.kind) {
        Some(CommandKind::Each) if consistency.n > 1 => return each::run(port, request),
        Some(CommandKind::Read | CommandKind::Write)
            if reads_first && !is_witnessed(port, &request, witness) =>
        {
            request.work = Work::Look;
        }
        _ => {}
    }
    port.run_locally(request);
}

/// Whether the command can skip its quorum read because the forwarding node's digest matches the
/// local digest.
fn is_witnessed(port: &mut impl Port, request: &Request, witness: Option<u64>) -> bool {
    witness.is_some()
        && request.trace.is_none()
        && !fanout::needs_fetch(port, request)
        && port.local_digest(request) == witness
}

/// Moves the rows of a write into a request that makes a replica merge them.
fn take_rows(written: &mut Written) -> Request {
    let rows = CommandArgs::one(Bytes::from(std::mem::take(&mut written.rows)));
    let (range, consistency) = (written.range, written.consistency);
    Request {
        service: written.service,
        partition: written.partition,
        ..Request::internal(Work::Merge, rows, range, consistency, written.arrived)
    }
}
