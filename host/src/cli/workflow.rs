//! `host workflow`: lists, shows and controls the workflows of a service.

use std::time::{Duration, UNIX_EPOCH};

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use vnode_api::workflows::{
    STATES, WorkflowDetails, WorkflowEvent, WorkflowStep, Workflows, WorkflowsQuery,
};

use super::output::Session;
use super::report::Exit;
use super::rollout::long_timeout_client;
use super::service_args::name;
use super::table::Table;
use crate::text::one_line;

/// The length of a value or an error in a table. JSON output is not truncated.
const CELL_CHARS_MAX: usize = 100;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the newest workflows, and count them by state
    List {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Only those in this state
        #[arg(long, value_parser = PossibleValuesParser::new(STATES))]
        state: Option<String>,
        /// Only those with this name
        #[arg(long)]
        name: Option<String>,
        /// How many to list
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Show a workflow and each of its steps
    Show(Named),
    /// Send an event, which the workflow keeps until it asks for it
    Signal {
        #[command(flatten)]
        workflow: Named,
        /// Name of the event
        event: String,
        /// JSON, or the bare text of a string
        #[arg(default_value = "null")]
        payload: String,
    },
    /// Fail the steps that a workflow waits for with CANCELLED, so that it can compensate
    Cancel(Named),
    /// Continue a workflow that is stuck, backs off, or has failed with its last step
    Retry(Named),
    /// End a workflow without running its code, so that nothing is compensated
    Terminate {
        #[command(flatten)]
        workflow: Named,
        /// End it even if it is neither stuck nor cancelled
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// Name of the service
    #[arg(value_parser = name)]
    service: String,
    /// Id of the workflow
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
}

impl Named {
    fn path(&self, action: &str) -> String {
        let id = utf8_percent_encode(&self.id, NON_ALPHANUMERIC);
        format!("/v1/services/{}/workflows/{id}{action}", self.service)
    }
}

pub(super) fn run(session: &mut Session<'_>, command: &Command) -> anyhow::Result<Exit> {
    let client = long_timeout_client(session)?;
    let body = match command {
        Command::List {
            service,
            state,
            name,
            limit,
        } => {
            let query = WorkflowsQuery {
                state: state.clone(),
                name: name.clone(),
                limit: Some(*limit),
                within_ms: None,
            };
            client.get_with(&format!("/v1/services/{service}/workflows"), &query)?
        }
        Command::Show(workflow) => client.get(&workflow.path(""))?,
        Command::Signal {
            workflow,
            event,
            payload,
        } => {
            let (event, payload) = (event.clone(), payload.clone());
            client.post(&workflow.path("/signal"), &WorkflowEvent { event, payload })?
        }
        Command::Cancel(workflow) => client.post(&workflow.path("/cancel"), &json!({}))?,
        Command::Terminate { workflow, force } => client.post(
            &workflow.path(&format!("/terminate?force={force}")),
            &json!({}),
        )?,
        Command::Retry(workflow) => client.post(&workflow.path("/retry"), &json!({}))?,
    };
    match command {
        _ if session.wants_json() => session.print_json(&body)?,
        Command::List { .. } => session.print(&listing(client.view(&body)?))?,
        _ => session.print(&details(&client.view(&body)?))?,
    }
    Ok(Exit::Ok)
}

fn listing(
    Workflows {
        workflows, counts, ..
    }: Workflows,
) -> String {
    let counted = |state| Some(format!("{} {state}", counts.get(state)?));
    let counts = match Vec::from_iter(STATES.into_iter().filter_map(counted)).join(", ") {
        none if none.is_empty() => return "no workflows\n".into(),
        counts => counts,
    };
    if workflows.is_empty() {
        return format!("none of the workflows match; in all: {counts}\n");
    }
    let mut table = Table::new(&["ID", "NAME", "STATE", "STARTED", ">STEPS", "ERROR"]);
    for one in workflows {
        let (error, steps) = (
            cell(&one.error.unwrap_or_default()),
            one.step_count.to_string(),
        );
        table.row([
            cell(&one.id),
            one.name,
            one.state,
            time(one.started_at_ms),
            steps,
            error,
        ]);
    }
    format!("{table}\nin all: {counts}\n")
}

fn details(details: &WorkflowDetails) -> String {
    let workflow = &details.workflow;
    let is_cancelling = details.cancel_requested && workflow.finished_at_ms.is_none();
    let args = Vec::from_iter(details.args.iter().map(text));
    let facts = [
        (
            "workflow",
            Some(format!("{} {}", workflow.name, workflow.id)),
        ),
        (
            "state",
            Some(workflow.state.clone() + if is_cancelling { ", cancelling" } else { "" }),
        ),
        ("arguments", Some(args.join(" "))),
        ("started", Some(time(workflow.started_at_ms))),
        ("finished", workflow.finished_at_ms.map(time)),
        (
            "result",
            (workflow.state == "completed").then(|| text(&details.result)),
        ),
        ("error", workflow.error.clone()),
        ("unread", Some(details.unread_events.join(", "))),
    ];
    let line = |(label, value): (&str, Option<String>)| {
        Some(format!(
            "{label:<11}{}\n",
            one_line(&value.filter(|one| !one.is_empty())?)
        ))
    };
    let facts: String = facts.into_iter().filter_map(line).collect();
    if details.steps.is_empty() {
        return facts;
    }
    let mut table = Table::new(&["STEP", "DOES", "STATE", ">ATTEMPTS", "BEGUN", "OUTCOME"]);
    for step in &details.steps {
        let (does, attempts) = (
            format!("{} {}", step.kind, step.target),
            step.attempts.to_string(),
        );
        let (state, begun) = (step.state.clone(), time(step.begun_at_ms));
        table.row([
            cell(&step.name),
            cell(&does),
            state,
            attempts,
            begun,
            cell(&outcome(step)),
        ]);
    }
    format!("{facts}\n{table}")
}

fn outcome(step: &WorkflowStep) -> String {
    let due = step.due_at_ms.map(|ms| format!("until {}", time(ms)));
    match step.state.as_str() {
        "completed" => text(&step.result),
        _ => Vec::from_iter(due.into_iter().chain(step.error.clone())).join(": "),
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn cell(text: &str) -> String {
    one_line(text.trim_end())
        .chars()
        .take(CELL_CHARS_MAX)
        .collect()
}

fn time(ms: u64) -> String {
    /// The last time that RFC 3339 can express.
    const LATEST_MS: u64 = 253_402_300_799_000;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(LATEST_MS)))
        .to_string()
}
