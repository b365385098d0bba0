//! Decides where a request goes next. This module has no side effects: the executor's dispatcher
//! carries out the decisions.
//!
//! Each command carries the epoch at which its node was chosen. A node with an older map waits
//! until its map reaches that epoch. A node with a newer map answers `stale` if it no longer owns
//! the partition, and the sender retries once its own map has caught up (invariant 12: one owner
//! for each partition at each epoch).

#[cfg(test)]
mod tests;

use vnode::failure::Failure;
use vnode::request::{ReplyTo, Request, Work};
use vnode_ring::{Holder, NodeName, PartitionId, Role, View};

use crate::strong::confirmation::is_round;

/// Maximum number of times that a command is rerouted after reaching the wrong node.
pub(crate) const TRIES_MAX: u8 = 3;

/// The inputs that an executor uses to route one request.
pub(crate) struct Situation<'a, F> {
    pub(crate) view: &'a View,
    /// The executor's index.
    pub(crate) executor: usize,
    /// The state of the request's range, if the request must run on a strong primary.
    pub(crate) strong: Option<StrongRange>,
    /// Whether the link to the node at a position of the view is broken.
    pub(crate) is_link_broken: F,
}

/// The state of a strong range.
#[derive(Clone, Copy)]
pub(crate) struct StrongRange {
    /// The primary's index in the view's node list; `None` if the primary is down.
    pub(crate) primary: Option<u16>,
    /// Whether earlier commands of the range wait for a primary.
    pub(crate) has_waiting: bool,
}

/// Which node last routed the request.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    /// The request is routed by this node rather than by a peer. Its partition numbers must refer
    /// to the ring of the current view.
    Here,
    /// A peer sent the request to this node. Holds the epoch of the peer's cluster map at that
    /// time.
    Peer(u64),
}

/// Where a request goes next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Local(Local),
    Peer(Peer),
    Wait(Until),
    /// The request was sent to the wrong node, so its sender must route it again.
    Stale,
    /// Like `Stale`, but the request came over a link of another executor, which must return it.
    StaleElsewhere,
    Refuse(Refusal),
}

/// The local vnode that runs a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Local {
    /// The request runs on this local replica of a causal range.
    Replica(Holder),
    /// The local vnode that the sending node addressed the request to.
    Addressed,
    /// The primary of a strong range.
    Primary,
    /// The node answers the request itself, without a vnode. This applies when a primary asks the
    /// node to confirm that its term is still current.
    Node,
}

/// The remote vnode that runs a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// The given replica of a causal range.
    Replica(Holder),
    /// The primary of a strong range. The number is the index of its node in the view.
    Primary(u16),
}

/// What a request waits for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// Wait until the cluster map reaches this epoch.
    Epoch(u64),
    /// The request's strong range has a reachable primary.
    Primary,
}

/// Why a request cannot be routed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    NobodyUp,
    NoSuchPartition,
    /// The service was converted to strong mode after this request was sent. The request must run
    /// once on each replica, but in strong mode every copy of it would run on the same primary.
    BecameStrong,
}

impl Refusal {
    #[cold]
    pub(crate) fn failure(self, request: &Request) -> Failure {
        let partition = request.range;
        match self {
            Refusal::NobodyUp => Failure::NobodyUp { partition },
            Refusal::NoSuchPartition => {
                Failure::Usage(format!("there is no partition {}", request.partition))
            }
            Refusal::BecameStrong => Failure::Unconfirmed { partition },
        }
    }
}

/// Decides where a request goes next.
#[inline]
pub(crate) fn route(
    situation: &Situation<'_, impl Fn(u16) -> bool>,
    source: Source,
    request: &Request,
) -> Decision {
    let view = situation.view;
    if let Source::Peer(sent_at) = source {
        let (epoch, size) = (view.map().epoch(), view.ring().size());
        if sent_at > epoch {
            return Decision::Wait(Until::Epoch(sent_at));
        }
        if !size.contains(request.partition) || !size.contains(request.range) {
            return match sent_at < epoch {
                // The ring was resized since the command was sent.
                true => Decision::Stale,
                false => Decision::Refuse(Refusal::NoSuchPartition),
            };
        }
    }
    match (situation.strong, source) {
        (Some(range), _) => to_primary(situation, range, request),
        (None, Source::Here) => match holder_of(situation, request) {
            Some(holder) if view.is_here(&holder) => Decision::Local(Local::Replica(holder)),
            Some(holder) => Decision::Peer(Peer::Replica(holder)),
            None => Decision::Refuse(Refusal::NobodyUp),
        },
        (None, Source::Peer(_)) if is_round(request) => Decision::Local(Local::Node),
        (None, Source::Peer(_)) => {
            match request.role == Role::Primary && !view.owns(request.partition) {
                true => Decision::Stale,
                false => Decision::Local(Local::Addressed),
            }
        }
    }
}

