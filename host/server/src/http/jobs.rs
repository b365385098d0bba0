//! Starts, lists, shows and cancels jobs.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_api::jobs::{JobReport, JobReports, JobStart};
use vnode_jobs::Start;
use vnode_replica::tasks::{Invocation, digest};

use super::Node;
use super::access::Identity;
use super::body::JsonBody;
use super::history::browse::visible;
use super::problem::{Problem, unavailable};
use super::services::find;
use crate::shared::Shared;

pub(super) async fn start_job(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    JsonBody(JobStart {
        each,
        command,
        args,
    }): JsonBody<JobStart>,
) -> Result<Json<JobReport>, Problem> {
    let service = granted(&node, &name, &identity)?;
    let args = args.into_iter().map(String::into_bytes).collect();
    let start = Start {
        id: digest(b"job", &node.runtime().router.next_id().to_le_bytes()),
        prefix: each.into_bytes(),
        run: Invocation { command, args },
        is_from_guest: false,
    };
    answer(
        node.health()
            .jobs
            .start(&service, user(&identity), start)
            .await,
    )
}

pub(super) async fn list_jobs(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<JobReports>, Problem> {
    let service = granted(&node, &name, &identity)?;
    let jobs = node.health().jobs.list(&service, user(&identity)).await;
    answer(jobs.map(|jobs| JobReports { jobs }))
}

pub(super) async fn show_job(
    State(node): Node,
    Path((name, id)): Path<(String, String)>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<JobReport>, Problem> {
    let service = granted(&node, &name, &identity)?;
    answer(
        node.health()
            .jobs
            .show(&service, user(&identity), &id)
            .await,
    )
}

pub(super) async fn cancel_job(
    State(node): Node,
    Path((name, id)): Path<(String, String)>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<JobReport>, Problem> {
    let service = granted(&node, &name, &identity)?;
    answer(
        node.health()
            .jobs
            .cancel(&service, user(&identity), &id)
            .await,
    )
}

/// Finds a service whose entities the user may list, since a job reports their keys and number.
fn granted(node: &Shared, name: &str, identity: &Identity) -> Result<Arc<Service>, Problem> {
    let service = find(node, name)?;
    visible(node, &service, identity)?;
    Ok(service)
}

pub(super) fn user(identity: &Identity) -> Option<&str> {
    identity.caller().map(|caller| &**caller.name())
}

pub(super) fn answer<T>(result: Result<T, Failure>) -> Result<Json<T>, Problem> {
    result.map(Json).map_err(|failure| {
        let (status, hint) = match failure.code() {
            "NOPERM" => (
                StatusCode::FORBIDDEN,
                "choose a prefix within the user's rights",
            ),
            "NOTFOUND" => (StatusCode::NOT_FOUND, "`host job list` shows the jobs"),
            "CONFLICT" => (StatusCode::CONFLICT, "`host job list` shows the jobs"),
            "INVALID" | "TOOBIG" => (StatusCode::UNPROCESSABLE_ENTITY, "nothing was changed"),
            _ => return unavailable(failure),
        };
        Problem::new(status, failure).hint(hint)
    })
}
