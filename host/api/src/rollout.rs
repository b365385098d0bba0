//! Replacing the guest of a running service.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vnode_protocol::descriptor::changes::Changes;
use vnode_ring::rollout::gate::Sample;
use vnode_ring::rollout::shadow::Tally;

use crate::command::Binary;
use crate::encoding::string_enum;
use crate::legacy::with_successor;

/// A WebAssembly component in binary form.
#[derive(Clone, Debug, ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct Component(pub Vec<u8>);

/// The query of `POST /v1/services/{service}/rollouts`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RolloutQuery {
    /// The percentage of the ring that runs the new version first; 5 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<u8>,
    /// Switch all partitions in one stage.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_at_once: bool,
    /// How long each stage is observed, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak_ms: Option<u64>,
    /// Proceed even if the new version removes commands or cannot read some stored values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// A comma-separated list of the commands that are expected to behave differently in the new
    /// version, or `*` for all commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect_divergence: Option<String>,
    /// Only report what the rollout would do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub plan: bool,
    /// Use the new version's results without checking each command against the old version. Only a
    /// sample of the canaries' commands is compared.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unguarded: bool,
}

with_successor! {

/// The query of `POST /v1/services/{service}/rollouts/current/{action}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ActionQuery {
    /// For `rollback` only: also undo the new version's writes that were not verified against the
    /// old version. The request can safely be repeated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// All options of a [`RolloutAction`].
pub struct ControlQuery {
    ..,
    /// Go ahead even if a running workflow can then neither continue nor compensate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

}

/// The keys that the new version wrote during a guarded rollout, in commands that the old version
/// did not check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Writes {
    /// The keys that were restored to their earlier value.
    pub restored: Vec<Key>,
    /// The keys that were not restored. If a restore was requested, these keys were skipped because
    /// they have been written again or have moved to another node.
    pub kept: Vec<Key>,
    /// The reasons why the lists of keys may be incomplete.
    pub gaps: Vec<String>,
}

/// The key of a row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Key {
    /// A key that is valid UTF-8.
    Text(String),
    /// A key that is not valid UTF-8.
    Binary(Binary),
}

string_enum! {
    /// Whether the old version checks every command of the new version. The state becomes `lifted`,
    /// and checking stops, once enough commands have been compared.
    GuardState {
        Off = "off",
        On = "on",
        Lifted = "lifted",
    }
}

string_enum! {
    /// What an operator can do with a rollout. `advance` also resumes a paused one.
    RolloutAction {
        Pause = "pause",
        Advance = "advance",
        Finalize = "finalize",
        Rollback = "rollback",
    }
}

/// One version of a guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Release {
    /// The version that the guest declares.
    pub version: String,
    /// The SHA-256 of the component, in hexadecimal.
    pub digest: String,
    /// The size of the component.
    pub bytes: u64,
    /// The oldest schema of stored values that this version reads.
    pub schema_reads_from: u32,
    /// The schema that this version writes.
    pub schema_writes: u32,
    /// The oldest schema in which this version can store the values that it writes, by converting
    /// them.
    pub schema_stores_from: u32,
}

impl From<&vnode_ring::Release> for Release {
    fn from(release: &vnode_ring::Release) -> Self {
        Self {
            version: release.version.clone(),
            digest: release.digest.clone(),
            bytes: release.bytes,
            schema_reads_from: release.schema_reads_from,
            schema_writes: release.schema_writes,
            schema_stores_from: release.schema_stores_from,
        }
    }
}

/// What a rollout would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RolloutPlan {
    /// The service.
    pub service: String,
    /// The running version.
    pub from: Release,
    /// The new version.
    pub to: Release,
    /// How the commands of the two versions differ.
    pub changes: CommandChanges,
    /// Whether the rollout can be rolled back without losing data.
    pub way_back: bool,
    /// The partitions that switch to the new version first.
    pub canaries: Vec<u16>,
    /// The stages, in order.
    pub stages: Vec<PlannedStage>,
    /// How long each stage is observed.
    pub soak_milliseconds: u64,
    /// Warnings that an operator should read before starting the rollout.
    pub warnings: Vec<String>,
    /// Whether the new version migrates stored values.
    pub migrates: bool,
    /// Whether the rollout will be guarded: each command runs in both versions, and the results are
    /// compared.
    pub guarded: bool,
}

/// How the commands of two versions differ.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CommandChanges {
    /// Commands that only the new version has.
    pub added: Vec<String>,
    /// Commands that only the old version has.
    pub removed: Vec<String>,
    /// Commands whose declarations differ between the two versions.
    pub changed: Vec<ChangedCommand>,
    /// Why the rollout needs `force`; empty if it does not.
    pub needs_force: Vec<String>,
}

impl From<Changes> for CommandChanges {
    fn from(changes: Changes) -> Self {
        let changed = changes.changed.into_iter().map(|changed| ChangedCommand {
            command: changed.command,
            what: changed.what,
        });
        Self {
            added: changes.added,
            removed: changes.removed,
            changed: changed.collect(),
            needs_force: changes.needs_force,
        }
    }
}

