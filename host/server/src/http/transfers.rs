//! Transfers by HTTP: what is on its way and why it is not there yet, and what operators say of that.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use vnode_handoff::repair;
use vnode_handoff::status::{TransferState, TransferStatus};
use vnode_handoff::transfers::{Phase, Transfers};
use vnode_ring::{MapEvent, NodeName, PartitionId, TransferLimits};
use vnode_runtime::replication::hints::{self, Hint};
use vnode_runtime::replication::transfer::Which;

use super::Node;
use super::body::Sent;
use super::cluster::propose;
use super::problem::Problem;
use crate::node::Shared;

/// `GET /v1/transfers`.
pub(super) async fn list(State(node): Node) -> Json<Value> {
    let coordinator = &node.coordinator;
    let found = coordinator.transfer_report().cluster_transfers().await;
    let view = coordinator.runtime.view();
    let mut kept = hints::kept(&coordinator.runtime);
    // The ring may be resized at any moment.
    kept.retain(|hint| view.ring().size().contains(hint.partition));
    let runs = |one: &&TransferStatus| one.state == TransferState::Running;
    Json(json!({
        "running": found.all.iter().filter(runs).count(),
        "transfers": found.all,
        "silent": found.silent,
        "retained": kept.iter().map(retained).collect::<Vec<_>>(),
        "limits": limits(&coordinator.handoff.transfers(), view.map().transfer_limits()),
    }))
}

/// Rows that stay for a while after their partition went to another owner.
fn retained(hint: &Hint) -> Value {
    let left = hint
        .kept_until
        .map(|until| until.saturating_duration_since(Instant::now()));
    json!({
        "service": hint.service.name(),
        "partition": hint.partition,
        "objects": hint.objects,
        "bytes": hint.bytes,
        "seconds_left": left.map(|left| left.as_secs()),
    })
}

fn limits(transfers: &Transfers, cluster: TransferLimits) -> Value {
    let limits = transfers.limits();
    json!({
        "in": limits.in_max,
        "out": limits.out_max,
        "bytes_per_second": limits.bytes_per_second,
        "paused": transfers.paused().is_some(),
        "cluster": cluster,
        "node": transfers.own_limits(),
    })
}

/// How far a partition is on its way, as far as this node knows.
pub(super) fn phase(node: &Shared, partition: PartitionId, from: &NodeName) -> &'static str {
    let which = Which::ownership(partition);
    let transfers = node.handoff().transfers();
    let mut incoming = transfers.incoming(node.runtime().clock.steady_ms());
    match transfers.all().get(&which) {
        Some(transfer) => transfer.phase.as_str(),
        None if incoming.any(|(sender, one)| sender == from && *one == which) => {
            Phase::Copying.as_str()
        }
        None => Phase::Waiting.as_str(),
    }
}

/// What an operator says of limits. What is left out stays as it is.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Said {
    out: Option<u16>,
    r#in: Option<u16>,
    bytes_per_second: Option<u64>,
    /// For this node alone, until it ends; else for all nodes, for good.
    here: bool,
}

type Body<T> = Result<Sent<T>, Problem>;

fn body<T>(body: Body<T>) -> Result<T, Problem> {
    body.map(|Sent(body)| body).map_err(|problem| {
        problem.hint(r#"send {"out": 4, "in": 4, "bytes_per_second": 0, "here": false} to limit, {"partition": 17} to repair"#)
    })
}

/// `POST /v1/transfers/limit`.
pub(super) async fn limit(State(node): Node, said: Body<Said>) -> Result<Json<Value>, Problem> {
    let said = body(said)?;
    if said.out == Some(0) || said.r#in == Some(0) {
        let detail = "a limit of 0 would never end; transfers can be paused";
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail)
            .hint("`host transfers pause` holds them until `host transfers resume`"));
    }
    change(&node, said.here, |limits| {
        limits.out_max = said.out.or(limits.out_max);
        limits.in_max = said.r#in.or(limits.in_max);
        limits.bytes_per_second = said.bytes_per_second.or(limits.bytes_per_second);
    })
    .await
}

/// Where it holds.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Where {
    here: bool,
}

/// `POST /v1/transfers/pause`.
pub(super) async fn pause(State(node): Node, place: Body<Where>) -> Result<Json<Value>, Problem> {
    change(&node, body(place)?.here, |limits| limits.paused = true).await
}

/// `POST /v1/transfers/resume`.
pub(super) async fn resume(State(node): Node, place: Body<Where>) -> Result<Json<Value>, Problem> {
    change(&node, body(place)?.here, |limits| limits.paused = false).await
}

async fn change(
    node: &Shared,
    here: bool,
    change: impl FnOnce(&mut TransferLimits),
) -> Result<Json<Value>, Problem> {
    if here {
        let mut transfers = node.handoff().transfers();
        let mut limits = transfers.own_limits();
        change(&mut limits);
        transfers.set_own_limits(limits);
    } else {
        let mut limits = node.runtime().view().map().transfer_limits();
        change(&mut limits);
        propose(node, MapEvent::TransfersLimited(limits)).await?;
    }
    let cluster = node.runtime().view().map().transfer_limits();
    let transfers = node.handoff().transfers();
    Ok(Json(json!({ "limits": limits(&transfers, cluster) })))
}

/// Which partition to fill again.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Repair {
    partition: u32,
}

/// `POST /v1/transfers/repair`.
pub(super) async fn repair(
    State(node): Node,
    wanted: Body<Repair>,
) -> Result<Json<Value>, Problem> {
    let number = body(wanted)?.partition;
    let known = node.runtime().ring_size().partition(number);
    let partition =
        known.map_err(|error| Problem::new(StatusCode::NOT_FOUND, error.to_string()))?;
    match repair::start(node.handoff(), partition).await {
        Ok(owner) => Ok(Json(json!({ "partition": partition, "node": owner }))),
        Err(why) => Err(Problem::new(StatusCode::CONFLICT, why)
            .hint("`host transfers` shows what is under way, `host ring partition` who owns it")),
    }
}
