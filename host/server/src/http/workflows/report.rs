//! Converts the log of a workflow to the types of the API.

use serde_json::Value as Json;
use vnode_api::workflows::{Workflow, WorkflowDetails, WorkflowStep};
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_workflow::{Entry, Head, Kind, Log, Phase, State, error_text};

pub(in crate::http) fn summary(head: &Head) -> Workflow {
    Workflow {
        id: String::from_utf8_lossy(head.id()).into_owned(),
        name: head.name.clone(),
        state: head.state_name().into(),
        started_at_ms: head.started_ms,
        finished_at_ms: match head.state {
            State::Finished { at_ms, .. } => Some(at_ms),
            _ => None,
        },
        step_count: head.steps,
        error: head.error(),
    }
}

pub(super) fn details(Log { head, entries }: &Log) -> WorkflowDetails {
    let args = head.args.iter().skip(1);
    WorkflowDetails {
        workflow: summary(head),
        args: args.map(|arg| Value::bulk(arg.clone()).to_json()).collect(),
        result: head.value().map(json).unwrap_or_default(),
        cancel_requested: head.is_cancelled(),
        unread_events: head.events.iter().map(|event| event.name.clone()).collect(),
        steps: entries.iter().map(step).collect(),
    }
}

fn step(entry: &Entry) -> WorkflowStep {
    let error = entry.result().and_then(error_text);
    let ended = if error.is_some() {
        "failed"
    } else {
        "completed"
    };
    let (state, due_at_ms, finished_at_ms) = match entry.phase {
        Phase::Waiting { until_ms } if entry.attempts > 0 => ("retrying", Some(until_ms), None),
        Phase::Waiting { until_ms } => (
            "waiting",
            (entry.kind == Kind::Sleep).then_some(until_ms),
            None,
        ),
        Phase::InFlight => ("running", None, None),
        Phase::Attempted { .. } => (ended, None, None),
        Phase::Finished { at_ms, .. } => (ended, None, Some(at_ms)),
        Phase::Abandoned => ("abandoned", None, None),
    };
    WorkflowStep {
        name: entry.label(),
        kind: entry.kind.name().into(),
        target: entry.target.clone(),
        state: state.into(),
        attempts: entry.attempts,
        begun_at_ms: entry.begun_ms,
        due_at_ms,
        finished_at_ms,
        result: entry
            .result()
            .filter(|_| error.is_none())
            .map(json)
            .unwrap_or_default(),
        error: error.or_else(|| entry.last_error.clone()),
    }
}

/// The SDKs send the reply of an internal command as JSON in a verbatim string.
fn json(result: &[u8]) -> Json {
    match Value::parse(result, &ReplyLimits::default()) {
        Ok(Value::Verbatim { text, .. }) => {
            serde_json::from_str(&text).unwrap_or(Json::String(text))
        }
        Ok(value) => value.to_json(),
        Err(_) => Json::Null,
    }
}
