//! Shadow runs, in which a second version of a guest executes live commands and its effects are
//! discarded.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vnode_ring::rollout::shadow::{self, Side};

use crate::encoding::string_enum;

/// The query of `POST /v1/services/{service}/shadow`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct ShadowQuery {
    /// Comma-separated partitions to shadow; by default a few that are spread over the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(example = "3,7")]
    pub partitions: Option<String>,
    /// The percentage of this node's partitions to shadow; an alternative to `partitions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
    /// How long to run, in milliseconds; 30 seconds by default and one day at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
}

/// How a shadow version compares with the running one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ShadowReport {
    /// The service.
    pub service: String,
    /// The node that performs the shadow run.
    pub node: String,
    /// Whether the shadow still runs.
    pub state: ShadowState,
    /// Why the shadow ended, if it has.
    pub why: Option<String>,
    /// The version that serves clients.
    pub running: GuestVersion,
    /// The version under test.
    pub shadow: GuestVersion,
    /// The partitions whose commands are also run by the shadow version.
    pub partitions: Vec<u16>,
    /// The requested duration of the shadow run.
    pub for_milliseconds: u64,
    /// How long the shadow has run.
    pub ran_milliseconds: u64,
    /// The comparison counts, summed over all commands.
    pub total: Tally,
    /// The comparison results for each command.
    pub commands: Vec<ComparedCommand>,
    /// The commands that cannot be compared.
    pub not_compared: Vec<SkippedCommand>,
    /// Examples of calls for which the two versions produced different results.
    pub examples: Vec<Difference>,
    /// The peak memory of one instance of each version.
    pub memory_bytes: PeakMemory,
    /// The state of the shadow on each partition.
    pub vnodes: Vec<ShadowVnode>,
}

string_enum! {
    /// The state of a shadow run. The state `given up` is reported only for individual vnodes, and
    /// means that the shadow version failed too often on that vnode.
    ShadowState {
        Running = "running",
        Ended = "ended",
        GivenUp = "given up",
    }
}

/// Identifies a version of a guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct GuestVersion {
    /// The version that the guest declares.
    pub version: String,
    /// The SHA-256 of the component, in hexadecimal.
    pub digest: String,
}

/// The counters from running the same commands on two guest versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tally {
    /// Number of commands that both versions ran to completion.
    pub compared: u64,
    /// Number of commands for which the two versions produced different replies or different
    /// writes.
    pub differ: u64,
    /// Number of commands for which the two versions produced different replies.
    pub replies_differ: u64,
    /// Number of commands for which the two versions produced different writes.
    pub effects_differ: u64,
    /// Number of commands to which the shadow version replied with an error.
    pub errors: u64,
    /// Number of calls in which the shadow version trapped.
    pub traps: u64,
    /// Number of calls in which the shadow version exceeded its time budget.
    pub overruns: u64,
}

impl From<&shadow::Tally> for Tally {
    fn from(tally: &shadow::Tally) -> Self {
        Self {
            compared: tally.compared,
            differ: tally.differ,
            replies_differ: tally.replies,
            effects_differ: tally.effects,
            errors: tally.errors,
            traps: tally.traps,
            overruns: tally.overruns,
        }
    }
}

/// The results of comparing the two guest versions on one command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ComparedCommand {
    /// The comparison counts for the command.
    #[serde(flatten)]
    pub tally: Tally,
    /// The name of the command.
    pub command: String,
    /// The execution time in each version.
    pub microseconds: Timings,
}

/// The execution time of a command in both versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Timings {
    /// The execution time in the version that serves clients.
    pub running: Timing,
    /// The execution time in the shadow version.
    pub shadow: Timing,
}

/// Execution times in microseconds. The fields are null if there were no calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Timing {
    /// The mean execution time.
    pub mean: Option<f64>,
    /// The median.
    pub p50: Option<f64>,
    /// The 99th percentile.
    pub p99: Option<f64>,
}

/// A command whose results cannot be compared between guest versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SkippedCommand {
    /// The name of the command.
    pub command: String,
    /// Why the command cannot be compared.
    pub why: String,
}

/// One call in which the versions differed. Client data is escaped and truncated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Difference {
    /// The name of the command.
    pub command: String,
    /// The first key of the call.
    pub key: String,
    /// Whether the replies or the writes of the two versions differed.
    pub what: DifferenceKind,
    /// The result of the running version.
    pub running: String,
    /// The result of the shadow version.
    pub shadow: String,
}

string_enum! {
    /// Which part of a call's result differed between the two versions: the reply or the writes.
    DifferenceKind {
        Reply = "reply",
        Effects = "effects",
    }
}

impl From<&shadow::Difference> for Difference {
    fn from(difference: &shadow::Difference) -> Self {
        Self {
            command: difference.command.clone(),
            key: difference.key.clone(),
            what: match difference.what {
                Side::Reply => DifferenceKind::Reply,
                Side::Effects => DifferenceKind::Effects,
            },
            running: difference.running.clone(),
            shadow: difference.shadow.clone(),
        }
    }
}

/// The peak memory of one instance, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PeakMemory {
    /// The peak memory of the running version.
    pub running: u64,
    /// The peak memory of the shadow version.
    pub shadow: u64,
}

/// The state of the shadow on one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ShadowVnode {
    /// The partition.
    pub partition: u16,
    /// The state of the shadow on this partition.
    pub state: ShadowState,
    /// The failure that stopped the shadow, if any.
    pub why: Option<String>,
}
