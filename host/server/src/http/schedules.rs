//! Lists the schedules of a service.

use axum::extract::{Path, State};
use axum::{Extension, Json};
use vnode_access::{Resource, Role};
use vnode_api::effects::{ScheduleReport, ScheduleReports};
use vnode_api::time;
use vnode_replica::tasks::schedules::Standing;
use vnode_ring::map::project::Schedule;
use vnode_runtime::tasks::schedules::standings;

use super::Node;
use super::access::Identity;
use super::problem::{Problem, unavailable};
use super::services::find;

pub(super) async fn list_schedules(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<ScheduleReports>, Problem> {
    let (service, runtime) = (find(&node, &name)?, node.runtime());
    let (view, name) = (runtime.view(), service.name());
    let declared = Vec::from_iter(view.map().schedules(name));
    let stored = match declared.is_empty() {
        true => Vec::new(),
        false => standings(runtime, &service).await.map_err(unavailable)?,
    };
    // An error may quote the service's data.
    let sees_errors = identity.may(Role::Deploy, Resource::Service(name));
    let reports = declared.into_iter().map(|schedule| {
        let standing = stored.iter().find(|(state, _)| state.name == schedule.name);
        report(schedule, standing, sees_errors)
    });
    Ok(Json(ScheduleReports {
        paused: view.map().has_paused_effects(name),
        schedules: reports.collect(),
    }))
}

fn report(schedule: &Schedule, standing: Option<&Standing>, sees_errors: bool) -> ScheduleReport {
    let last_ms = standing.and_then(|(state, _)| state.last_ms);
    let run = standing.and_then(|(_, run)| run.as_ref());
    let outcome = match run {
        None => "done",
        Some(run) if run.due_ms.is_none() => "failed",
        Some(run) if run.error.is_empty() => "running",
        Some(_) => "retrying",
    };
    let error = run.map(|run| run.error.clone());
    ScheduleReport {
        name: schedule.name.clone(),
        cron: schedule.cron.clone(),
        zone: schedule.zone.clone(),
        run: schedule.command.clone(),
        args: schedule.args.clone(),
        next: standing.map(|(state, _)| time::format(state.next_ms)),
        last: last_ms.map(time::format),
        outcome: last_ms.map(|_| outcome.into()),
        error: error.filter(|error| sees_errors && !error.is_empty()),
    }
}
