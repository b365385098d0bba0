//! Services, their commands and their vnodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vnode_protocol::descriptor::{self, CommandSpec};

use crate::encoding::string_enum;
use crate::legacy::with_successor;
use crate::ring::ReplicaKind;
use crate::rollout::{Release, Rollout};

/// The services of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Services {
    /// The services that clients can call, oldest first.
    pub services: Vec<Service>,
    /// The services that were removed but whose rows have not been deleted.
    pub removed: Vec<Service>,
}

/// One service and its guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Service {
    /// The name of the service.
    pub name: String,
    /// The version of the guest.
    pub version: String,
    /// The SHA-256 of the component, in hexadecimal.
    pub digest: String,
    /// The commands of the guest.
    pub commands: Vec<Command>,
    /// Number of replicas of each key.
    pub n: u32,
    /// Number of replicas that a read waits for.
    pub r: u32,
    /// Number of replicas that a write waits for.
    pub w: u32,
    /// Further requirements on the replicas of read and write quorums.
    pub demands: Demands,
    /// How concurrent versions of a value are resolved.
    pub merge: MergePolicy,
    /// The oldest schema version of stored values that the guest can read.
    pub schema_reads_from: u32,
    /// The schema version that the guest writes.
    pub schema_writes: u32,
    /// The number of partitions.
    pub partitions: u16,
    /// The guest versions recorded in the cluster map; null if the map does not have them yet.
    pub versions: Option<Versions>,
    /// The id of the service, which stays the same until it is purged. Null until the service has
    /// been added to the cluster map.
    pub id: Option<u64>,
    /// The configuration that the guest reads through `wasi:config`.
    pub config: BTreeMap<String, String>,
    /// The service's own limits, which are lower than those of the nodes.
    pub limits: ServiceLimits,
    /// The commands that clients must call as `SERVICE.COMMAND`, because the short name is taken.
    pub qualified_commands: Vec<String>,
    /// How the service is replicated. A strong service ignores `r`, `w` and `demands`.
    pub consistency: Consistency,
    /// How the service's keys are spread over the ring.
    pub placement: Placement,
    /// For a strong service: its ranges, grouped by their in-sync sets.
    pub in_sync: Vec<InSyncSet>,
    /// The URL prefixes that the guest may call.
    pub allow_http: Vec<String>,
}

string_enum! {
    /// How a service is replicated. The value is `converting` while a causal service is being
    /// converted to strong.
    Consistency from vnode_ring::service::Mode {
        Causal = "causal",
        Converting = "converting",
        Strong = "strong",
    }
}

string_enum! {
    /// How the keys of a service are spread over the ring. `single` keeps all keys in one range.
    Placement from vnode_ring::service::Placement {
        Sharded = "sharded",
        Single = "single",
    }
}

/// The ranges of a strong service that share one in-sync set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct InSyncSet {
    /// The nodes that have every acknowledged write. The primary is listed first.
    pub members: Vec<String>,
    /// The ranges, each identified by its partition number.
    pub ranges: Vec<u16>,
}

/// The limits of one service. Where a limit is null, the node's limit applies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ServiceLimits {
    /// The timeout for a command's reply, in milliseconds.
    pub request_timeout_ms: Option<u64>,
    /// The maximum time that one command may run inside the guest, in milliseconds.
    pub command_budget_ms: Option<u64>,
    /// The memory limit of one guest instance, in bytes.
    pub memory_bytes: Option<u64>,
    /// How long the tombstones of deleted and expired keys are kept, in milliseconds.
    pub tombstone_grace_ms: Option<u64>,
    /// The number of failures after which a timer, message or HTTP request becomes a dead letter.
    pub delivery_attempts: Option<u64>,
}

with_successor! {

/// The service settings to change. Used as the body of a `PATCH` request, and as the query string
/// of a deploy request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct ServiceChange {
    /// `causal` or `strong`. Making a service strong converts its rows, and cannot be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub consistency: Option<Consistency>,
    /// `sharded` or `single`, for a new strong service. It cannot change later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub placement: Option<Placement>,
    /// Number of replicas of each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<u32>,
    /// Number of replicas that a read waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r: Option<u32>,
    /// Number of replicas that a write waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub w: Option<u32>,
    /// Number of replicas in a read quorum that must be partition owners and not fallbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pr: Option<u32>,
    /// Number of replicas in a write quorum that must be partition owners and not fallbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pw: Option<u32>,
    /// Number of replicas that must sync a write to disk before it is acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dw: Option<u32>,
    /// Minimum number of distinct nodes among the replicas of a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_confirms: Option<u32>,
    /// The timeout for a command's reply, in milliseconds; 0 resets it to the node's limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_timeout_ms: Option<u64>,
    /// The maximum time that one command may run inside the guest, in milliseconds; 0 resets it to
    /// the node's limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command_budget_ms: Option<u64>,
    /// The memory limit of one guest instance, in bytes; 0 resets it to the node's limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// How long the tombstones of deleted and expired keys are kept, in milliseconds; 0 resets it
    /// to the node's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tombstone_grace_ms: Option<u64>,
    /// The number of failures after which a timer, message or HTTP request becomes a dead letter; 0
    /// resets it to 12.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_attempts: Option<u64>,
    /// URL prefixes that the guest may call from now on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_http: Vec<String>,
    /// URL prefixes to remove from the allowed list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_http: Vec<String>,
    /// Configuration entries to set, each as `KEY=VALUE`. In a query string, repeat the parameter
    /// for each entry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set: Vec<String>,
    /// Keys of the configuration to delete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unset: Vec<String>,
}

