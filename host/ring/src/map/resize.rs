//! Ring resize: the state and events from the commit of a resize to the end of its cleanup.
//!
//! The ring doubles or halves as described in `split.rs`, so each node only splits or merges its
//! own rows. A resize has three steps:
//!
//! 1. *Filling.* When the ring halves, partitions that will merge first move to the same node.
//!    Every node then copies its rows to their new partitions.
//! 2. *Flip.* One event replaces the old ring with the new one. Before serving a partition, each
//!    node copies the writes made since its first copy.
//! 3. *Cleaning.* Each node deletes the rows under the old partition ids, and reports when it is
//!    done.
//!
//! A node that was down does all of this when it returns. A resize that is aborted before the flip
//! is cleaned up in the same way.
//!
//! As in riak, other membership changes wait until the resize is done.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::change::{Change, Staged};
use super::plan;
use super::{ClusterMap, MapError};
use crate::claim::claim;
use crate::index::{IndexError, RingSize};
use crate::member::MemberStatus;
use crate::ring::{NodeName, Ring};
use crate::split::Split;

/// A resize in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    /// The resize's id: the epoch at which it began.
    pub id: u64,
    /// The old ring size.
    pub from: RingSize,
    /// The requested ring size.
    pub to: RingSize,
    /// The replica count of the services that store rows.
    pub n: u16,
    /// The owner of each partition after the resize, in ring order, according to the latest plan.
    pub owners: Vec<NodeName>,
    /// The current stage.
    pub stage: ResizeStage,
}

/// The stage of a resize.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResizeStage {
    /// The old ring is still in use, and the resize can be aborted.
    Filling {
        /// The owners at the start of the resize, in ring order.
        before: Vec<NodeName>,
        /// The members that have copied their rows to the resized ring.
        filled: BTreeSet<NodeName>,
    },
    /// The new ring has replaced the old one, or the resize was aborted. Members are deleting the
    /// rows that are stored under the unused ring's partitions.
    Cleaning {
        /// The members that may still store rows under the partition ids of the ring that the
        /// resize discarded.
        left: BTreeSet<NodeName>,
    },
}

impl ResizeStage {
    /// The stage's name, for display.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            ResizeStage::Filling { .. } => "filling",
            ResizeStage::Cleaning { .. } => "cleaning",
        }
    }
}

/// An event in a ring resize. Each event carries the resize's id, so that it cannot affect a later
/// resize.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResizeEvent {
    /// A member has copied its rows to their partitions on the new ring.
    Filled {
        /// The id of the resize.
        id: u64,
        /// The member.
        node: NodeName,
    },
    /// The new ring replaces the old one.
    Flipped {
        /// The id of the resize.
        id: u64,
    },
    /// A member has deleted all its rows of the ring that is no longer in use.
    Cleaned {
        /// The id of the resize.
        id: u64,
        /// The member.
        node: NodeName,
    },
}

