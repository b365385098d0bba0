//! Lists, shows and controls workflows, and checks them against a new version.

mod delays;
pub(super) mod report;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use tokio::time::timeout;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_api::workflows::{
    ForceQuery, STATES, WorkflowDetails, WorkflowEvent, Workflows, WorkflowsQuery,
};
use vnode_protocol::resp::value::Value;
use vnode_ring::Rollout;
use vnode_runtime::secrets;
use vnode_runtime::tasks::workflows::{self, Divergence};
use vnode_wasm::Guest;
use vnode_workflow::commands::Command;

use super::Node;
use super::body::{IgnoredBody, JsonBody};
use super::problem::Problem;
use super::services::find;
use crate::shared::Shared;

const LISTED_DEFAULT: usize = 100;
const LISTED_MAX: usize = 10_000;
/// How many diverging workflows the refusal of a rollout names.
const NAMED_MAX: usize = 5;
/// How long the check may delay a rollback, which is often urgent.
const ROLLBACK_CHECK_WITHIN: Duration = Duration::from_secs(10);
const EVENT_BYTES_MAX: usize = 1 << 20;

pub(super) async fn list_workflows(
    State(node): Node,
    Path(service): Path<String>,
    query: Result<Query<WorkflowsQuery>, QueryRejection>,
) -> Result<Json<Workflows>, Problem> {
    let invalid = |why: String| {
        let hint = format!(
            "the parameters are state ({}), name, limit and within_ms",
            STATES.join(", ")
        );
        Problem::bad_request(why).hint(hint)
    };
    let Query(query) = query.map_err(|rejection| invalid(rejection.body_text()))?;
    let limit = query.limit.unwrap_or(LISTED_DEFAULT);
    if !(1..=LISTED_MAX).contains(&limit) {
        return Err(invalid(format!("the limit must be from 1 to {LISTED_MAX}")));
    }
    if let Some(state) = query.state.as_deref().filter(|one| !STATES.contains(one)) {
        return Err(invalid(format!("there is no state {state:.40?}")));
    }
    let (service, mut all) = (find(&node, &service)?, Workflows::default());
    let listing = workflows::list(node.runtime(), &service, |page| {
        for head in &page {
            *all.counts.entry(head.state_name().into()).or_default() += 1;
            if query
                .state
                .as_ref()
                .is_none_or(|state| state == head.state_name())
                && query
                    .name
                    .as_ref()
                    .is_none_or(|name| name.eq_ignore_ascii_case(&head.name))
            {
                all.workflows.push(report::summary(head));
            }
        }
        all.workflows.sort_by_key(|one| Reverse(one.started_at_ms));
        all.workflows.truncate(limit);
    });
    let within = query.within_ms.map_or(Duration::MAX, Duration::from_millis);
    let listed = timeout(within, listing).await.ok().transpose();
    all.complete = listed.map_err(problem)?.is_some();
    Ok(Json(all))
}

pub(super) async fn show_workflow(
    State(node): Node,
    Path((service, id)): Path<(String, String)>,
) -> Result<Json<WorkflowDetails>, Problem> {
    show(&node, &*find(&node, &service)?, &id).await
}

pub(super) async fn signal_workflow(
    State(node): Node,
    Path(names): Path<(String, String)>,
    JsonBody(event): JsonBody<WorkflowEvent, EVENT_BYTES_MAX>,
) -> Result<Json<WorkflowDetails>, Problem> {
    control(
        &node,
        names,
        Command::Signal,
        &[&event.event, &event.payload],
    )
    .await
}

pub(super) async fn cancel_workflow(
    State(node): Node,
    Path(names): Path<(String, String)>,
    _: IgnoredBody,
) -> Result<Json<WorkflowDetails>, Problem> {
    control(&node, names, Command::Cancel, &[]).await
}

pub(super) async fn retry_workflow(
    State(node): Node,
    Path(names): Path<(String, String)>,
    _: IgnoredBody,
) -> Result<Json<WorkflowDetails>, Problem> {
    control(&node, names, Command::Retry, &[]).await
}

pub(super) async fn terminate_workflow(
    State(node): Node,
    Path(names): Path<(String, String)>,
    Query(ForceQuery { force, .. }): Query<ForceQuery>,
    _: IgnoredBody,
) -> Result<Json<WorkflowDetails>, Problem> {
    let force = force.then_some("force");
    control(&node, names, Command::Terminate, force.as_slice()).await
}

