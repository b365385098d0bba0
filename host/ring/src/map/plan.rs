//! Plans: the effect that committing the staged changes would have, computed in advance.
//!
//! This module derives the committed map from the staged changes, like Riak's `riak_core_claimant`.
//! The new owners are chosen once, when the plan is made, and the commit event contains them. No
//! node therefore has to run the ring claim again, even when it replays its log after an upgrade.
//! The rest of the plan is derived from the map. If that result has changed by the time of the
//! commit, the plan is stale.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

use super::change::{Change, Staged};
use super::{ClusterMap, MapError, MapEvent, Transfer, resize};
use crate::claim::{Claimer, Safety, claim, safety};
use crate::index::PartitionId;
use crate::member::MemberStatus;
use crate::ring::NodeName;

/// A plan's id: part of a hash of the resulting map, shown as eight hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PlanId(u32);

impl fmt::Display for PlanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for PlanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The text is not a valid plan id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a plan id; expected eight hexadecimal digits")]
pub struct NotPlanId(String);

impl FromStr for PlanId {
    type Err = NotPlanId;

    fn from_str(text: &str) -> Result<PlanId, NotPlanId> {
        if text.len() != 8 {
            return Err(NotPlanId(text.to_owned()));
        }
        match u32::from_str_radix(text, 16) {
            Ok(number) => Ok(PlanId(number)),
            Err(_) => Err(NotPlanId(text.to_owned())),
        }
    }
}

/// A partition that changes its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The current owner.
    pub from: NodeName,
    /// The partition's new owner.
    pub to: NodeName,
    /// Whether the partition's data on `from` is abandoned, because `from` was force-removed.
    pub lossy: bool,
}

/// The effect of committing the staged changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The plan's id.
    pub id: PlanId,
    /// The staged changes that the plan applies.
    pub changes: Vec<Staged>,
    /// The map after the commit.
    pub after: ClusterMap,
    /// The partitions that change owner, in ring order, including transfers already in progress.
    pub moves: Vec<Move>,
    /// The owner of each partition after all moves, in ring order. A resize changes the length.
    pub owners: Vec<NodeName>,
    /// Whether the final ring keeps each key's replicas on distinct nodes and in distinct
    /// locations.
    pub safety: Safety,
}

impl Plan {
    /// The event that commits this plan.
    #[must_use]
    pub fn commit(&self) -> MapEvent {
        MapEvent::PlanCommitted {
            plan: self.id,
            owners: self.owners.clone(),
        }
    }
}

/// The staged changes; fails if there are none.
fn staged(map: &ClusterMap) -> Result<Vec<Staged>, MapError> {
    let changes = map.staged();
    match changes.is_empty() {
        true => Err(MapError::NothingStaged),
        false => Ok(changes),
    }
}

/// Computes the plan, with owners chosen by the ring claim.
pub(super) fn plan(map: &ClusterMap) -> Result<Plan, MapError> {
    let changes = staged(map)?;
    let owners = match resize::staged(map, &changes)? {
        Some(step) => resize::owners_after(map, &step)?,
        None => {
            let mut after = map.clone();
            members_after(&mut after, &changes)?;
            owners_after(map, &changes, &after.claimers())?
        }
    };
    leading_to(map, &owners)
}

/// Computes the plan for the staged changes, with `owners` as the final owners in ring order.
fn leading_to(map: &ClusterMap, owners: &[NodeName]) -> Result<Plan, MapError> {
    let changes = staged(map)?;
    let mut after = map.clone();
    after.staged.clear();
    let moves = match resize::staged(map, &changes)? {
        Some(step) => resize::take(&mut after, &step, owners)?,
        None => {
            let gone = members_after(&mut after, &changes)?;
            let moves = reassign(&mut after, owners, &gone);
            gone.iter().for_each(|node| after.forget(node));
            after.mark_drained_as_exiting();
            if let Some(resize) = &mut after.resize {
                resize.owners = owners.to_vec();
            }
            moves
        }
    };
    let safety = safety(owners, &after.claimers(), map.n).map_err(|_| MapError::NobodyLeft)?;
    Ok(Plan {
        id: name(&after),
        changes,
        after,
        moves,
        owners: owners.to_vec(),
        safety,
    })
}

/// Applies the changes to the members' status and properties. Returns the force-removed members.
fn members_after(
    after: &mut ClusterMap,
    changes: &[Staged],
) -> Result<BTreeSet<NodeName>, MapError> {
    let mut gone = BTreeSet::new();
    for Staged { node, change } in changes {
        match change {
            Change::Join => after.set_status(node, MemberStatus::Valid)?,
            // `set_status` fails if the node was marked down after the change was staged.
            Change::Leave | Change::Replace { .. } => {
                after.set_status(node, MemberStatus::Leaving)?
            }
            Change::ForceReplace { .. } | Change::ForceRemove => {
                if let Some(member) = after.members.get_mut(node) {
                    member.status = MemberStatus::Exiting;
                }
                gone.insert(node.clone());
            }
            Change::Location(location) => {
                if let Some(member) = after.members.get_mut(node) {
                    member.location.clone_from(location);
                }
            }
            Change::Weight(weight) => {
                if let Some(member) = after.members.get_mut(node) {
                    member.weight = *weight;
                }
            }
            // A resize cannot be combined with other changes, and is planned separately.
            Change::Resize { .. } => {}
        }
    }
    Ok(gone)
}