/// Why a resize, or another change during a resize, is rejected. The messages are shown to
/// operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ResizeError {
    /// The ring size is invalid.
    #[error(
        "ring size {found} is not a power of two from {} to {}",
        RingSize::MIN,
        RingSize::MAX
    )]
    Size {
        /// The requested number of partitions.
        found: u16,
    },
    /// A resize can only double or halve the ring.
    #[error(
        "cannot resize the ring from {from} to {found} partitions; one resize can only double or \
         halve the ring, so resize in several steps"
    )]
    Step {
        /// The size of the ring.
        from: RingSize,
        /// The requested size.
        found: u16,
    },
    /// The ring already has this size, and there is no resize to abort.
    #[error("the ring already has {from} partitions")]
    Same {
        /// The size of the ring.
        from: RingSize,
    },
    /// The ring cannot be resized with this replica count.
    #[error(
        "cannot resize the ring with n={n}; the replica count must be odd and must not exceed the \
         old or the new ring size"
    )]
    Replicas {
        /// The number of replicas.
        n: u16,
    },
    /// A resize cannot be committed together with other changes.
    #[error(
        "a resize must be committed alone; commit the other changes first, or discard them with \
         `host cluster clear`"
    )]
    Alone,
    /// A resize cannot start while transfers are in progress.
    #[error(
        "{count} partitions are moving; resize the ring once `host transfers` shows no transfers"
    )]
    Transfers {
        /// The number of transfers in progress.
        count: usize,
    },
    /// A rollout must finish before a resize.
    #[error(
        "service {service} has a rollout in progress; finish the rollout first (see `host guest \
         show`)"
    )]
    Rollout {
        /// The service.
        service: String,
    },
    /// A ring can only be resized while every member has the status `Valid`.
    #[error(
        "{node} is {status}; the ring can be resized only when every member has the status valid"
    )]
    Member {
        /// The member.
        node: NodeName,
        /// The member's status.
        status: MemberStatus,
    },
    /// The change must wait until the resize is done.
    #[error(
        "the ring is being resized from {from} to {to} partitions; wait until that is done, or \
         abort it with `host cluster resize {from}`"
    )]
    Filling {
        /// The old ring size.
        from: RingSize,
        /// The new ring size.
        to: RingSize,
    },
    /// The change must wait until every member has cleaned up after the resize.
    #[error(
        "the last resize is still cleaning up: {left} has not yet deleted its rows of the unused \
         ring; wait until `host transfers` shows no resize"
    )]
    Cleaning {
        /// A member that has not yet deleted its rows of the unused ring.
        left: NodeName,
    },
    /// The event does not match the id or the stage of the resize in progress.
    #[error("the event does not match any ring resize in progress")]
    None,
    /// A member has not reported that its rows are copied.
    #[error("{node} has not copied its rows to the resized ring yet")]
    NotFilled {
        /// The member.
        node: NodeName,
    },
    /// A range of a strong service has not yet stopped serving for the resize.
    #[error("the resize is waiting for some ranges of strong services to stop serving commands")]
    NotSealed,
}

/// Fails if a resize is in progress.
pub(super) fn check_none(map: &ClusterMap) -> Result<(), ResizeError> {
    match &map.resize {
        None => Ok(()),
        Some(resize) => Err(resize.conflict_error()),
    }
}

/// Fails if a resize in progress does not allow this change.
pub(super) fn check_allows(map: &ClusterMap, change: &Change) -> Result<(), ResizeError> {
    match &map.resize {
        Some(resize) if !resize.allows(change) => Err(resize.conflict_error()),
        _ => Ok(()),
    }
}

impl Resize {
    /// Whether a membership change is allowed during this resize. The only such change is a
    /// force-remove in the cleaning stage, because a lost node would otherwise block the cleanup
    /// forever.
    fn allows(&self, change: &Change) -> bool {
        !self.is_filling() && *change == Change::ForceRemove
    }

    fn conflict_error(&self) -> ResizeError {
        let filling = ResizeError::Filling {
            from: self.from,
            to: self.to,
        };
        match &self.stage {
            ResizeStage::Filling { .. } => filling,
            ResizeStage::Cleaning { left } => match left.first().cloned() {
                Some(left) => ResizeError::Cleaning { left },
                None => filling,
            },
        }
    }

    /// The mapping from the old ring's partitions to the new ring's.
    #[must_use]
    pub fn split(&self) -> Option<Split> {
        Split::new(self.from, self.to, self.n)
    }

    /// Whether nodes are still copying rows to the new ring, which is not in use yet.
    #[must_use]
    pub fn is_filling(&self) -> bool {
        matches!(self.stage, ResizeStage::Filling { .. })
    }

    /// The partition owners at the start of the resize; `None` once the resize is cleaning up.
    fn before(&self) -> Option<&[NodeName]> {
        match &self.stage {
            ResizeStage::Filling { before, .. } => Some(before),
            ResizeStage::Cleaning { .. } => None,
        }
    }

    /// Whether a member has copied its rows to the partitions of the new ring.
    #[must_use]
    pub fn has_filled(&self, node: &NodeName) -> bool {
        matches!(&self.stage, ResizeStage::Filling { filled, .. } if filled.contains(node))
    }

    /// Whether `node` has yet to delete the rows of the ring that the resize left unused.
    #[must_use]
    pub fn is_left(&self, node: &NodeName) -> bool {
        matches!(&self.stage, ResizeStage::Cleaning { left } if left.contains(node))
    }
}