async fn control(
    node: &Shared,
    (service, id): (String, String),
    command: Command,
    args: &[&str],
) -> Result<Json<WorkflowDetails>, Problem> {
    let (service, args) = (
        find(node, &service)?,
        std::iter::once(&*id).chain(args.iter().copied()),
    );
    let args = Vec::from_iter(args.map(str::as_bytes));
    match workflows::run(node.runtime(), &service, command, &args)
        .await
        .map_err(problem)?
    {
        Value::Bool(true) => show(node, &service, &id).await,
        _ => Err(Problem::conflict("the workflow has already finished")
            .hint("nothing was changed; `host workflow show SERVICE ID` shows how it ended")),
    }
}

async fn show(
    node: &Shared,
    service: &Service,
    id: &str,
) -> Result<Json<WorkflowDetails>, Problem> {
    let log = workflows::show(node.runtime(), service, id.as_bytes()).await;
    let mut log = log.map_err(problem)?;
    // The log is worth showing even without the reasons.
    drop(delays::explain(node.runtime(), service, &mut log).await);
    Ok(Json(report::details(&log)))
}

fn problem(failure: Failure) -> Problem {
    match failure.code() {
        "NOTFOUND" => Problem::not_found(failure).hint(
            "`host workflow list SERVICE` lists the workflows; finished ones are kept \
             for a set time",
        ),
        "CONFLICT" => {
            Problem::conflict(failure).hint("`host workflow show SERVICE ID` shows its state")
        }
        "INVALID" | "TOOBIG" | "ERR" => Problem::invalid(failure).hint("nothing was changed"),
        _ => Problem::unavailable(failure).hint("`host status` shows which nodes are down"),
    }
}

/// Replays the service's running workflows on `guest`, and describes those that it cannot continue.
pub(super) async fn divergences(
    node: &Shared,
    service: &Service,
    [serving, guest]: [&Arc<Guest>; 2],
) -> Vec<String> {
    let (runtime, view) = (node.runtime(), node.runtime().view());
    let entry = view.map().services().get(service.name());
    let Some(entry) = entry.filter(|_| workflows::has_workflows(runtime, service)) else {
        return Vec::new();
    };
    let secrets = secrets::readable(&runtime.access.keyring, view.map(), service.name());
    let guest = guest.configured_after(serving, (service.name(), &entry.settings), &secrets);
    let guest = guest.with_stand_ins();
    let describe = |Divergence { head, fault }| {
        let (name, id) = (&head.name, String::from_utf8_lossy(head.id()));
        format!(
            "the new version cannot continue the workflow {name} {id:.80?}, because {fault} \
             (it would be stuck; guard new steps with `patched`, and let the new types accept the \
             values that it has stored)"
        )
    };
    match workflows::check(runtime, service, guest, NAMED_MAX).await {
        Ok(found) => found.into_iter().map(describe).collect(),
        Err(failure) => vec![format!(
            "the running workflows could not be checked: {failure}"
        )],
    }
}

/// Refuses a rollback after which running workflows could not continue. A check that fails or takes
/// too long refuses nothing: the status reports such workflows after the rollback.
pub(super) async fn check_rollback(
    node: &Shared,
    service: &Service,
    rollout: &Rollout,
) -> Result<(), Problem> {
    let old = service.guest_version(&rollout.from.digest);
    let Some(old) = old.filter(|_| rollout.has_begun() && !rollout.stage.is_over()) else {
        return Ok(());
    };
    let checking = workflows::check(node.runtime(), service, Arc::clone(&old.guest), 1);
    let checked = timeout(ROLLBACK_CHECK_WITHIN, checking).await;
    let Some(Divergence { head, fault }) = checked.ok().and_then(|found| found.ok()?.pop()) else {
        return Ok(());
    };
    let (name, id) = (&head.name, String::from_utf8_lossy(head.id()));
    let detail = format!(
        "the rollback was refused: the old version cannot continue running workflows such as \
         {name} {id:.80?}, because {fault}"
    );
    Err(Problem::conflict(detail).hint(
        "let them finish, cancel them, or roll out a fixed version; after `host guest rollback \
         --force` they wait until a version with their steps is deployed",
    ))
}
