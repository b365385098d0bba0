//! Workflows and their steps. Times are in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

/// The newest workflows of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Workflows {
    /// The newest of those that match the query, newest first.
    pub workflows: Vec<Workflow>,
    /// The number of workflows in each state, whatever the query selects.
    pub counts: BTreeMap<String, u64>,
    /// False if `within_ms` ran out before all were read.
    pub complete: bool,
}

/// The query of a request that lists workflows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct WorkflowsQuery {
    /// Only those in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Only those with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// How many to list, from 1 to 10 000; 100 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Stop reading after this time. A listing reads all rows of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within_ms: Option<u64>,
}

/// The states of a workflow.
pub const STATES: [&str; 5] = ["running", "stuck", "completed", "failed", "cancelled"];

/// One workflow, without its steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Workflow {
    /// Its id.
    pub id: String,
    /// The name of its code.
    pub name: String,
    /// `running`, `stuck`, `completed`, `failed` or `cancelled`.
    pub state: String,
    /// When it was started, or last continued as new.
    pub started_at_ms: u64,
    /// When it finished; null if it has not.
    pub finished_at_ms: Option<u64>,
    /// The number of steps that it has begun.
    pub step_count: usize,
    /// Why it is stuck, or the error that it has returned.
    pub error: Option<String>,
}

/// One workflow with its steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WorkflowDetails {
    /// What a listing shows.
    #[serde(flatten)]
    pub workflow: Workflow,
    /// Its arguments after the id.
    pub args: Vec<Value>,
    /// What it has returned; null unless it has completed.
    pub result: Value,
    /// Whether it has been cancelled, whatever its code has made of that.
    pub cancel_requested: bool,
    /// The names of the events that it has not taken, oldest first.
    pub unread_events: Vec<String>,
    /// Its steps, in the order in which they began.
    pub steps: Vec<WorkflowStep>,
}

/// One step of a workflow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WorkflowStep {
    /// Its name, followed by `#2` for the second step of that name, and so on.
    pub name: String,
    /// `call`, `http`, `sleep`, `event` or `patch`.
    pub kind: String,
    /// The command of a call, the method of a request, or the name of an event.
    pub target: String,
    /// `waiting`, `running`, `retrying`, `completed`, `failed` or `abandoned`.
    pub state: String,
    /// The number of attempts that have begun.
    pub attempts: u32,
    /// When it began.
    pub begun_at_ms: u64,
    /// When its sleep ends, or its next attempt begins.
    pub due_at_ms: Option<u64>,
    /// When the workflow got its result.
    pub finished_at_ms: Option<u64>,
    /// Its result; null unless it has completed.
    pub result: Value,
    /// Its error, or that of its last attempt that failed.
    pub error: Option<String>,
}

/// An event for a workflow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkflowEvent {
    /// Its name.
    pub event: String,
    /// Its payload: JSON as text, or the bare text of a string.
    #[serde(default)]
    pub payload: String,
}

/// The query of a request that is refused by default, because it leaves a workflow's work undone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
#[non_exhaustive]
pub struct ForceQuery {
    /// Go ahead although a workflow is running.
    pub force: bool,
}
