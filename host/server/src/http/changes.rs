//! Staging and discarding changes to the cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use vnode_api::changes::{self as api, ChangeAction, ChangeOutcome, ChangeRequest, Cleared};
use vnode_cluster::ProposeError;
use vnode_cluster::join::JoinError;
use vnode_ring::service::ServiceError;
use vnode_ring::{Change, MapChange, MapError, MemberStatus, NodeName, Staged};
use vnode_runtime::strong;

use super::body::JsonBody;
use super::cluster::names;
use super::problem::Problem;
use super::{Node, access};
use crate::capacity::Capacity;
use crate::peer_address::peer_address;
use crate::shared::Shared;

const ACTIONS: &str = "the actions are join, leave, replace, force-replace, force-remove, down, \
                       location, weight and resize";

pub(super) async fn stage_change(
    State(node): Node,
    headers: HeaderMap,
    body: Result<JsonBody<ChangeRequest>, Problem>,
) -> Result<Json<ChangeOutcome>, Problem> {
    let JsonBody(request) = body.map_err(|problem| {
        problem.hint(format!(
            r#"send {{"action": "leave", "node": "NAME"}}; {ACTIONS}"#
        ))
    })?;
    if request.action == ChangeAction::Join {
        let credentials = crate::access::join_credentials(access::credentials(&headers));
        node.cluster.set_join_credentials(credentials);
    }
    apply(&node, request).await.map(Json)
}

async fn apply(node: &Shared, request: ChangeRequest) -> Result<ChangeOutcome, Problem> {
    let member = request
        .node
        .as_deref()
        .map_or_else(|| Ok(node.name.clone()), name_of);
    let by = || name_of(request.by.as_deref().ok_or_else(|| missing("by"))?);
    let change = match request.action {
        ChangeAction::Join => {
            let address = request.address.or(request.node);
            return join(node, address.ok_or_else(|| missing("address"))?).await;
        }
        ChangeAction::Down => return mark_down(node, member?).await,
        ChangeAction::Leave
            if member.as_ref().ok() == Some(&node.name) && node.cluster.is_joining() =>
        {
            return abandon_join(node).await;
        }
        ChangeAction::Leave => Change::Leave,
        ChangeAction::Replace => Change::Replace { by: by()? },
        ChangeAction::ForceReplace => Change::ForceReplace { by: by()? },
        ChangeAction::ForceRemove => Change::ForceRemove,
        ChangeAction::Location => Change::Location(request.location.flatten()),
        ChangeAction::Weight => Change::Weight(request.weight.ok_or_else(|| missing("weight"))?),
        ChangeAction::Resize => Change::Resize {
            partitions: check_resize_capacity(
                node,
                request.ring_size.ok_or_else(|| missing("ring_size"))?,
            )?,
            n: common_replica_count(node)?,
        },
        ChangeAction::Other(action) => {
            let detail = format!("unknown cluster change action {action:?}");
            return Err(Problem::invalid(detail).hint(ACTIONS));
        }
    };
    stage(
        node,
        Staged {
            node: member?,
            change,
        },
    )
    .await
}

async fn stage(node: &Shared, staged: Staged) -> Result<ChangeOutcome, Problem> {
    let view = node.runtime().view();
    let member = view.map().members().get(&staged.node);
    let joins = member.is_some_and(|member| member.status == MemberStatus::Joining);
    let withdrawn = joins && staged.change == Change::Leave;
    Ok(ChangeOutcome {
        change: (&staged).into(),
        epoch: Some(propose(node, MapChange::ChangeStaged(staged)).await?),
        staged: (!withdrawn).then_some(true),
        withdrawn: withdrawn.then_some(true),
        ..ChangeOutcome::default()
    })
}

/// Makes this node join the cluster of the member at `address`.
async fn join(node: &Shared, address: String) -> Result<ChangeOutcome, Problem> {
    if !address.contains(':') {
        let detail = format!("{address} has no port");
        return Err(Problem::invalid(detail)
            .hint("give the peer or HTTP address of a member, such as 127.0.0.1:7380"));
    }
    let peer = peer_address(&address).await;
    // A join does not move the rows of strong services. Suspend those services, so that no row is
    // written after the `has_rows` check.
    let suspension = strong::control::suspend_if_alone(node.runtime()).await;
    let (cluster, has_rows) = (Arc::clone(&node.cluster), node.has_rows());
    let joined = uncancellable(async move {
        let _suspension = suspension;
        cluster.join(&peer, has_rows).await
    });
    joined.await?.map_err(join_problem)?;
    // If the node was already a member and only lost its data directory, it resumes its membership
    // and no change is staged.
    let returned = node.cluster.map().is_some_and(|map| {
        let status = map.members().get(&node.name).map(|member| member.status);
        map.members().len() > 1 && status.is_some_and(|now| now != MemberStatus::Joining)
    });
    Ok(ChangeOutcome {
        change: api::Change::new(ChangeAction::Join, &node.name),
        address: Some(address),
        returned: Some(returned),
        ..ChangeOutcome::default()
    })
}

async fn abandon_join(node: &Shared) -> Result<ChangeOutcome, Problem> {
    let name = &node.name;
    let cluster = Arc::clone(&node.cluster);
    let given_up = uncancellable(async move { cluster.give_up_joining().await }).await?;
    let withdrawn = given_up.ok_or_else(|| {
        let detail = format!(
            "the cluster has admitted {name}, but this node has not received the cluster \
                     map yet"
        );
        Problem::conflict(detail).hint(format!(
            "run `host cluster leave {name} --endpoint URL` against another member; if no member \
             can reach {name}, use force-remove instead"
        ))
    })?;
    Ok(ChangeOutcome {
        change: api::Change::new(ChangeAction::Leave, name),
        gives_up: Some(true),
        withdrawn: Some(withdrawn),
        ..ChangeOutcome::default()
    })
}

