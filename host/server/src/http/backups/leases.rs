//! Leases that lock out other admin operations on a service during a restore or an import.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use vnode_api::backup::{LeaseRequest, LeaseStep, StepDone};

use super::super::body::JsonBody;
use super::super::deploys::refused;
use super::super::problem::{Problem, unavailable};
use super::super::{Node, services};
use super::DONE;
use crate::shared::Shared;

pub(in crate::http) async fn step_lease(
    State(node): Node,
    JsonBody(request): JsonBody<LeaseRequest>,
) -> Result<Json<StepDone>, Problem> {
    let (rollouts, id) = (node.rollouts(), request.id);
    let taken = match request.step {
        LeaseStep::Import { .. } if !rollouts.has_leases() => {
            let detail = "import leases need cluster feature level 3";
            return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail)
                .hint("finish upgrading all nodes, or import without a lease"));
        }
        LeaseStep::Import { service } => {
            let service = services::find(&node, &service)?;
            require_unleased(&node, service.name(), Some(id)).await?;
            rollouts
                .lease_for_import(id, service.name())
                .await
                .map_err(refused)?;
            let invalidated = node.health().jobs.invalidate_indexes(&service).await;
            return invalidated.map(|()| DONE).map_err(unavailable);
        }
        LeaseStep::Renew => rollouts.renew_lease(id).await.map_err(Into::into),
        LeaseStep::End => rollouts.end_lease(id).await,
    };
    taken.map(|()| DONE).map_err(refused)
}

/// Refuses an operation on a service while another operation holds a lease on the service. It may
/// take a few seconds to check whether the lease holder is alive.
///
/// `own` is the id of the caller's own lease, so that a repeated request is not refused.
pub(in crate::http) async fn require_unleased(
    node: &Shared,
    service: &str,
    own: Option<u64>,
) -> Result<(), Problem> {
    if holder(node, service) == own {
        return Ok(());
    }
    let free = node.rollouts().await_unleased(service).await;
    free.map_err(|error| {
        Problem::conflict(error)
            .hint("nothing was changed; run the command again after the restore or import ends")
    })
}

/// The id of the lease on a service.
pub(super) fn holder(node: &Shared, service: &str) -> Option<u64> {
    let view = node.runtime().view();
    view.map().lease_on(service).map(|(id, _)| id)
}

/// Builds the error response for a restore or import request whose lease has ended.
pub(super) fn lapsed(operation: &str) -> Problem {
    let detail =
        format!("this {operation} is no longer in progress; it has ended or its lease expired");
    Problem::conflict(detail).hint("run the command again")
}
