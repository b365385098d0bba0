//! The changes that operators stage, and their validation.
//!
//! Staging moves no data. `plan.rs` computes the effect of the staged changes.

use serde::{Deserialize, Serialize};

use super::{ClusterMap, MapError, resize};
use crate::member::MemberStatus;
use crate::ring::NodeName;

/// The longest name of a location, in characters.
const LOCATION_CHARS_MAX: usize = 128;

/// A change to a member that can be staged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// The node joins. Staged by the node itself.
    Join,
    /// The node hands off its partitions and leaves. A pending join is cancelled at once.
    Leave,
    /// The node hands off all its partitions to a joining node and leaves.
    Replace {
        /// The joining node.
        by: NodeName,
    },
    /// Replaces a node that is permanently lost. A joining node takes over its partitions
    /// immediately, without their data.
    ForceReplace {
        /// The joining node.
        by: NodeName,
    },
    /// Removes a node that is permanently lost. The other members take over its partitions
    /// immediately, without the data that it stored.
    ForceRemove,
    /// Sets the node's location; `None` clears it.
    Location(Option<String>),
    /// Sets the node's weight, its relative share of the ring.
    Weight(u16),
    /// Doubles or halves the number of partitions. The change applies to the whole cluster, not to
    /// the member for which it is staged. During a resize, requesting the current size aborts the
    /// resize.
    Resize {
        /// The new number of partitions.
        partitions: u16,
        /// The replica count shared by all services that store rows.
        n: u16,
    },
}

/// The category of a change. A newly staged change replaces a staged change of the same category.
#[derive(PartialEq, Eq)]
enum Kind {
    Membership,
    Location,
    Weight,
    Ring,
}

impl Change {
    /// The replacement node, if this change replaces a member.
    #[must_use]
    pub fn by(&self) -> Option<&NodeName> {
        match self {
            Change::Replace { by } | Change::ForceReplace { by } => Some(by),
            _ => None,
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Change::Location(_) => Kind::Location,
            Change::Weight(_) => Kind::Weight,
            Change::Resize { .. } => Kind::Ring,
            _ => Kind::Membership,
        }
    }
}

/// A change that is staged but not yet committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// The member that the change applies to.
    pub node: NodeName,
    /// The change to the member.
    pub change: Change,
}

/// Stages a change, replacing any of the same kind for the same node.
pub(super) fn stage(map: &mut ClusterMap, staged: &Staged) -> Result<(), MapError> {
    let Staged { node, change } = staged;
    let status = map.member(node)?.status;
    let refuse = |wanted: &str| Err(map.illegal(node, status, wanted));
    match change {
        // Only the node itself can stage its join, because the join must include the node's
        // self-description.
        Change::Join => return refuse("added again"),
        // A joining node has nothing to hand off, so just cancel its join.
        Change::Leave if status == MemberStatus::Joining => {
            map.forget(node);
            return Ok(());
        }
        Change::Leave | Change::Replace { .. } if status != MemberStatus::Valid => {
            return refuse("leaving");
        }
        Change::ForceReplace { .. } | Change::ForceRemove if status == MemberStatus::Joining => {
            return refuse("force-removed; cancel its join with `host cluster leave`");
        }
        Change::Resize { partitions, n } => resize::check(map, *partitions, *n)?,
        Change::Location(Some(location)) => {
            let good = |c: char| !c.is_control();
            let chars = location.chars().count();
            if chars == 0 || chars > LOCATION_CHARS_MAX || !location.chars().all(good) {
                return Err(MapError::Location);
            }
        }
        _ => {}
    }
    if !matches!(change, Change::Resize { .. }) {
        resize::check_allows(map, change)?;
    }
    let mut kept = map.staged.clone();
    let of_ring = |change: &Change| change.kind() == Kind::Ring;
    kept.retain(|other| {
        let same = other.node == *node || of_ring(change);
        !same || other.change.kind() != change.kind()
    });
    if let Some(by) = change.by() {
        let status = map.member(by)?.status;
        if status != MemberStatus::Joining {
            let by = by.clone();
            return Err(MapError::NotJoining { by, status });
        }
        if let Some(other) = kept.iter().find(|other| other.change.by() == Some(by)) {
            return Err(MapError::AlreadyReplacement {
                by: by.clone(),
                node: other.node.clone(),
            });
        }
    }
    kept.push(staged.clone());
    map.staged = kept;
    Ok(())
}
