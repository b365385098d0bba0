//! HTTP routes that list, limit and pause transfers, and start repairs.

use axum::Json;
use axum::extract::State;
use tokio::time::Instant;
use vnode_api::transfers::{
    self as api, LimitRequest, Limits, LimitsChanged, PauseRequest, RepairRequest, RepairStarted,
    RetainedRows, Transfer,
};
use vnode_handoff::repair;
use vnode_handoff::status::{TransferState, TransferStatus};
use vnode_handoff::transfers::{Phase, Transfers};
use vnode_ring::{MapChange, NodeName, PartitionId, RingSize, TransferLimits};
use vnode_runtime::replication::hints::{self, Hint};
use vnode_runtime::replication::transfer::TransferKey;

use super::Node;
use super::body::JsonBody;
use super::changes::propose;
use super::cluster::names;
use super::problem::{OrHint, Problem};
use crate::shared::Shared;

pub(super) async fn list_transfers(State(node): Node) -> Json<api::Transfers> {
    let coordinator = &node.coordinator;
    let found = coordinator.transfer_report().cluster_transfers().await;
    let view = coordinator.runtime.view();
    let mut kept = hints::kept(&coordinator.runtime);
    // Omit hints for partitions that are not in this view's ring. Such hints can exist during a
    // concurrent resize.
    kept.retain(|hint| view.ring().size().contains(hint.partition));
    let runs = |one: &&TransferStatus| one.state == TransferState::Running;
    Json(api::Transfers {
        running: found.all.iter().filter(runs).count(),
        transfers: found.all.into_iter().map(transfer).collect(),
        silent: names(&found.silent),
        retained: kept.iter().map(retained).collect(),
        limits: limits(
            &coordinator.handoff.transfers(),
            view.map().transfer_limits(),
        ),
    })
}

fn transfer(status: TransferStatus) -> Transfer {
    Transfer {
        id: status.id,
        kind: status.kind.as_str().into(),
        service: status.service,
        partition: status.partition.map(PartitionId::number),
        from_size: status.from_size.map(RingSize::get),
        to_size: status.to_size.map(RingSize::get),
        from: status.from.into(),
        to: status.to.into(),
        state: match status.state {
            TransferState::Running => api::TransferState::Running,
            TransferState::Waiting => api::TransferState::Waiting,
        },
        phase: status.phase.as_str().into(),
        done_ratio: status.done_ratio,
        objects: status.objects,
        bytes: status.bytes,
        moved_objects: status.moved_objects,
        moved_bytes: status.moved_bytes,
        rate_bytes_per_second: status.rate_bytes_per_second,
        eta_seconds: status.eta_seconds,
        reason: status.reason,
        since: status.since,
        next_try: status.next_try,
    }
}

fn retained(hint: &Hint) -> RetainedRows {
    let left = hint
        .kept_until
        .map(|until| until.saturating_duration_since(Instant::now()));
    RetainedRows {
        service: hint.service.name().to_owned(),
        partition: hint.partition.number(),
        objects: hint.objects,
        bytes: hint.bytes,
        seconds_left: left.map(|left| left.as_secs()),
    }
}

fn limits(transfers: &Transfers, cluster: TransferLimits) -> Limits {
    let limits = transfers.limits();
    Limits {
        r#in: limits.in_max,
        out: limits.out_max,
        bytes_per_second: limits.bytes_per_second,
        paused: transfers.paused().is_some(),
        cluster: cluster.into(),
        node: transfers.own_limits().into(),
    }
}

/// The phase of a partition's ownership handoff, as far as this node knows.
pub(super) fn phase(node: &Shared, partition: PartitionId, from: &NodeName) -> Phase {
    let which = TransferKey::ownership(partition);
    let transfers = node.handoff().transfers();
    let mut incoming = transfers.incoming(node.runtime().clock.steady_ms());
    match transfers.all().get(&which) {
        Some(transfer) => transfer.phase,
        None if incoming.any(|(sender, one)| sender == from && *one == which) => Phase::Copying,
        None => Phase::Waiting,
    }
}

type Body<T> = Result<JsonBody<T>, Problem>;

fn body<T>(body: Body<T>) -> Result<T, Problem> {
    body.map(|JsonBody(body)| body).or_hint(concat!(
        r#"send {"out": 4, "in": 4, "bytes_per_second": 0, "here": false} to limit, "#,
        r#"{"partition": 17} to repair"#
    ))
}

pub(super) async fn limit_transfers(
    State(node): Node,
    request: Body<LimitRequest>,
) -> Result<Json<LimitsChanged>, Problem> {
    let request = body(request)?;
    if request.out == Some(0) || request.r#in == Some(0) {
        let detail = "a transfer limit of 0 would block all transfers; pause the transfers instead";
        return Err(Problem::invalid(detail)
            .hint("`host transfers pause` suspends transfers until `host transfers resume`"));
    }
    change(&node, request.here, |limits| {
        limits.out_max = request.out.or(limits.out_max);
        limits.in_max = request.r#in.or(limits.in_max);
        limits.bytes_per_second = request.bytes_per_second.or(limits.bytes_per_second);
    })
    .await
}

pub(super) async fn pause_transfers(
    State(node): Node,
    request: Body<PauseRequest>,
) -> Result<Json<LimitsChanged>, Problem> {
    change(&node, body(request)?.here, |limits| limits.paused = true).await
}

pub(super) async fn resume_transfers(
    State(node): Node,
    request: Body<PauseRequest>,
) -> Result<Json<LimitsChanged>, Problem> {
    change(&node, body(request)?.here, |limits| limits.paused = false).await
}

async fn change(
    node: &Shared,
    here: bool,
    change: impl FnOnce(&mut TransferLimits),
) -> Result<Json<LimitsChanged>, Problem> {
    if here {
        let mut transfers = node.handoff().transfers();
        let mut limits = transfers.own_limits();
        change(&mut limits);
        transfers.set_own_limits(limits);
    } else {
        let mut limits = node.runtime().view().map().transfer_limits();
        change(&mut limits);
        propose(node, MapChange::TransfersLimited(limits)).await?;
    }
    let cluster = node.runtime().view().map().transfer_limits();
    let transfers = node.handoff().transfers();
    Ok(Json(LimitsChanged {
        limits: limits(&transfers, cluster),
    }))
}

pub(super) async fn repair_partition(
    State(node): Node,
    request: Body<RepairRequest>,
) -> Result<Json<RepairStarted>, Problem> {
    let number = body(request)?.partition;
    let known = node.runtime().ring_size().partition(number);
    let partition = known.map_err(Problem::not_found)?;
    match repair::start(node.handoff(), partition).await {
        Ok(owner) => Ok(Json(RepairStarted {
            partition: partition.number(),
            node: owner.into(),
        })),
        Err(why) => Err(Problem::conflict(why).hint(
            "`host transfers` lists the current transfers, and `host ring partition` shows \
                   a partition's owner",
        )),
    }
}
