//! Why the cluster map rejects an event.

use serde::{Deserialize, Serialize};

use super::MEMBERS_MAX;
use super::plan::PlanId;
use super::resize::ResizeError;
use crate::access::UserError;
use crate::hash::HashId;
use crate::index::{PartitionId, RingSize};
use crate::member::MemberStatus;
use crate::ring::NodeName;
use crate::rollout::RolloutError;
use crate::service::ServiceError;

/// Why the cluster map rejects an event. The messages are shown to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MapError {
    /// The event that creates the cluster was repeated, or another event came before it.
    #[error(
        "the event that creates the cluster must be the first cluster map event and cannot be \
             repeated"
    )]
    NotTheBeginning,
    /// The node is not a member of the cluster.
    #[error("{node} is not a member of the cluster; `host cluster status` lists the members")]
    NotMember {
        /// The node.
        node: NodeName,
    },
    /// Another node already has this name.
    #[error(
        "the cluster has another node named {node}; start this node with a different --name and a \
         separate data directory"
    )]
    NameTaken {
        /// The node name that is already in use.
        node: NodeName,
    },
    /// The cluster has reached its member limit.
    #[error(
        "the cluster has {MEMBERS_MAX} members already, including joining ones; `host cluster \
         clear` cancels pending joins"
    )]
    TooManyMembers,
    /// The joining node's ring size or hash differs from the cluster's.
    #[error(
        "the cluster's ring has {wanted} partitions and hash {wanted_hash}, but {node} has {found} \
         partitions and hash {hash}. To join without the node's keys, start it with --join and a \
         new data directory. To keep the keys, the hashes must match: start the node alone and \
         double or halve its ring with `host cluster resize` until it has {wanted} partitions"
    )]
    OtherRing {
        /// The node.
        node: NodeName,
        /// The cluster's ring size.
        wanted: RingSize,
        /// The cluster's hash function.
        wanted_hash: HashId,
        /// The node's ring size.
        found: RingSize,
        /// The node's hash function.
        hash: HashId,
    },
    /// The node cannot be marked down, because no other valid member has a weight above 0.
    #[error("{node} is the only member that may own partitions; let another node join first")]
    OnlyMember {
        /// The node.
        node: NodeName,
    },
    /// The member's status does not allow the change.
    #[error("{node} is {status}, so it cannot be {wanted}")]
    Status {
        /// The member's name.
        node: NodeName,
        /// The member's current status.
        status: MemberStatus,
        /// The requested member status or action.
        wanted: String,
    },
    /// The node named as a replacement is not a joining node.
    #[error(
        "{by} is {status}; only a joining node can replace a member, so add the replacement with \
         `host cluster join` first"
    )]
    NotJoining {
        /// The proposed replacement node.
        by: NodeName,
        /// The membership status of node `by`.
        status: MemberStatus,
    },
    /// The joining node already replaces another member.
    #[error("{by} already replaces {node}; `host cluster clear` discards all staged changes")]
    AlreadyReplacement {
        /// The replacement node.
        by: NodeName,
        /// The node that `by` replaces.
        node: NodeName,
    },
    /// No change is staged, so there is nothing to plan.
    #[error("nothing is staged; stage a change first, such as `host cluster join`")]
    NothingStaged,
    /// The plan is outdated: a commit would now have a different effect.
    #[error(
        "plan {found} is outdated, the current plan is {current}; run `host cluster plan` again"
    )]
    StalePlan {
        /// The id of the plan that the caller tried to commit.
        found: PlanId,
        /// The id of the current plan.
        current: PlanId,
    },
    /// The staged changes would leave no member to own partitions.
    #[error(
        "the staged changes would leave no member to own partitions, because every member is \
         leaving, is down or has weight 0; add another node, or discard the changes with `host \
         cluster clear`"
    )]
    NobodyLeft,
    /// The location name is invalid.
    #[error("a location must have 1 to 128 visible characters")]
    Location,
    /// The transfer has finished, or a newer attempt has begun.
    #[error("partition {partition} has no transfer in progress with attempt number {attempt}")]
    NoTransfer {
        /// The partition.
        partition: PartitionId,
        /// The attempt number.
        attempt: u64,
    },
    /// A rollout event was rejected.
    #[error(transparent)]
    Rollout(#[from] RolloutError),
    /// The ring cannot be resized, or a resize in progress blocks the change.
    #[error(transparent)]
    Resize(#[from] ResizeError),
    /// A service cannot be deployed, changed or removed.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// A user cannot be added, changed or removed.
    #[error(transparent)]
    User(#[from] UserError),
}

/// Creates an error for which [`MapError`] has no variant. `reason` is shown to operators.
pub(super) fn refused(reason: impl Into<String>) -> MapError {
    ServiceError::Setting(reason.into()).into()
}
