//! Changes to the membership and the ring.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vnode_ring::Staged;

use crate::encoding::{present, string_enum};

string_enum! {
    /// The kind of a cluster change.
    ChangeAction {
        Join = "join",
        Leave = "leave",
        Replace = "replace",
        ForceReplace = "force-replace",
        ForceRemove = "force-remove",
        Down = "down",
        Location = "location",
        Weight = "weight",
        Resize = "resize",
    }
}

/// A change to stage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeRequest {
    /// The kind of change.
    pub action: ChangeAction,
    /// The member to change; by default the node that receives the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub node: Option<String>,
    /// For `join`: the peer or HTTP address of a member of the cluster to join.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    #[schema(example = "127.0.0.1:7380")]
    pub address: Option<String>,
    /// For `replace` and `force-replace`: the joining node that takes over.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub by: Option<String>,
    /// For `location`: the new location; null or absent to clear it.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<String>)]
    pub location: Option<Option<String>>,
    /// For `weight`: the member's relative share of the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub weight: Option<u16>,
    /// For `resize`: the new number of partitions, which must be twice or half the current number.
    /// Passing the current number cancels a resize in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ring_size: Option<u16>,
}

/// A change to one member, or to the ring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Change {
    /// The kind of change.
    pub action: ChangeAction,
    /// The member that the change applies to.
    pub node: String,
    /// For `replace` and `force-replace`: the node that takes over.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub by: Option<String>,
    /// For `location`: the new location, or null to clear it.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<String>)]
    pub location: Option<Option<String>>,
    /// For `weight`: the new weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub weight: Option<u16>,
    /// For `resize`: the new number of partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ring_size: Option<u16>,
}

impl Change {
    /// Creates a change that has no parameters.
    pub fn new(action: ChangeAction, node: impl ToString) -> Self {
        Self {
            action,
            node: node.to_string(),
            ..Self::default()
        }
    }
}

impl From<&Staged> for Change {
    fn from(staged: &Staged) -> Self {
        use vnode_ring::Change as Kind;
        let plain = |action| Self::new(action, &staged.node);
        match &staged.change {
            Kind::Join => plain(ChangeAction::Join),
            Kind::Leave => plain(ChangeAction::Leave),
            Kind::ForceRemove => plain(ChangeAction::ForceRemove),
            Kind::Replace { by } => Self {
                by: Some(by.to_string()),
                ..plain(ChangeAction::Replace)
            },
            Kind::ForceReplace { by } => Self {
                by: Some(by.to_string()),
                ..plain(ChangeAction::ForceReplace)
            },
            Kind::Location(location) => Self {
                location: Some(location.clone()),
                ..plain(ChangeAction::Location)
            },
            Kind::Weight(weight) => Self {
                weight: Some(*weight),
                ..plain(ChangeAction::Weight)
            },
            Kind::Resize { partitions, .. } => Self {
                ring_size: Some(*partitions),
                ..plain(ChangeAction::Resize)
            },
        }
    }
}

/// The result of a change request. Which fields are present depends on the action.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ChangeOutcome {
    /// The change.
    #[serde(flatten)]
    pub change: Change,
    /// For `join`: the address that was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub address: Option<String>,
    /// For `join`: whether the node rejoined as an existing member. In that case no plan has to be
    /// committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub returned: Option<bool>,
    /// For `leave`: whether the queried node has cancelled its own pending join and is stopping.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub gives_up: Option<bool>,
    /// The version of the cluster map after the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub epoch: Option<u64>,
    /// Whether the change is staged, and takes effect only when a plan is committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub staged: Option<bool>,
    /// For `leave` of a joining node: whether the cluster has removed the node's staged join.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub withdrawn: Option<bool>,
}

/// The result of discarding the staged changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Cleared {
    /// The changes that remain staged, which is always an empty list.
    pub staged: Vec<Change>,
    /// The nodes whose joins were discarded. These nodes stop.
    pub withdrawn: Vec<String>,
    /// The version of the cluster map afterwards.
    pub epoch: u64,
}
