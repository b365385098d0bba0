//! Running a guest command.

mod arguments;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

pub use self::arguments::{Argument, Arguments, Binary};
use crate::ring::ReplicaKind;

/// The arguments and options of a command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CommandRequest {
    /// The arguments, without the name of the command.
    #[serde(default)]
    #[schema(value_type = Vec<Argument>, example = json!(["key", "value"]))]
    pub args: Arguments,
    /// Stream the reply of a coverage command as JSON lines. Cannot be combined with the other
    /// options.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stream: bool,
    /// Whether to return a trace of what each vnode did.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trace: bool,
    /// A timeout in milliseconds that overrides the node's request timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub timeout_ms: Option<u32>,
    /// Number of replicas to use, at most the service's replica count.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub n: Option<u8>,
    /// Number of replicas that a read waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub r: Option<u8>,
    /// Number of replicas that a write waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub w: Option<u8>,
    /// Number of replicas in a read quorum that must be partition owners and not fallbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub pr: Option<u8>,
    /// Number of replicas in a write quorum that must be partition owners and not fallbacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub pw: Option<u8>,
    /// Number of replicas that must sync a write to disk before it is acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub dw: Option<u8>,
    /// Minimum number of distinct nodes among the replicas of a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub node_confirms: Option<u8>,
    /// Accept the reply of a coverage command even if some partitions are unavailable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The reply of a command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CommandReply {
    /// The reply. Bytes that are not UTF-8 appear as `{"base64": "…"}`.
    pub value: Value,
    /// The steps that each vnode performed. Present only if the request set `trace`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub replicas: Option<Vec<TraceStep>>,
}

/// What one vnode did for a traced command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TraceStep {
    /// The node of the vnode.
    pub node: String,
    /// The partition of the vnode.
    pub partition: u16,
    /// Whether the node owns the partition.
    pub kind: ReplicaKind,
    /// `ok`, or the error code (the first word of the error message).
    pub outcome: String,
    /// The time from the request to the vnode's response, in microseconds.
    pub microseconds: u64,
    /// The version of the guest; null if the vnode has not answered.
    pub version: Option<String>,
}

/// One line of a streamed reply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum StreamLine {
    /// Items from one partition.
    Items {
        /// The node that sent the items.
        node: String,
        /// The partition that the items belong to.
        partition: u16,
        /// The items of the reply that this partition produced.
        #[schema(value_type = Vec<Value>)]
        items: Value,
        /// The version of the guest that produced the items.
        version: String,
    },
    /// The command failed, so the reply sent so far is incomplete.
    Failed {
        /// What went wrong.
        error: CommandError,
    },
}

/// An error as a Redis client would see it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CommandError {
    /// The error code, which is the first word of the error.
    pub code: String,
    /// The error message that follows the code.
    pub message: String,
}
