//! HTTP routes that show the effect and cost of the staged changes, and commit them.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use vnode_api::plan::{
    self as api, Committed, PlanTotal, PlannedMember, PlannedMove, PlannedResize, PlannedTransfer,
    Safety,
};
use vnode_handoff::partition_sizes::{self, PartitionSizes};
use vnode_handoff::unserved::objection;
use vnode_ring::{
    Change, Cure, MapChange, MapError, Move, NodeName, Plan, PlanId, Resize, Stage, View,
};
use vnode_runtime::replication::transfer::Amount;

use super::Node;
use super::changes::{propose, refused};
use super::cluster::share;
use super::problem::Problem;
use crate::health::lacking;
use crate::shared::Shared;

/// Assumed transfer rate of a node under load, measured with 100-byte objects on two cores. Larger
/// objects transfer faster.
const RATE_BYTES_PER_SECOND: u64 = 25_000_000;

pub(super) async fn plan(State(node): Node) -> Result<Json<api::Plan>, Problem> {
    let view = node.runtime().view();
    let plan = view.map().plan().map_err(refused)?;
    *node.shown_plan.lock().unwrap_or_else(|e| e.into_inner()) = Some(plan.id);
    let senders = plan.moves.iter().filter(|step| !step.lossy);
    let mut senders: BTreeSet<NodeName> = senders.map(|step| step.from.clone()).collect();
    if started_resize(&plan).is_some() {
        // In a resize every node copies its own rows, so request the partition sizes from all
        // members.
        senders.extend(view.map().members().keys().cloned());
    }
    let holdings = partition_sizes::collect(node.runtime(), &senders).await;
    let mut body = plan_body(&view, &plan, &holdings);
    body.warnings.extend(objection(node.handoff(), &plan).await);
    Ok(Json(body))
}

/// The resize that the plan starts, if any.
fn started_resize(plan: &Plan) -> Option<&Resize> {
    plan.after.resize().filter(|resize| resize.is_filling())
}

/// Estimates the data that a resize copies, from the partition sizes that the nodes reported.
fn resize_estimate(
    resize: &Resize,
    holdings: &BTreeMap<NodeName, PartitionSizes>,
) -> PlannedResize {
    let (mut all, mut longest) = (Amount::default(), 0);
    for sizes in holdings.values() {
        let bytes = sizes.values().map(|amount| amount.bytes).sum::<u64>();
        all.objects += sizes.values().map(|amount| amount.objects).sum::<u64>();
        all.bytes += bytes;
        longest = longest.max(bytes);
    }
    PlannedResize {
        from: resize.from.get(),
        to: resize.to.get(),
        objects: all.objects,
        bytes: all.bytes,
        estimated_seconds: seconds(longest),
    }
}

/// Warnings that an operator should read before committing the plan.
fn warnings(view: &View, plan: &Plan) -> Vec<String> {
    let lacking = lacking(&plan.after).into_iter().map(|(service, nodes)| {
        let nodes = nodes.join(", ");
        format!(
            "{nodes} does not serve {service}, although other members do, so its partition \
             transfers may stall; restart that node with the guest added"
        )
    });
    let force_removed = plan.changes.iter().filter(|staged| {
        let forced = matches!(
            staged.change,
            Change::ForceRemove | Change::ForceReplace { .. }
        );
        forced && view.is_seen(&staged.node)
    });
    let force_removed = force_removed.map(|staged| {
        format!(
            "{} is up, but its data will be discarded; use `leave` or `replace` to transfer the \
             data instead",
            staged.node
        )
    });
    let unreachable = plan
        .after
        .members()
        .keys()
        .filter(|node| !view.is_seen(node));
    let unreachable = unreachable.filter_map(|node| {
        let gets = plan.moves.iter().filter(|step| step.to == *node).count();
        let gives = plan.moves.iter().filter(|step| step.from == *node).count();
        let does = match (gets, gives) {
            (0, 0) => return None,
            (_, 0) => format!("receives {gets}"),
            (0, _) => format!("sends {gives}"),
            _ => format!("receives {gets} and sends {gives}"),
        };
        Some(format!(
            "{node} is not up, but {does} partitions in this plan; those transfers will wait \
             until the node is up again or is force-removed"
        ))
    });
    let moving = view.map().versions().iter();
    let moving = moving.filter_map(|(service, versions)| Some((service, versions.under_way()?)));
    let moving = moving
        .filter(|(_, rollout)| rollout.stage != Stage::Done)
        .map(|(service, rollout)| {
            format!(
                "a rollout of {service} to {} is under way ({}): its health checks will exclude \
                 the partitions that this plan moves",
                rollout.to.version, rollout.stage
            )
        });
    lacking
        .chain(force_removed)
        .chain(unreachable)
        .chain(moving)
        .collect()
}

