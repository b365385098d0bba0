//! Keeps a sender's commands in order when they are forwarded to the next replica because the local
//! store refuses writes.
//!
//! A forwarded command could overtake an earlier one that is still in the local vnode, is not
//! replicated yet, or is being forwarded by another executor. To prevent that, the command and the
//! sender's later commands wait at a *barrier* on the sender's executor. The barrier opens once
//! each of the sender's unanswered commands is either waiting there or already forwarded.
//!
//! A barrier never waits for a forwarded command. Otherwise, three nodes with full stores that
//! forward to each other would deadlock.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::request::{ReplyTo, Request};

use super::{Port, Replicator, duty, failover, incomplete, write};

/// A client connection or an incoming peer link, by its id on its executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sender {
    Connection(u64),
    Link(u64),
}

/// Returns the executor and the connection or link that a command came from. Returns `None` for a
/// command from an internal task. Such a task needs no ordering, because it awaits each reply
/// before it sends a dependent command.
fn sender_of(request: &Request) -> Option<(usize, Sender)> {
    match *request.reply_to.sender() {
        ReplyTo::Connection {
            executor,
            connection,
            ..
        } => Some((executor.into(), Sender::Connection(connection))),
        ReplyTo::Peer { executor, link, .. } => Some((executor.into(), Sender::Link(link))),
        _ => None,
    }
}

/// The processing stage of a command at the time when it began to wait at an ordering barrier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The command has just arrived, and has not been passed to the local vnode yet.
    Arrived,
    /// The local vnode has handed the command back, because it must run on another replica.
    Returned,
}

#[derive(Default)]
struct Barrier {
    waiting: Vec<(Box<Request>, Progress)>,
    /// A reference count of the unanswered commands that were forwarded from this barrier. Each of
    /// them holds a clone of this `Arc`.
    forwarded: Arc<()>,
}

impl Barrier {
    /// The number of unanswered commands that are held at this ordering barrier, or that were held
    /// and then forwarded.
    fn accounts_for(&self) -> usize {
        self.waiting.len() + Arc::strong_count(&self.forwarded) - 1
    }
}

/// One executor's ordering barriers, by sender (a client connection or a peer link). A barrier
/// holds a sender's commands back until its earlier commands have been answered or forwarded.
#[derive(Default)]
pub(super) struct Barriers(BTreeMap<Sender, Barrier>);

impl Barriers {
    /// Whether any command is waiting for its sender's earlier commands before it can be forwarded.
    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.0.is_empty() && self.0.values().any(|one| !one.waiting.is_empty())
    }

    /// Removes and returns the waiting commands that have timed out. Also drops the barriers that
    /// are no longer needed.
    pub(super) fn take_late(&mut self, now: Instant) -> Vec<Box<Request>> {
        let mut late = Vec::new();
        self.0.retain(|_, barrier| {
            let expired = (barrier.waiting).extract_if(.., |(request, _)| request.is_late(now));
            late.extend(expired.map(|(request, _)| request));
            barrier.accounts_for() > 0
        });
        late
    }
}

impl Replicator {
    /// Whether earlier commands from the same sender are waiting at that sender's ordering barrier.
    #[inline]
    pub(super) fn is_behind_barrier(&self, request: &Request) -> bool {
        !self.barriers.0.is_empty()
            && sender_of(request)
                .filter(|(executor, _)| *executor == self.executor)
                .and_then(|(_, sender)| self.barriers.0.get(&sender))
                .is_some_and(|barrier| !barrier.waiting.is_empty())
    }

    /// Holds a command back until it cannot overtake earlier commands from the same connection or
    /// link. The command waits on the executor of that connection or link, which may not be this
    /// executor.
    pub(crate) fn wait_at_barrier(port: &mut impl Port, request: Box<Request>, progress: Progress) {
        match sender_of(&request) {
            None => proceed(port, (request, progress), &Arc::default()),
            Some((executor, sender)) if executor == port.replicator().executor => {
                let barrier = port.replicator_mut().barriers.0.entry(sender).or_default();
                barrier.waiting.push((request, progress));
            }
            Some((executor, _)) => port.send_to_barrier(executor, request, progress),
        }
    }

    /// Resumes the commands that were held back to keep their order during a failover. A sender's
    /// commands resume once that sender has no other command in progress on this node.
    pub(crate) fn open_barriers(port: &mut impl Port) {
        if !port.replicator().barriers.has_waiting() {
            return;
        }
        let barriers = port.replicator().barriers.0.iter();
        let open = barriers.filter(|(sender, barrier)| {
            !barrier.waiting.is_empty() && port.unanswered(**sender) <= barrier.accounts_for()
        });
        for sender in Vec::from_iter(open.map(|(sender, _)| *sender)) {
            let barrier = port.replicator_mut().barriers.0.entry(sender).or_default();
            let mut waiting = std::mem::take(&mut barrier.waiting);
            let forwarded = Arc::clone(&barrier.forwarded);
            // The ids of one connection's commands increase, and forwarding does not change them.
            waiting.sort_by_key(|(request, _)| request.id);
            for command in waiting {
                proceed(port, command, &forwarded);
            }
        }
    }
}

/// Forwards a command to another replica once the sender's earlier commands allow it. Runs the
/// command locally instead if the store accepts writes again, or if no other replica is left.
fn proceed(
    port: &mut impl Port,
    (mut request, progress): (Box<Request>, Progress),
    forwarded: &Arc<()>,
) {
    if progress == Progress::Arrived {
        let Some(kept) = duty::divert(port, request) else {
            return;
        };
        request = kept;
    }
    let must_move = progress == Progress::Returned || port.replicator().read_only;
    match failover::next_node(port, &request).filter(|_| must_move) {
        Some(holder) => {
            request.begin_detour(Arc::clone(forwarded));
            failover::hand_on(port, request, &holder);
        }
        None if progress == Progress::Arrived => write::admit(port, request, None),
        None => {
            let is_incomplete = incomplete::is_incomplete(port, &request);
            write::coordinate(port, request, None, is_incomplete);
        }
    }
}
