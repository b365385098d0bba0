//! Quorum replication: reads and writes that wait for several replicas.
//!
//! Each executor has one [`Replicator`]. It handles events and reaches the rest of the node only
//! through a [`Port`], so it needs no sockets, threads or guests.
//!
//! | Event                                   | Function                                          |
//! |-----------------------------------------|---------------------------------------------------|
//! | A command arrived                       | `on_command`, or `on_witnessed` from a peer       |
//! | The local vnode committed a write       | `on_write_committed`                              |
//! | The local vnode looked up a read's keys | `on_keys_looked_up`                               |
//! | The local store refused a write         | `on_store_refused`, `follow_refused`              |
//! | A replica answered                      | `on_answer`, then `process_answers`               |
//! | The router redirected a request         | `on_resubmitted`, `on_routed`                     |
//! | The view changed                        | `on_view_changed`                                 |
//! | Time passed                             | `on_tick`, `expire_requests`, `recheck_replicas`  |
//! | A round of a pass ended                 | `open_barriers`                                   |
//! | A pass ended                            | `hedge`                                           |
//!
//! Start with `write`, which follows a `SET` from its arrival to its reply, and then `read`.
//!
//! # Re-entrancy
//!
//! An effect may cause further events before it returns: a request to a local vnode arrives as a
//! command, and a new view reroutes requests. An event that has effects therefore takes the port
//! instead of `&mut self` and borrows the replicator from it between effects. No reference to a
//! request can outlive an effect; the request is looked up again by its id.

mod aliases;
mod barrier;
mod catch_up;
mod delegated_reply;
mod duty;
mod each;
mod failover;
mod fanout;
mod in_flight;
mod incomplete;
mod port;
mod read;
mod read_repair;
mod rejoin_window;
mod request;
mod shortfall;
mod split;
#[cfg(test)]
pub(crate) mod tests;
mod trace;
mod write;

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::request::{Consistency, ReplyTo, Request};
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::quorum::{Outcome, Quorum};
use vnode_ring::{Holder, PartitionId, View};

use self::barrier::Barriers;
pub(crate) use self::barrier::{Progress, Sender, sender_of};
use self::catch_up::Pulled;
use self::duty::Detours;
pub(crate) use self::duty::Duty;
use self::failover::HandedOn;
use self::fanout::Fanout;
use self::in_flight::{InFlight, RequestId};
pub(crate) use self::port::Port;
use self::read_repair::PendingReadRepair;
use self::rejoin_window::RejoinWindow;
pub(crate) use self::rejoin_window::is_returning;
pub(crate) use self::request::describe_replica;
use self::request::{Purpose, QuorumRequest, ReplicaAnswer};
pub(crate) use self::shortfall::{missed_quorum, refused_up_front, why_unreachable};
pub(crate) use self::split::wait_for_parts;
use crate::observe::counters::ReplicaRequests;
use crate::peer::outbound::SendOptions;

/// The usual number of replicas. Lists of up to this length need no heap allocation.
const REPLICAS: usize = 3;

/// Coordinates the quorum reads and writes of one executor.
#[derive(Default)]
pub(crate) struct Replicator {
    /// The executor's index, which is part of the address that replicas answer to.
    executor: usize,
    requests: InFlight,
    /// Replica responses that are not counted yet, in order of arrival.
    answers: Vec<ReplicaAnswer>,
    /// The read repairs that are waiting to fetch from the replicas a second time, oldest first.
    pending_repairs: VecDeque<PendingReadRepair>,
    pulled: Pulled,
    fanout: Fanout,
    rejoin_window: RejoinWindow,
    duty: Duty,
    detours: Detours,
    handed_on: HandedOn,
    barriers: Barriers,
    /// Whether this thread has just stalled, in which case the local replicas may have missed
    /// writes.
    has_stalled: bool,
    /// Whether the local store refused writes when it was last checked.
    read_only: bool,
    counters: Arc<ReplicaRequests>,
}

impl Replicator {
    /// Creates an executor's replicator. `view` is the node's view of the cluster at startup.
    pub(crate) fn new(executor: usize, view: &View) -> Replicator {
        Replicator {
            executor,
            rejoin_window: RejoinWindow::at_start(view),
            ..Replicator::default()
        }
    }

    /// Sets the metrics counters for replica responses.
    pub(crate) fn count_in(&mut self, counters: Arc<ReplicaRequests>) {
        self.counters = counters;
    }

    /// The local store refused a command's write, so the command had no effect. Forwards it to the
    /// next replica, or replies with `error` if there is none.
    pub(crate) fn on_store_refused(port: &mut impl Port, request: Box<Request>, error: &[u8]) {
        port.replicator_mut().read_only = port.is_store_read_only();
        match failover::next_node(port, &request) {
            Some(_) => Self::wait_at_barrier(port, request, Progress::Returned),
            None => port.reply(request.reply_to, error),
        }
    }

    /// Forwards a command to the next replica, to keep it ordered after an earlier write that the
    /// local store refused. If there is no next replica, the earlier write has failed, and the
    /// command runs locally.
    pub(crate) fn follow_refused(port: &mut impl Port, request: Box<Request>) {
        Self::wait_at_barrier(port, request, Progress::Returned);
    }

