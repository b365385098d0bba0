//! Keeps a sender's commands in order when they are forwarded to the next replica because the local
//! store refuses writes.
//!
//! A forwarded command could overtake an earlier one that is still in the local vnode, is not
//! replicated yet, or is being forwarded by another executor. To prevent that, the command and the
//! sender's later commands wait at a *barrier* on the sender's executor. The barrier opens once
//! each of the sender's unanswered commands is either waiting there or already forwarded.
//!
//! A barrier never waits for a command that runs on another node. Otherwise, three nodes with full
//! stores that forward to each other would deadlock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::request::{ReplyTo, Request};

use super::{Port, Replicator, duty, failover, incomplete, write};

/// The minimum time for which later commands follow a forwarded one. A local write after that has a
/// later timestamp than the forwarded write.
const FOLLOW_MIN: Duration = Duration::from_millis(2);

/// A client connection or an incoming peer link, by its id on its executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sender {
    Connection(u64),
    Link(u64),
}

/// Returns the executor and the connection or link that a command came from. Returns `None` for a
/// command from an internal task. Such a task needs no ordering, because it awaits each reply
/// before it sends a dependent command.
pub(crate) fn sender_of(request: &Request) -> Option<(usize, Sender)> {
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

/// One executor's ordering barriers, by sender (a client connection or a peer link). A barrier
/// holds a sender's commands back until its earlier commands have been answered or forwarded.
#[derive(Default)]
pub(super) struct Barriers {
    waiting: BTreeMap<Sender, Vec<(Box<Request>, Progress)>>,
    /// The tags, by sender and hash, whose commands follow a refused write to the next replica even
    /// if the store accepts other writes. Each has the time of its last forwarded command, and an
    /// `Arc` of which every unanswered forwarded command holds a clone.
    moved: BTreeMap<(Sender, u64), (Instant, Arc<()>)>,
}

impl Barriers {
    /// Whether any command is waiting for its sender's earlier commands before it can be forwarded.
    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Lets a tag's commands run locally again once its forwarded commands are answered.
    pub(super) fn forget_answered(&mut self, now: Instant) {
        self.moved.retain(|_, (last, forwarded)| {
            Arc::strong_count(forwarded) > 1 || now < *last + FOLLOW_MIN
        });
    }

    /// Removes and returns the waiting commands that have timed out.
    pub(super) fn take_late(&mut self, now: Instant) -> Vec<Box<Request>> {
        let mut late = Vec::new();
        self.waiting.retain(|_, waiting| {
            let expired = waiting.extract_if(.., |(request, _)| request.is_late(now));
            late.extend(expired.map(|(request, _)| request));
            !waiting.is_empty()
        });
        late
    }
}

impl Replicator {
    /// Whether a command must go to its sender's barrier, because earlier commands are waiting
    /// there or have been forwarded in place of the local replica.
    #[inline]
    pub(super) fn is_behind_barrier(&self, request: &Request) -> bool {
        let Barriers { waiting, moved } = &self.barriers;
        !(waiting.is_empty() && moved.is_empty())
            && sender_of(request).is_some_and(|(executor, sender)| {
                executor == self.executor
                    && (waiting.contains_key(&sender)
                        || moved.contains_key(&(sender, request.hash)))
            })
    }

    /// Holds a command back until it cannot overtake earlier commands from the same connection or
    /// link. The command waits on the executor of that connection or link, which may not be this
    /// executor.
    pub(crate) fn wait_at_barrier(port: &mut impl Port, request: Box<Request>, progress: Progress) {
        match sender_of(&request) {
            None => proceed(port, request, progress),
            Some((executor, sender)) if executor == port.replicator().executor => {
                let barriers = &mut port.replicator_mut().barriers;
                let waiting = barriers.waiting.entry(sender).or_default();
                waiting.push((request, progress));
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
        let forwarded = port.forwarded();
        let mut barriers = std::mem::take(&mut port.replicator_mut().barriers.waiting);
        let open = barriers.extract_if(.., |sender, waiting| {
            let elsewhere = waiting.len() + forwarded.get(sender).unwrap_or(&0);
            port.unanswered(*sender).is_none_or(|all| all <= elsewhere)
        });
        let open = Vec::from_iter(open);
        port.replicator_mut().barriers.waiting = barriers;
        for (sender, mut waiting) in open {
            // The ids of one connection's commands increase, and forwarding does not change them.
            waiting.sort_by_key(|(request, _)| request.id);
            let is_connected = port.unanswered(sender).is_some();
            for (request, progress) in waiting {
                match is_connected {
                    true => proceed(port, request, progress),
                    // The sender's earlier commands can no longer be counted, so these must not
                    // run.
                    false => port.time_out(request),
                }
            }
        }
    }
}

/// Forwards a command to another replica once the sender's earlier commands allow it. Runs the
/// command locally instead if neither the store nor a refused write of its tag requires forwarding,
/// or if no other replica is left.
fn proceed(port: &mut impl Port, mut request: Box<Request>, progress: Progress) {
    if progress == Progress::Arrived {
        let Some(kept) = duty::divert(port, request) else {
            return;
        };
        request = kept;
    }
    let is_read_only = port.replicator().read_only;
    let tag = sender_of(&request).map(|(_, sender)| (sender, request.hash));
    let has_moved = progress == Progress::Returned
        || tag.is_some_and(|tag| port.replicator().barriers.moved.contains_key(&tag));
    match failover::next_node(port, &request).filter(|_| is_read_only || has_moved) {
        Some(holder) => {
            if let Some(tag) = tag.filter(|_| has_moved) {
                let (moved, now) = (&mut port.replicator_mut().barriers.moved, Instant::now());
                let (last, forwarded) = moved.entry(tag).or_insert((now, Arc::default()));
                *last = now;
                request.begin_detour(Arc::clone(forwarded));
            }
            // The next replica may not have received the sender's last local write yet. This write
            // would then be concurrent with it, and must win by its timestamp.
            request.now_ms = request.now_ms.max(port.now_ms()).saturating_add(1);
            match is_read_only {
                true => failover::hand_on(port, request, &holder),
                false => failover::forward(port, request, &holder),
            }
        }
        None if progress == Progress::Arrived => write::admit(port, request, None),
        None => {
            let is_incomplete = incomplete::is_incomplete(port, &request);
            write::coordinate(port, request, None, is_incomplete);
        }
    }
}