/// Runs a change to completion even if the client disconnects. An interrupted join would leave the
/// node outside any cluster.
async fn uncancellable<T: Send + 'static>(
    change: impl Future<Output = T> + Send + 'static,
) -> Result<T, Problem> {
    let ended = tokio::spawn(change).await;
    ended.map_err(Problem::internal)
}

/// Checks that this node has the resources to resize the ring to `partitions`. Returns `partitions`
/// unchanged.
fn check_resize_capacity(node: &Shared, partitions: u16) -> Result<u16, Problem> {
    let view = node.runtime().view();
    let present = view.ring().size().get();
    if partitions > present {
        // Each old vnode keeps running until the two vnodes that replace it have taken over, so
        // three times as many vnodes exist at once.
        let at_once =
            3 * node.runtime().services().len() * view.ring().partitions_of(view.me()).count();
        Capacity::of_process()
            .check(&node.config, at_once)
            .map_err(|shortage| Problem::invalid(&shortage).hint(shortage.hint()))?;
    }
    if partitions != present
        && let Some(budget) = node.engine.memory_budget()
        && budget.max().is_some_and(|max| budget.used() > max / 2)
    {
        let detail = "not enough memory to resize: a resize copies every row, and the rows already \
            take more than half of memory_max";
        return Err(Problem::invalid(detail).hint("delete keys, add nodes or raise --memory-max"));
    }
    Ok(partitions)
}

/// Returns the replica count `n` that all causal services share. Fails if they have different
/// values, because a resize needs a single `n`.
fn common_replica_count(node: &Shared) -> Result<u16, Problem> {
    let mut services = node.runtime().causal_services();
    let n = services.next().map_or(1, |service| service.n());
    match services.find(|service| service.n() != n) {
        None => Ok(n),
        Some(other) => {
            let (name, found) = (other.name(), other.n());
            let detail = format!(
                "{name} has n={found}, but another service has n={n}; a ring can be resized only \
                 if all services have the same n"
            );
            Err(Problem::conflict(detail)
                .hint("`host service set NAME --n N` changes the replica count of a service"))
        }
    }
}

/// Marks a member as down immediately, without a plan, so that nothing waits for it any longer.
async fn mark_down(node: &Shared, about: NodeName) -> Result<ChangeOutcome, Problem> {
    if node.runtime().view().is_seen(&about) {
        let detail = format!("{about} is up");
        return Err(Problem::conflict(detail)
            .hint("only an unreachable node can be marked down, and detection takes a few seconds; `host cluster leave` removes a running node gracefully"));
    }
    let epoch = propose(node, MapChange::MarkedDown(about.clone())).await?;
    Ok(ChangeOutcome {
        change: api::Change::new(ChangeAction::Down, about),
        epoch: Some(epoch),
        ..ChangeOutcome::default()
    })
}

pub(super) async fn clear_changes(State(node): Node) -> Result<Json<Cleared>, Problem> {
    let staged = node.runtime().view().map().staged();
    let joins = staged.iter().filter(|one| one.change == Change::Join);
    Ok(Json(Cleared {
        staged: Vec::new(),
        withdrawn: names(joins.map(|one| &one.node)),
        epoch: propose(&node, MapChange::StagedCleared).await?,
    }))
}

/// Commits an event to the cluster map and returns the new epoch. The client's next request sees it.
pub(super) async fn propose(node: &Shared, event: MapChange) -> Result<u64, Problem> {
    node.runtime()
        .change_map(event)
        .await
        .map_err(propose_problem)
}

pub(super) fn propose_problem(error: ProposeError) -> Problem {
    match error {
        ProposeError::Refused(error) => refused(error),
        error => Problem::unavailable(error)
            .hint("`host cluster status` shows the members; changes need a majority of the voters"),
    }
}

pub(super) fn refused(error: MapError) -> Problem {
    let status = match error {
        MapError::NotMember { .. } | MapError::Service(ServiceError::Unknown(_)) => {
            StatusCode::NOT_FOUND
        }
        MapError::Location | MapError::Service(ServiceError::Setting(_)) => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        _ => StatusCode::CONFLICT,
    };
    let hint = match error {
        MapError::NothingStaged => "`host cluster --help` lists the commands that stage a change",
        MapError::Service(_) => "nothing was changed; see `host service --help`",
        MapError::Rollout(_) => "`host guest show` shows the running version and rollout progress",
        _ => "see `host cluster status` for members, `host cluster plan` for staged changes",
    };
    Problem::new(status, error.to_string()).hint(hint)
}

fn join_problem(error: JoinError) -> Problem {
    let status = match error {
        JoinError::Denied { .. } => StatusCode::FORBIDDEN,
        JoinError::Cluster(_) => StatusCode::INTERNAL_SERVER_ERROR,
        JoinError::Dial(_) | JoinError::Silent { .. } => StatusCode::BAD_GATEWAY,
        _ => StatusCode::CONFLICT,
    };
    Problem::new(status, error.to_string())
        .hint("run `host cluster status` on both nodes to see their clusters")
}

fn name_of(name: &str) -> Result<NodeName, Problem> {
    NodeName::new(name).map_err(Problem::invalid)
}

fn missing(field: &str) -> Problem {
    let detail = format!("{field:?} is missing");
    Problem::invalid(detail)
}
