//! Executor-level routing for strong services. Routes commands to their range's primary, and relays
//! messages between a primary and its followers.
//!
//! A command whose primary cannot be reached has not run, so it waits here until the range has a
//! new primary.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::replica::is_done;
use vnode::request::{ReplyTo, Request, Work};
use vnode::strong::{Event, Exchange};
use vnode_ring::service::Mode;
use vnode_ring::strong::{self, Answer, MemberId};
use vnode_ring::{PartitionId, View};

use crate::replication::quorum::SendOptions;
use crate::scheduler::executor::Executor;

/// Timeout for a follower's response. The primary treats the follower as too slow much earlier, but
/// may still need its response.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// One executor's queues of strong commands and replication responses.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Commands without a primary, by service and range.
    commands: BTreeMap<(u16, PartitionId), VecDeque<Box<Request>>>,
    /// Whether some waiting commands can be routed by the current view.
    is_due: bool,
    /// Responses from followers or the disk that have not been queued for their local vnodes yet.
    answers: Vec<Box<Request>>,
}

impl Waiting {
    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Queues the answer of a follower or the local disk. Any error counts as a failed request.
    pub(crate) fn on_answer(&mut self, exchange: &Exchange, answer: &[u8]) {
        let answer = is_done(answer)
            .and_then(strong::decode)
            .unwrap_or(Answer::Failed);
        let event = Event::Answered(exchange.member, (exchange.term, exchange.seq), answer);
        self.answers.push(super::notification(
            exchange.service,
            exchange.range,
            &event,
        ));
    }
}

/// A member's index in the view's list of nodes; `None` if the member is down.
fn position_of(view: &View, id: MemberId) -> Option<usize> {
    let mut members = view.map().members().iter();
    members.position(|(name, member)| member.card.number == id && view.is_up(name))
}

impl Executor {
    /// Whether a request must run on a primary, that is, whether it is a command of a non-causal
    /// service.
    #[inline]
    pub(crate) fn needs_primary(&self, request: &Request) -> bool {
        let service = self.runtime.service_at(request.service.into());
        service.is_some_and(|service| service.mode() != Mode::Causal) && request.work.runs()
    }

    /// The index in the view's node list of the command's primary; `None` if the primary is down.
    fn primary_of(&self, request: &Request) -> Option<usize> {
        let service = self.runtime.service_at(request.service.into())?;
        let group = self
            .view
            .map()
            .groups()
            .get(service.name())?
            .of(request.range)?;
        position_of(&self.view, group.primary()?)
    }

    fn is_me(&self, node: usize) -> bool {
        self.view.my_position().map(usize::from) == Some(node)
    }

    /// Runs a strong command if this node is its primary, and forwards it otherwise. A command that
    /// came from another node is returned to that node instead of being forwarded, because this
    /// node may be about to stop.
    pub(crate) fn send_to_primary(&mut self, mut request: Box<Request>) {
        if request.work == Work::Each {
            // This request was meant to run once on each replica, and was sent before the service
            // became strong. Refuse it, since all its copies would now run on the same primary.
            let failure = Failure::Unconfirmed {
                partition: request.range,
            };
            return self.replies.fail(request.reply_to, &failure);
        }
        let primary = self.primary_of(&request);
        if !primary.is_some_and(|node| self.is_me(node)) {
            match self.answer_stale(request) {
                Some(own) => request = own,
                None => return,
            }
        }
        request.partition = request.range;
        request.role = vnode_ring::Role::Primary;
        request.alone |= request.trace.is_some();
        let is_behind_others = self
            .strong
            .commands
            .contains_key(&(request.service, request.range));
        match primary.filter(|_| !is_behind_others) {
            Some(node) if self.is_me(node) => self.stage(request),
            Some(node) if !self.outbound.is_broken(node) => {
                let epoch = self.view.map().epoch();
                match self
                    .outbound
                    .send(node, request, epoch, &SendOptions::default())
                {
                    Ok(waiting) => self.peer_backlog = self.peer_backlog.max(waiting),
                    Err(unsent) => self.replies.fail(unsent.0.reply_to, &unsent.1),
                }
            }
            _ => self.await_primary(request),
        }
    }