/// The final owner of each partition. A replacement takes exactly the partitions of the node that
/// it replaces, unless other changes require a ring claim.
fn owners_after(
    map: &ClusterMap,
    changes: &[Staged],
    claimers: &[Claimer],
) -> Result<Vec<NodeName>, MapError> {
    let mut owners = map.future_owners();
    // A replacement takes over the partitions of the node that it replaces. If that node was
    // already leaving, it has none, so the ring claim must run to give the replacement a share.
    let owned = |node: &NodeName| owners.contains(node);
    let something_to_take = changes
        .iter()
        .all(|staged| staged.change.by().is_none() || owned(&staged.node));
    for owner in &mut owners {
        let replacement = changes
            .iter()
            .find(|staged| staged.node == *owner)
            .and_then(|staged| staged.change.by());
        if let Some(replacement) = replacement {
            *owner = replacement.clone();
        }
    }
    let replaces = |node: &NodeName| changes.iter().any(|s| s.change.by() == Some(node));
    let only_replaced = changes.iter().all(|staged| match staged.change {
        Change::Join => replaces(&staged.node),
        Change::Replace { .. } | Change::ForceReplace { .. } => true,
        _ => false,
    });
    if only_replaced && something_to_take {
        return Ok(owners);
    }
    // The map never lists a node twice and n is never 0, so the ring claim fails only if no node
    // may own partitions.
    claim(&owners, claimers, map.n).map_err(|_| MapError::NobodyLeft)
}

/// Reassigns the partitions of the removed nodes in `gone` immediately. Starts a transfer for every
/// other partition whose owner differs in `target`.
pub(super) fn reassign(
    after: &mut ClusterMap,
    target: &[NodeName],
    gone: &BTreeSet<NodeName>,
) -> Vec<Move> {
    let mut moves = Vec::new();
    for (partition, to) in after.ring.size().partitions().zip(target) {
        let from = after.ring.owner(partition).clone();
        let under_way = after.transfers.remove(&partition);
        if from == *to {
            continue;
        }
        let lossy = gone.contains(&from);
        if lossy {
            after.ring.set_owner(partition, to.clone());
        } else {
            let transfer = under_way
                .filter(|transfer| transfer.to == *to)
                .unwrap_or_else(|| Transfer {
                    to: to.clone(),
                    attempt: after.new_attempt(),
                });
            after.transfers.insert(partition, transfer);
        }
        moves.push(Move {
            partition,
            from,
            to: to.clone(),
            lossy,
        });
    }
    moves
}

/// Computes a plan's id by hashing the parts of the map that operators control: members, owners,
/// transfers and ring size. Addresses and the epoch are excluded.
pub(super) fn name(after: &ClusterMap) -> PlanId {
    let mut hash = Sha1::new();
    let mut text = |part: &str| {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    };
    for (node, member) in &after.members {
        text(node.as_str());
        text(&member.status.to_string());
        text(member.location.as_deref().unwrap_or_default());
        text(&member.weight.to_string());
        text(&member.card.number.to_string());
    }
    for owner in after.ring.owners().iter().chain(&after.future_owners()) {
        text(owner.as_str());
    }
    if let Some(resize) = &after.resize {
        text(&resize.to.to_string());
        text(resize.stage.word());
        resize.owners.iter().for_each(|owner| text(owner.as_str()));
    }
    let digest: [u8; 20] = hash.finalize().into();
    let [a, b, c, d, ..] = digest;
    PlanId(u32::from_be_bytes([a, b, c, d]))
}

/// The map after the plan with this id and these owners, unless that plan is out of date.
pub(super) fn commit(
    map: &ClusterMap,
    id: PlanId,
    owners: &[NodeName],
) -> Result<ClusterMap, MapError> {
    let found = leading_to(map, owners)?;
    if found.id != id || found.after.check().is_err() {
        let current = plan(map)?.id;
        return Err(MapError::StalePlan { found: id, current });
    }
    Ok(found.after)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::hash::HashId;
    use crate::index::RingSize;
    use crate::map::ClusterId;
    use crate::member::Card;

    /// Builds a map with the single member `a` and a staged join of `b`.
    fn joining() -> ClusterMap {
        let (a, b) = (NodeName::new("a").unwrap(), NodeName::new("b").unwrap());
        let (size, hash) = (RingSize::new(8).unwrap(), HashId::V1);
        let mut map = ClusterMap::new(ClusterId([7; 16]), 1, size, hash, a, card(1), None);
        let joins = MapEvent::JoinStaged {
            node: b,
            card: card(2),
            size,
            hash,
            location: None,
        };
        map.apply(&joins).unwrap();
        map
    }

    fn card(number: u64) -> Card {
        Card {
            number,
            addresses: crate::member::Addresses::default(),
            guests: std::collections::BTreeMap::new(),
        }
    }

    /// A Raft log written by a build with a different claim algorithm must replay to the same map.
    #[test]
    fn committing_a_plan_applies_the_recorded_owners_without_rerunning_the_ring_claim() {
        let map = joining();
        let mut owners = map.plan().unwrap().owners;
        owners.reverse();
        let plan = leading_to(&map, &owners).unwrap();
        assert_ne!(plan.id, map.plan().unwrap().id);
        let mut after = map.clone();
        after.apply(&plan.commit()).unwrap();
        assert_eq!(after.future_owners(), owners);
    }

    #[test]
    fn a_commit_with_a_non_member_as_owner_is_rejected() {
        let map = joining();
        let mut owners = map.plan().unwrap().owners;
        owners.fill(NodeName::new("stranger").unwrap());
        let plan = leading_to(&map, &owners).unwrap();
        let mut after = map.clone();
        assert!(after.apply(&plan.commit()).is_err());
        assert_eq!(after, map);
    }
}