/// A command that two versions declare differently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ChangedCommand {
    /// The name of the command.
    pub command: String,
    /// Descriptions of how the two declarations of the command differ.
    #[schema(example = json!(["arity 2 -> 3"]))]
    pub what: Vec<String>,
}

/// One stage of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedStage {
    /// The name of the stage.
    pub stage: String,
    /// The number of partitions that run the new version in this stage.
    pub partitions: u16,
}

/// The progress of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Rollout {
    /// The service.
    pub service: String,
    /// The epoch at which the rollout began.
    pub id: u64,
    /// The current version of the cluster map.
    pub epoch: u64,
    /// The guest version that the rollout replaces.
    pub from: Release,
    /// The new version.
    pub to: Release,
    /// The overall state of the rollout.
    pub state: RolloutState,
    /// The name of the current stage.
    pub stage: String,
    /// The step number of the rollout. It increases whenever the nodes have new work to do for the
    /// rollout.
    pub step: u32,
    /// The number of partitions that are assigned the new version.
    pub moved: usize,
    /// The number of partitions of the ring.
    pub partitions: u16,
    /// The partitions that switch to the new version first.
    pub canaries: Vec<u16>,
    /// The nodes that have not completed the current step.
    pub waits_for: Vec<String>,
    /// The nodes that are skipped until they are reachable again.
    pub unreachable: Vec<String>,
    /// Why the rollout is paused, if it is.
    pub paused: Option<String>,
    /// Why the rollout was rolled back, if it was.
    pub why: Option<String>,
    /// The Raft leader's assessment of whether the current stage meets the rollout's thresholds, if
    /// available.
    pub gate: Option<Gate>,
    /// How long each stage is observed.
    pub soak_milliseconds: u64,
    /// Whether all partitions switch in one stage.
    pub all_at_once: bool,
    /// Whether the rollout was started with `force`.
    pub forced: bool,
    /// The commands that are expected to behave differently in the new version; `*` means all
    /// commands.
    pub expected_divergence: Vec<String>,
    /// Whether each command also runs in the old version, to check the new version's result.
    pub guard: GuardState,
    /// The keys that the new version wrote. Set only in the response to the rollback of a guarded
    /// rollout.
    pub writes: Option<Writes>,
}

string_enum! {
    /// The state of a rollout. A rollout that is `done` can still be rolled back until it is
    /// finalized.
    RolloutState {
        Running = "running",
        Paused = "paused",
        Done = "done",
        Finalized = "finalized",
        RollingBack = "rolling-back",
        RolledBack = "rolled-back",
    }
}

/// The health check that a stage must pass.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Gate {
    /// The current result of the stage's health check.
    pub state: GateState,
    /// An explanation of the state.
    pub text: String,
    /// How long the stage has been observed.
    pub watched_milliseconds: u64,
    /// The counters of the commands that the new version ran while the stage was observed.
    pub new: GateSample,
    /// The counters of the commands that the old version ran while the stage was observed.
    pub old: GateSample,
    /// The results of comparing the new guest version with the old one. In a guarded rollout they
    /// come from the guard. Otherwise they come from a shadow run of the old version on the
    /// canaries.
    pub compared: GateComparison,
}

string_enum! {
    /// The assessment of a rollout stage.
    GateState {
        Waiting = "waiting",
        Watching = "watching",
        TooLittleTraffic = "too little traffic",
        Good = "good",
        Guarding = "guarding",
    }
}

/// The counters of the commands that one guest version ran during a stage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct GateSample {
    /// Number of commands that finished, with any outcome.
    pub commands: u64,
    /// Number of commands that were refused or failed.
    pub errors: u64,
    /// Number of commands in which the guest trapped, timed out or violated the interface.
    pub traps: u64,
    /// The 99th percentile of the latency, if known.
    pub p99_microseconds: Option<u64>,
}

impl From<&Sample> for GateSample {
    fn from(sample: &Sample) -> Self {
        Self {
            commands: sample.commands,
            errors: sample.errors,
            traps: sample.traps,
            p99_microseconds: sample.p99_us(),
        }
    }
}

/// The counters from comparing the two guest versions on the canaries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct GateComparison {
    /// Number of commands that both versions ran to completion.
    pub compared: u64,
    /// Number of commands for which the two versions produced different replies or different
    /// writes.
    pub differ: u64,
    /// Number of commands for which the two versions produced different replies.
    pub replies: u64,
    /// Number of commands for which the two versions produced different writes.
    pub effects: u64,
    /// Number of commands that the shadow version refused.
    pub errors: u64,
    /// Number of calls in which the shadow version trapped.
    pub traps: u64,
    /// Number of calls in which the shadow version exceeded its time budget.
    pub overruns: u64,
}

impl From<&Tally> for GateComparison {
    fn from(tally: &Tally) -> Self {
        Self {
            compared: tally.compared,
            differ: tally.differ,
            replies: tally.replies,
            effects: tally.effects,
            errors: tally.errors,
            traps: tally.traps,
            overruns: tally.overruns,
        }
    }
}