    /// Reroutes a command that the local vnode has rejected. The vnode may have acted on a cluster
    /// map that is not published yet.
    pub(crate) fn redirect(&mut self, request: Box<Request>) {
        self.adopt_newest();
        match self
            .primary_of(&request)
            .is_some_and(|node| self.is_me(node))
        {
            true => self.await_primary(request),
            false => self.resubmit(request),
        }
    }

    /// Requeues a command that another node has returned because it is not the range's primary at
    /// `epoch`.
    pub(crate) fn take_back(&mut self, request: Box<Request>, epoch: u64) {
        self.strong.is_due |= epoch <= self.view.map().epoch();
        self.await_primary(request);
    }

    pub(crate) fn await_primary(&mut self, request: Box<Request>) {
        let max = self.runtime.limits.mailbox_commands_max;
        let queue = self
            .strong
            .commands
            .entry((request.service, request.range))
            .or_default();
        if queue.len() < max {
            // Keep the queue sorted by id. That restores each connection's command order, since
            // commands may be returned in any order.
            let at = queue.partition_point(|earlier| earlier.id <= request.id);
            return queue.insert(at, request);
        }
        self.runtime.observations.refusals.count_full_mailbox();
        let failure = Failure::Busy {
            partition: request.range,
            queued: max,
        };
        self.replies.fail(request.reply_to, &failure);
    }

    /// Routes the waiting commands again. A range's commands keep waiting while earlier commands
    /// are still pending at its former primary, which may return them.
    pub(crate) fn retry_primaries(&mut self) {
        self.strong.is_due = false;
        if !self.strong.has_commands() {
            return;
        }
        let mut unsettled = BTreeSet::new();
        self.outbound.for_each_pending(|node, request| {
            if self.needs_primary(request) && self.primary_of(request) != Some(node) {
                unsettled.insert((request.service, request.range));
            }
        });
        let now = Instant::now();
        for (range, commands) in std::mem::take(&mut self.strong.commands) {
            for request in commands {
                match unsettled.contains(&range) && !request.is_late(now) {
                    true => self.await_primary(request),
                    false => self.resubmit(request),
                }
            }
        }
    }

    /// Routes a command with its remaining timeout, or fails it if none is left.
    fn resubmit(&mut self, mut request: Box<Request>) {
        if !request.deduct_wait(Instant::now()) {
            let partition = request.range;
            return self
                .replies
                .fail(request.reply_to, &Failure::NoPrimary { partition });
        }
        self.submit(request);
    }

    /// Sends a replication message from a local primary to a follower.
    pub(crate) fn send_to_follower(&mut self, exchange: Exchange, message: Vec<u8>) {
        let node = position_of(&self.view, exchange.member);
        let Some(node) = node.filter(|_| !self.runtime.replica_state.is_quarantined()) else {
            return self.strong.on_answer(&exchange, b"");
        };
        let mut request = super::request(
            exchange.service,
            exchange.range,
            (Work::Replicate, message),
            ANSWER_WITHIN,
        );
        request.reply_to = ReplyTo::Primary(Box::new(exchange));
        // Send an epoch that is at least the primary's term, so that the follower waits until it
        // knows that term. This executor's view may still be older.
        let epoch = self.view.map().epoch().max(exchange.term);
        if self
            .outbound
            .send(node, request, epoch, &SendOptions::default())
            .is_err()
        {
            self.strong.on_answer(&exchange, b"");
        }
    }

    /// Queues the followers' responses for their vnodes, and reroutes the commands that other nodes
    /// have returned.
    pub(crate) fn stage_answers(&mut self) {
        if self.strong.is_due {
            self.retry_primaries();
        }
        for answer in std::mem::take(&mut self.strong.answers) {
            self.stage(answer);
        }
    }
}