/// Validates `partitions` as the next ring size. Returns `None` if the request aborts the resize in
/// progress.
fn wanted(map: &ClusterMap, partitions: u16) -> Result<Option<RingSize>, ResizeError> {
    let from = map.ring.size();
    let is_same_size = partitions == from.get();
    match &map.resize {
        Some(resize) if resize.is_filling() && is_same_size => return Ok(None),
        Some(resize) => return Err(resize.conflict_error()),
        None if is_same_size => return Err(ResizeError::Same { from }),
        None => {}
    }
    let to = from.next_generation(partitions.into());
    let to = to.map_err(|_: IndexError| ResizeError::Size { found: partitions })?;
    let steps = [from.get().checked_mul(2), Some(from.get() / 2)];
    match steps.contains(&Some(partitions)) {
        true => Ok(Some(to)),
        false => Err(ResizeError::Step {
            from,
            found: partitions,
        }),
    }
}

/// Fails if the ring cannot be resized to `partitions` with `n` replicas.
pub(super) fn check(map: &ClusterMap, partitions: u16, n: u16) -> Result<(), ResizeError> {
    if let Some(to) = wanted(map, partitions)? {
        let split = Split::new(map.ring.size(), to, n);
        split.ok_or(ResizeError::Replicas { n })?;
    }
    Ok(())
}

/// The effect of committing a staged resize.
pub(super) enum Step {
    /// Starts a resize to this size, for services with this replica count.
    Begin(RingSize, u16),
    /// Aborts the resize in progress and keeps the current size.
    Abort,
}

/// Returns the staged start or abort of a resize, if there is one.
pub(super) fn staged(map: &ClusterMap, changes: &[Staged]) -> Result<Option<Step>, ResizeError> {
    let resizes = |staged: &Staged| match staged.change {
        Change::Resize { partitions, n } => Some((partitions, n)),
        _ => None,
    };
    let Some((partitions, n)) = changes.iter().find_map(resizes) else {
        for staged in changes {
            check_allows(map, &staged.change)?;
        }
        return Ok(None);
    };
    if changes.len() > 1 {
        return Err(ResizeError::Alone);
    }
    let to = wanted(map, partitions)?;
    Ok(Some(to.map_or(Step::Abort, |to| Step::Begin(to, n))))
}

/// The owner of each partition once the resize, or its abort, is complete.
pub(super) fn owners_after(map: &ClusterMap, step: &Step) -> Result<Vec<NodeName>, MapError> {
    let owners = map.ring.owners();
    let (to, n) = match (step, &map.resize) {
        (Step::Begin(to, n), _) => (*to, *n),
        (Step::Abort, Some(resize)) => return Ok(resize.before().unwrap_or(owners).to_vec()),
        (Step::Abort, None) => return Err(ResizeError::None.into()),
    };
    let split = Split::new(map.ring.size(), to, n).ok_or(ResizeError::Replicas { n })?;
    let initial_owners = match split.doubles() {
        // `unwrap_or_default` never falls back here, because doubling yields an owner for every
        // partition.
        true => split.owners_after(owners).unwrap_or_default(),
        // When two partitions merge, initially assign the merged partition to one of their owners,
        // so that only the other partition has to move.
        false => to
            .partitions()
            .filter_map(|target| split.sources(target).pop())
            .map(|source| map.ring.owner(source).clone())
            .collect(),
    };
    claim(&initial_owners, &map.claimers(), map.n).map_err(|_| MapError::NobodyLeft)
}

/// Applies the start or abort of a resize to the map `after`. `owners` are the final partition
/// owners. For a start, returns the partition moves needed before the new ring takes over. For an
/// abort, returns the moves that undo the resize.
pub(super) fn take(
    after: &mut ClusterMap,
    step: &Step,
    owners: &[NodeName],
) -> Result<Vec<plan::Move>, MapError> {
    let Step::Begin(to, n) = *step else {
        let left = after.members.keys().cloned().collect();
        if let Some(resize) = &mut after.resize {
            resize.stage = ResizeStage::Cleaning { left };
        }
        return Ok(plan::reassign(after, owners, &BTreeSet::new()));
    };
    check_idle(after)?;
    after.check_no_restore()?;
    let from = after.ring.size();
    let split = Split::new(from, to, n).ok_or(ResizeError::Replicas { n })?;
    let before = after.ring.owners().to_vec();
    let moves = match split.doubles() {
        true => Vec::new(),
        false => plan::reassign(after, &split.owners_before(owners), &BTreeSet::new()),
    };
    after.resize = Some(Resize {
        id: after.epoch() + 1,
        from,
        to,
        n,
        owners: owners.to_vec(),
        stage: ResizeStage::Filling {
            before,
            filled: BTreeSet::new(),
        },
    });
    Ok(moves)
}