/// Estimated transfer time for `bytes`, in seconds with millisecond precision.
fn seconds(bytes: u64) -> f64 {
    let ms = bytes.saturating_mul(1000) / RATE_BYTES_PER_SECOND;
    ms as f64 / 1e3
}

/// The amount of data that a move transfers. `None` if the owner is force-removed or did not
/// answer.
fn move_size(step: &Move, holdings: &BTreeMap<NodeName, PartitionSizes>) -> Option<Amount> {
    let sizes = holdings.get(&step.from).filter(|_| !step.lossy)?;
    Some(sizes.get(&step.partition).copied().unwrap_or_default())
}

fn plan_body(view: &View, plan: &Plan, holdings: &BTreeMap<NodeName, PartitionSizes>) -> api::Plan {
    let (transfers, total) = transfers(plan, holdings);
    let moves = plan.moves.iter().map(|step| {
        let move_size = move_size(step, holdings);
        PlannedMove {
            partition: step.partition.number(),
            from: step.from.to_string(),
            to: step.to.to_string(),
            lossy: step.lossy,
            objects: move_size.map(|move_size| move_size.objects),
            bytes: move_size.map(|move_size| move_size.bytes),
        }
    });
    let mut after = plan.after.members().values();
    let located = after.any(|member| member.location.is_some());
    let cures = plan.safety.cures.iter().map(|one| cure(one, located));
    api::Plan {
        id: plan.id.to_string(),
        epoch: view.map().epoch(),
        changes: plan.changes.iter().map(Into::into).collect(),
        warnings: warnings(view, plan),
        members: members(view, plan),
        transfers,
        moves: moves.collect(),
        resize: started_resize(plan).map(|resize| resize_estimate(resize, holdings)),
        total,
        safety: Safety {
            n: view.map().n(),
            nodes: (&plan.safety.nodes).into(),
            locations: (&plan.safety.locations).into(),
            cures: cures.collect(),
        },
    }
}

/// Describes each member that owns partitions now or is still a member after the plan.
fn members(view: &View, plan: &Plan) -> Vec<PlannedMember> {
    let after = plan.after.members();
    let names = view.map().members().keys();
    let names =
        names.filter(|name| view.ring().owners().contains(name) || after.contains_key(*name));
    let members = names.map(|name| {
        let now = view.ring().partitions_of(name).count();
        let next = plan.owners.iter().filter(|owner| *owner == name).count();
        PlannedMember {
            name: name.to_string(),
            status: after.get(name).map(|member| member.status.into()),
            ring_share: share(now, view),
            next_share: next as f64 / plan.owners.len().max(1) as f64,
            partitions: now,
            next_partitions: next,
        }
    });
    members.collect()
}