/// The query of a deploy request.
pub struct DeployQuery {
    ..,
    /// Where the web listener serves the service, as HOST/PREFIX
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
}

}

/// The query of `DELETE /v1/services/{service}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RemoveQuery {
    /// Delete the rows as well. This cannot be undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

/// The response to removing a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Removed {
    /// The name of the service.
    pub name: String,
    /// Whether the service's rows are deleted.
    pub purged: bool,
}

/// Additional requirements on the replicas of a quorum. A value of 0 disables a requirement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Demands {
    /// Number of replicas in a read quorum that must be partition owners and not fallbacks.
    pub pr: u32,
    /// Number of replicas in a write quorum that must be partition owners and not fallbacks.
    pub pw: u32,
    /// Number of replicas that must sync a write to disk before it is acknowledged.
    pub dw: u32,
    /// Minimum number of distinct nodes among the replicas of a quorum.
    pub node_confirms: u32,
}

string_enum! {
    /// How concurrent versions of a value are resolved.
    MergePolicy from descriptor::MergePolicy {
        LastWrite = "last-write",
        Siblings = "siblings",
        Custom = "custom",
    }
}

/// One command of a guest, with its call counts on the queried node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Command {
    /// The name, in upper case.
    pub name: String,
    /// A one-line description.
    pub summary: String,
    /// The arguments, in the notation of the Redis documentation.
    pub syntax: String,
    /// The number of arguments including the command name; -N means N or more.
    pub arity: i32,
    /// How the command is routed.
    pub kind: CommandKind,
    /// The arguments that are keys, if any.
    pub keys: Option<KeyRange>,
    /// Whether the command never reads the values of its keys.
    pub blind: bool,
    /// How the replies of several vnodes are combined.
    pub aggregate: Aggregate,
    /// Number of replicas of each key; null for the service's setting.
    pub n: Option<u32>,
    /// Number of replicas that a read waits for; null for the service's setting.
    pub r: Option<u32>,
    /// Number of replicas that a write waits for; null for the service's setting.
    pub w: Option<u32>,
    /// Number of calls since the node started.
    pub calls: u64,
    /// Number of calls that failed.
    pub errors: u64,
}

/// Converts a command's declaration, with its call counts at zero.
impl From<&CommandSpec> for Command {
    fn from(spec: &CommandSpec) -> Self {
        Self {
            name: spec.name.clone(),
            summary: spec.summary.clone(),
            syntax: spec.syntax.clone(),
            arity: spec.arity,
            kind: spec.kind.into(),
            keys: spec.keys.as_ref().map(|keys| KeyRange {
                first: keys.first,
                last: keys.last,
                step: keys.step,
                prefix: keys.prefix.clone(),
            }),
            blind: spec.blind,
            aggregate: spec.aggregate.into(),
            n: spec.quorum.n,
            r: spec.quorum.r,
            w: spec.quorum.w,
            calls: 0,
            errors: 0,
        }
    }
}

string_enum! {
    /// How a command is routed.
    CommandKind from descriptor::CommandKind {
        Read = "read",
        Write = "write",
        Each = "each",
        Coverage = "coverage",
        CoverageWrite = "coverage-write",
        Any = "any",
    }
}

string_enum! {
    /// How the replies of several vnodes are combined.
    Aggregate from descriptor::Aggregate {
        Single = "single",
        Sum = "sum",
        Concat = "concat",
        AllOk = "all-ok",
        Cursor = "cursor",
    }
}

/// The arguments of a command that are keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct KeyRange {
    /// The position of the first key, at least 1.
    pub first: u32,
    /// The position of the last key; -1 is the last argument.
    pub last: i32,
    /// The number of argument positions from one key to the next.
    pub step: u32,
    /// Text that is put in front of a key before it is hashed.
    pub prefix: String,
}

/// The guest versions of a service across the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Versions {
    /// The version that the last finalized rollout installed, or the service's first version if no
    /// rollout has been finalized.
    pub current: Release,
    /// The guest versions that the service ran earlier.
    pub past: Vec<Release>,
    /// The number of partitions that run each version.
    pub running: BTreeMap<String, usize>,
    /// The guest version that each partition runs, in ring order.
    pub partitions: Vec<String>,
    /// The current or last rollout. Its `gate` field is not filled in here.
    pub rollout: Option<Rollout>,
}

/// The query of `GET /v1/vnodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct VnodesQuery {
    /// The name of a member; by default the node that receives the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// The vnodes of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Vnodes {
    /// The vnodes that this node owns, and those in which it holds rows for other nodes.
    pub vnodes: Vec<Vnode>,
}

/// One partition of one service on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Vnode {
    /// The service.
    pub service: String,
    /// The partition.
    pub partition: u16,
    /// The node.
    pub node: String,
    /// The vnode's current state.
    pub state: VnodeState,
    /// Whether the node owns the partition.
    pub kind: ReplicaKind,
    /// Why the vnode is down.
    pub why: Option<String>,
    /// The number of queued commands.
    pub mailbox: usize,
    /// The guest version that the vnode runs.
    pub version: String,
    /// The number of live rows.
    pub objects: u64,
    /// The size of the live rows in bytes.
    pub bytes: u64,
    /// The memory of the vnode's guest instance in bytes.
    pub guest_memory_bytes: usize,
    /// Number of times that the guest trapped.
    pub traps: u64,
    /// Number of times that the guest was restarted.
    pub restarts: u64,
    /// Number of times that the guest exceeded its time budget.
    pub overruns: u64,
}

string_enum! {
    /// The state of a vnode. The state is `working` while the vnode runs a long call on a separate
    /// thread.
    VnodeState {
        Running = "running",
        Working = "working",
        Down = "down",
    }
}