#[inline]
fn to_primary(
    situation: &Situation<'_, impl Fn(u16) -> bool>,
    range: StrongRange,
    request: &Request,
) -> Decision {
    let is_here = range.primary.is_some() && range.primary == situation.view.my_position();
    match range.primary {
        _ if request.work == Work::Each => Decision::Refuse(Refusal::BecameStrong),
        // A peer's command is returned, never forwarded. The peer may be the new primary, which
        // holds the range's commands back until this one is answered.
        _ if !is_here && let ReplyTo::Peer { executor, .. } = *request.reply_to.sender() => {
            match usize::from(executor) == situation.executor {
                true => Decision::Stale,
                false => Decision::StaleElsewhere,
            }
        }
        _ if range.has_waiting => Decision::Wait(Until::Primary),
        _ if is_here => Decision::Local(Local::Primary),
        Some(node) if !(situation.is_link_broken)(node) => Decision::Peer(Peer::Primary(node)),
        _ => Decision::Wait(Until::Primary),
    }
}

/// What to do with a request whose node no longer answers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    AwaitPrimary,
    /// Route the request again. It will be sent to a different node.
    Resubmit,
    Fail,
}

/// Decides whether to resubmit, delay or fail a request that was sent to `node` and got no answer.
/// `may_repeat` is true if the request cannot have run, or is safe to run twice.
pub(crate) fn recover(
    situation: &Situation<'_, impl Fn(u16) -> bool>,
    node: &NodeName,
    request: &Request,
    may_repeat: bool,
) -> Recovery {
    let next_node = || {
        let holder = holder_of(situation, request)?;
        situation.view.nodes().get(usize::from(holder.node))
    };
    match situation.strong {
        _ if !may_repeat => Recovery::Fail,
        Some(_) => Recovery::AwaitPrimary,
        None if request.tries < TRIES_MAX && next_node() != Some(node) => Recovery::Resubmit,
        None => Recovery::Fail,
    }
}

/// The vnode that a request of a causal service should go to.
#[inline]
fn holder_of(situation: &Situation<'_, impl Fn(u16) -> bool>, request: &Request) -> Option<Holder> {
    let (view, n) = (situation.view, request.consistency.n.into());
    match request.work {
        Work::Command | Work::Look | Work::Tasks | Work::Backup => {
            coordinator_of(view, (request.range, n), &situation.is_link_broken)
        }
        _ => {
            let mut holders = view.holders(request.range, n).iter();
            holders
                .find(|holder| holder.partition == request.partition)
                .copied()
        }
    }
}

/// The vnode that runs the commands of a causal range with `n` replicas: the first replica whose
/// node is up and reachable.
#[inline]
pub(crate) fn coordinator_of(
    view: &View,
    (range, n): (PartitionId, u16),
    is_link_broken: impl Fn(u16) -> bool,
) -> Option<Holder> {
    let is_reached = |holder: &&Holder| view.is_here(holder) || !is_link_broken(holder.node);
    let mut primaries = view
        .holders(range, n)
        .iter()
        .filter(|holder| holder.is_primary());
    let first = primaries.find(is_reached).copied();
    first.or_else(|| view.coordinator(range, n))
}

/// The link and the command id, if a peer sent the request over a link of `executor`.
pub(crate) fn link_of(request: &Request, executor: usize) -> Option<(u64, u64)> {
    match *request.reply_to.sender() {
        ReplyTo::Peer {
            executor: owner,
            link,
            id,
        } if usize::from(owner) == executor => Some((link, id)),
        _ => None,
    }
}