/// Sums the partition moves for each pair of nodes, and over the whole plan.
fn transfers(
    plan: &Plan,
    holdings: &BTreeMap<NodeName, PartitionSizes>,
) -> (Vec<PlannedTransfer>, PlanTotal) {
    let mut pairs = BTreeMap::new();
    for step in &plan.moves {
        let pair = pairs.entry((&step.from, &step.to, step.lossy));
        let pair = pair.or_insert_with(|| PlannedTransfer {
            from: step.from.to_string(),
            to: step.to.to_string(),
            lossy: step.lossy,
            ..PlannedTransfer::default()
        });
        let size = move_size(step, holdings);
        pair.partitions += 1;
        pair.unknown_partitions += usize::from(size.is_none());
        pair.objects += size.unwrap_or_default().objects;
        pair.bytes += size.unwrap_or_default().bytes;
        pair.estimated_seconds = seconds(pair.bytes);
    }
    let (mut total, mut senders) = (PlanTotal::default(), BTreeMap::<_, u64>::new());
    for pair in pairs.values().filter(|pair| !pair.lossy) {
        total.partitions += pair.partitions;
        total.unknown_partitions += pair.unknown_partitions;
        total.objects += pair.objects;
        total.bytes += pair.bytes;
        *senders.entry(&pair.from).or_default() += pair.bytes;
    }
    // Each node sends its partitions one at a time, and all nodes send in parallel.
    total.estimated_seconds = seconds(senders.into_values().max().unwrap_or_default());
    total.rate_bytes_per_second = RATE_BYTES_PER_SECOND;
    (pairs.into_values().collect(), total)
}

/// Describes a change that would spread the replicas over enough nodes and locations. If members
/// have locations, the text also says where to add the new nodes.
fn cure(cure: &Cure, located: bool) -> String {
    match cure {
        Cure::AddNodes { count, location } => {
            let place = match location {
                Some(location) => format!(" in {location}"),
                None if located && *count == 1 => " in a new location".into(),
                None if located => ", each in a new location".into(),
                None => String::new(),
            };
            vnode_api::text::count(count, "more node") + &place
        }
        Cure::SmallerN { n } => format!("n={n}"),
    }
}

pub(super) async fn commit_plan(
    State(node): Node,
    Path(id): Path<String>,
) -> Result<Json<Committed>, Problem> {
    let shown = *node.shown_plan.lock().unwrap_or_else(|e| e.into_inner());
    let id: PlanId = match (id.as_str(), shown) {
        ("shown", Some(shown)) => shown,
        ("shown", None) => {
            let detail = "there is no plan to commit: this node has not shown a plan since it \
                          started; a plan can be shown only while changes are staged";
            return Err(
                Problem::conflict(detail).hint("review the plan first: `host cluster plan`")
            );
        }
        (text, _) => text.parse().map_err(|error: vnode_ring::NotPlanId| {
            Problem::invalid(error).hint("`host cluster plan` shows the plan id")
        })?,
    };
    let plan = plan_with_id(&node, id).await?;
    if let Some(why) = objection(node.handoff(), &plan).await {
        let hint = "fix the problem, then plan and commit again; to discard a node's rows instead, \
            use `host cluster force-remove`";
        return Err(Problem::conflict(why).hint(hint));
    }
    let epoch = propose(&node, plan.commit().into()).await?;
    Ok(Json(Committed {
        id: id.to_string(),
        epoch,
    }))
}

/// Returns the cluster's current plan, or fails if its id is not `id`.
async fn plan_with_id(node: &Shared, id: PlanId) -> Result<Plan, Problem> {
    let plan = || node.runtime().view().map().plan();
    if let Some(plan) = plan().ok().filter(|plan| plan.id == id) {
        return Ok(plan);
    }
    // The client may have got the plan from a node with a newer cluster map. Propose a no-op event
    // to bring this node's map up to date.
    propose(node, MapChange::TransfersRenewed(BTreeMap::new())).await?;
    let plan = plan().map_err(refused)?;
    if plan.id != id {
        let (found, current) = (id, plan.id);
        return Err(refused(MapError::StalePlan { found, current }));
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_advice_says_how_many_nodes_to_add_and_in_which_location() {
        let nodes = |count, location: Option<&str>, located| {
            let location = location.map(str::to_owned);
            cure(&Cure::AddNodes { count, location }, located)
        };
        assert_eq!(nodes(1, None, false), "1 more node");
        assert_eq!(nodes(2, None, false), "2 more nodes");
        assert_eq!(nodes(1, None, true), "1 more node in a new location");
        assert_eq!(nodes(2, None, true), "2 more nodes, each in a new location");
        assert_eq!(nodes(1, Some("b"), true), "1 more node in b");
        assert_eq!(cure(&Cure::SmallerN { n: 2 }, true), "n=2");
    }
}
