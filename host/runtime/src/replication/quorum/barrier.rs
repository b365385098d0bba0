//! Keeps a sender's commands in order when the local store refuses writes, and the commands move to
//! the next replica.
//!
//! A command could otherwise overtake an earlier one that is still in the local vnode, that is not
//! replicated yet, or that another executor forwards over its own link. So the command waits at a
//! *barrier* on its sender's executor, and so do the sender's later commands. The barrier opens
//! once each unanswered command of the sender is either waiting there or already forwarded.
//!
//! A barrier never waits for a forwarded command. Three full nodes that forward to each other
//! would otherwise deadlock.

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

/// A command's sender and that sender's executor. Returns `None` for a command from an internal
/// task, which awaits each reply before it sends a dependent command.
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

/// How far a command had come before it reached a barrier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The command has not been admitted yet.
    Arrived,
    /// The local vnode has returned the command, which must run on another replica.
    Returned,
}

#[derive(Default)]
struct Barrier {
    waiting: Vec<(Box<Request>, Progress)>,
    /// Each unanswered command that was forwarded from this barrier holds a clone.
    forwarded: Arc<()>,
}

impl Barrier {
    /// The number of unanswered commands that wait at this barrier or were forwarded from it.
    fn accounts_for(&self) -> usize {
        self.waiting.len() + Arc::strong_count(&self.forwarded) - 1
    }
}

/// The barriers of one executor's senders.
#[derive(Default)]
pub(super) struct Barriers(BTreeMap<Sender, Barrier>);

impl Barriers {
    /// Whether any command waits at a barrier.
    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.0.is_empty() && self.0.values().any(|one| !one.waiting.is_empty())
    }

    /// Removes the commands that have timed out, and the barriers that are no longer needed.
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
    /// Whether earlier commands of this command's sender wait at a barrier.
    #[inline]
    pub(super) fn is_behind_barrier(&self, request: &Request) -> bool {
        !self.barriers.0.is_empty()
            && sender_of(request)
                .filter(|(executor, _)| *executor == self.executor)
                .and_then(|(_, sender)| self.barriers.0.get(&sender))
                .is_some_and(|barrier| !barrier.waiting.is_empty())
    }

    /// Makes a command wait at its sender's barrier, which may be on another executor.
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

    /// Releases the commands of each sender that has no other command in progress on this node.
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

/// Forwards a command that has passed its barrier, or runs it here if the store accepts writes
/// again or no other replica is left.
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