/// Fails unless all members are valid and no transfer or rollout is in progress.
fn check_idle(map: &ClusterMap) -> Result<(), ResizeError> {
    let mut members = map.members.iter();
    if let Some((node, member)) = members.find(|(_, one)| one.status != MemberStatus::Valid) {
        return Err(ResizeError::Member {
            node: node.clone(),
            status: member.status,
        });
    }
    if !map.transfers.is_empty() {
        let count = map.transfers.len();
        return Err(ResizeError::Transfers { count });
    }
    let mut rollouts = map.versions.iter();
    if let Some((service, _)) = rollouts.find(|(_, versions)| versions.under_way().is_some()) {
        let service = service.clone();
        return Err(ResizeError::Rollout { service });
    }
    Ok(())
}

/// Applies an event to the resize in progress.
pub(super) fn apply_event(map: &mut ClusterMap, event: &ResizeEvent) -> Result<(), MapError> {
    let (ResizeEvent::Filled { id, .. }
    | ResizeEvent::Flipped { id }
    | ResizeEvent::Cleaned { id, .. }) = event;
    let resize = map.resize.as_mut().filter(|resize| resize.id == *id);
    let resize = resize.ok_or(ResizeError::None)?;
    match (event, &mut resize.stage) {
        (ResizeEvent::Filled { node, .. }, ResizeStage::Filling { filled, .. }) => {
            filled.insert(node.clone());
        }
        (ResizeEvent::Cleaned { node, .. }, ResizeStage::Cleaning { left }) => {
            left.remove(node);
        }
        (ResizeEvent::Flipped { .. }, ResizeStage::Filling { .. }) => flip(map)?,
        // Ignore this late event: the resize is already past the stage that the event belongs to.
        (ResizeEvent::Filled { .. } | ResizeEvent::Flipped { .. }, _) => {}
        (ResizeEvent::Cleaned { .. }, _) => return Err(ResizeError::None.into()),
    }
    Ok(())
}

fn flip(map: &mut ClusterMap) -> Result<(), MapError> {
    if let Some(node) = waits_for(map).next() {
        return Err(ResizeError::NotFilled { node: node.clone() }.into());
    }
    if map.transfers.is_empty() && !map.is_sealed() {
        return Err(ResizeError::NotSealed.into());
    }
    let (Some(resize), true) = (&mut map.resize, map.transfers.is_empty()) else {
        let count = map.transfers.len();
        return Err(ResizeError::Transfers { count }.into());
    };
    let owners = resize
        .split()
        .and_then(|split| split.owners_after(map.ring.owners()));
    let ring = owners.and_then(|owners| {
        let (hash, epoch) = (map.ring.hash(), map.ring.epoch());
        Ring::new(resize.to, hash, owners, epoch).ok()
    });
    map.ring = ring.ok_or(ResizeError::None)?;
    resize.stage = ResizeStage::Cleaning {
        left: map.members.keys().cloned().collect(),
    };
    let from = resize.from;
    map.resize_groups(from);
    Ok(())
}

/// The members that must report their rows as copied before the new ring can take over. Members
/// that are down are not waited for; they catch up when they return.
fn waits_for(map: &ClusterMap) -> impl Iterator<Item = &NodeName> {
    let resize = map.resize.as_ref();
    let members = map.members.iter();
    members
        .filter(|(_, member)| member.status == MemberStatus::Valid)
        .map(|(node, _)| node)
        .filter(move |node| !resize.is_some_and(|resize| resize.has_filled(node)))
}

/// Whether all members have copied their rows for a resize.
pub(super) fn is_filled(map: &ClusterMap) -> bool {
    map.resize.as_ref().is_some_and(Resize::is_filling)
        && map.transfers.is_empty()
        && waits_for(map).next().is_none()
}

/// Ends the resize once every member has deleted the rows of the unused ring. Then starts the
/// transfers to the owners that the ring claim chose for the new size.
pub(super) fn finish(map: &mut ClusterMap) {
    let Some(resize) = &mut map.resize else {
        return;
    };
    let ResizeStage::Cleaning { left } = &mut resize.stage else {
        return;
    };
    left.retain(|node| map.members.contains_key(node));
    if !left.is_empty() {
        return;
    }
    let owners = std::mem::take(&mut resize.owners);
    let flipped = map.ring.size() == resize.to;
    map.resize = None;
    if flipped && owners.iter().all(|owner| map.members.contains_key(owner)) {
        plan::reassign(map, &owners, &BTreeSet::new());
    }
}