    /// Records the members that have come back up. For a limited time, each write to their ranges
    /// is preceded by a quorum read, unless one replica suffices for the read quorum.
    pub(crate) fn on_view_changed(&mut self, old: &View, new: &View) {
        self.rejoin_window.open_for_rejoined(old, new);
        self.fanout.on_view_changed(old, new);
    }

    /// Called when a request is rerouted, possibly through other nodes. If the request replicates a
    /// write, its target replica is no longer relied on to send the client replies.
    pub(crate) fn on_resubmitted(&mut self, reply_to: &ReplyTo) {
        if let Some((request, replica)) = self.waiting_at(reply_to)
            && let Purpose::Write(written) = &mut request.purpose
        {
            written.replies.take_back(replica);
        }
    }

    /// Called when a request was routed to the vnode `holder`. If the request is part of a quorum
    /// read or write, `holder` replaces the originally chosen replica in that quorum.
    pub(crate) fn on_routed(&mut self, reply_to: &ReplyTo, holder: Holder, view: &View) {
        if let Some((request, replica)) = self.waiting_at(reply_to) {
            request.replace_replica(replica, holder, view);
        }
    }

    /// Periodic maintenance: prunes the list of recently rejoined members, and records whether the
    /// local store is read-only.
    pub(crate) fn on_tick(&mut self, now: Instant, store_is_read_only: bool) {
        self.rejoin_window.close_expired(now);
        self.read_only = store_is_read_only;
    }

    pub(crate) fn set_stalled(&mut self, has_stalled: bool) {
        self.has_stalled = has_stalled;
    }

    /// Finishes the requests whose deadline has passed. Replicas that have not responded count as
    /// failed. Afterwards, the caller must retry its deferred commands.
    pub(crate) fn expire_requests(port: &mut impl Port, now: Instant) {
        port.replicator_mut().handed_on.forget_answered();
        port.replicator_mut().barriers.forget_answered(now);
        for request in port.replicator_mut().barriers.take_late(now) {
            port.time_out(request);
        }
        for id in port.replicator().requests.expired(now) {
            if let Some(request) = in_flight(port).get_mut(id) {
                match request.stop_waiting() {
                    _ if request.decided => {}
                    Outcome::Enough => Self::succeed(port, id),
                    _ => shortfall::fail(port, id),
                }
            }
            Self::finish(port, id);
        }
    }

    /// Continues the pending read repairs that have waited long enough.
    pub(crate) fn recheck_replicas(port: &mut impl Port, now: Instant) {
        let is_due = |pending: &mut PendingReadRepair| pending.is_due(now);
        while let Some(pending) = port.replicator_mut().pending_repairs.pop_front_if(is_due) {
            read_repair::fetch_again(port, pending, now);
        }
    }

    /// Whether a command reads from other replicas before it runs.
    pub(crate) fn reads_first(
        &self,
        view: &View,
        spec: &CommandSpec,
        range: PartitionId,
        consistency: &Consistency,
    ) -> bool {
        let n = consistency.n.into();
        let may_be_stale = || spec.writes() && self.rejoin_window.covers(view, range, n);
        consistency.looks() && (spec.looks() || may_be_stale())
    }

    /// Whether [`Replicator::process_answers`] has work to do.
    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Whether no request, answer or read repair is outstanding.
    pub(crate) fn is_idle(&self) -> bool {
        self.requests.is_empty()
            && self.answers.is_empty()
            && self.pending_repairs.is_empty()
            && !self.has_commands_at_barriers()
    }

    /// Whether any command is waiting for its sender's earlier commands to finish. If so,
    /// [`Replicator::open_barriers`] must be called again to release it.
    pub(crate) fn has_commands_at_barriers(&self) -> bool {
        self.barriers.has_waiting()
    }

    /// The reply address for one replica of a quorum request.
    fn address(&self, id: RequestId, replica: usize) -> ReplyTo {
        ReplyTo::Flight {
            executor: u16::try_from(self.executor).unwrap_or(u16::MAX),
            flight: id,
            holder: u8::try_from(replica).unwrap_or(u8::MAX),
        }
    }

    /// Finds the quorum request and the replica position that a reply address refers to, if the
    /// request is still in flight here. The inverse of [`Replicator::address`].
    fn waiting_at(&mut self, address: &ReplyTo) -> Option<(&mut QuorumRequest, usize)> {
        match address {
            ReplyTo::Flight {
                executor,
                flight,
                holder,
            } if usize::from(*executor) == self.executor => {
                Some((self.requests.get_mut(*flight)?, usize::from(*holder)))
            }
            _ => None,
        }
    }
}

fn in_flight(port: &mut impl Port) -> &mut InFlight {
    &mut port.replicator_mut().requests
}

/// Starts a request whose answers do not count towards any quorum.
fn start_uncounted(port: &mut impl Port, deadline: Instant, purpose: Purpose) -> RequestId {
    let quorum = Quorum {
        n: 1,
        need: 1,
        primaries: 0,
        durable: 0,
        nodes: 0,
        spread: false,
    };
    let view = Arc::clone(port.view());
    in_flight(port).insert(QuorumRequest::new(view, &[], quorum, deadline, purpose))
}

/// Registers a request that waits for a single response. Returns the reply address for that
/// response.
fn wait_for_one(port: &mut impl Port, deadline: Instant, purpose: Purpose) -> ReplyTo {
    let id = start_uncounted(port, deadline, purpose);
    port.replicator().address(id, 0)
}
