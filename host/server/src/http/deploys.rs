//! Deploying, changing and removing services.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Path, Query, RawQuery, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use tokio::time::{Instant, sleep};
use vnode::service::{Service, settings};
use vnode_access::{Resource, Role};
use vnode_api::service::{self as api, DeployQuery, RemoveQuery, Removed, ServiceChange};
use vnode_api::web::WebServiceChange;
use vnode_handoff::trim;
use vnode_protocol::descriptor::check_service_name;
use vnode_ring::service::{Change, Limits, Mode, Placement, Settings};
use vnode_rollout::deploy::DeployError;
use vnode_runtime::secrets::SECRET_URLS;
use vnode_wasm::Guest;
use vnode_web::project::check_endpoint;

use super::access::Identity;
use super::backups::leases::require_unleased;
use super::body::JsonBody;
use super::changes::propose_problem;
use super::problem::{OrHint, Problem};
use super::query::ListQuery;
use super::{Node, endpoints, services, static_files, web};
use crate::capacity::Capacity;
use crate::shared::Shared;

/// Maximum request body size. It is large enough for a service's whole configuration, even if JSON
/// escapes every byte.
const CHANGE_BYTES_MAX: usize = 8 * vnode_ring::service::CONFIG_BYTES_MAX;
/// How long a request to lower `n` or to make a service strong waits for all replicas to catch up.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// How often the nodes are polled while they catch up.
const CATCH_UP_POLL: Duration = Duration::from_millis(100);

pub(super) async fn deploy_service(
    State(node): Node,
    Extension(identity): Extension<Identity>,
    query: ListQuery<DeployQuery>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<api::Service>, Problem> {
    deploy(&node, &identity, None, query, body).await
}

pub(super) async fn deploy_service_as(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    query: ListQuery<DeployQuery>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<api::Service>, Problem> {
    deploy(&node, &identity, Some(name), query, body).await
}

async fn deploy(
    node: &Shared,
    identity: &Identity,
    name: Option<String>,
    ListQuery(query): ListQuery<DeployQuery>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<api::Service>, Problem> {
    let mut bytes = component(body)?;
    let mut query = query.map_err(|error| invalid(format!("the query: {error}")))?;
    let mount = WebServiceChange {
        mount: query.mount.take(),
        ..WebServiceChange::default()
    };
    let change = to_change(query.into())?;
    let mut guest = compile(node, identity, name.as_deref(), bytes.clone()).await?;
    let mut name = name.unwrap_or_else(|| guest.descriptor().name.clone());
    check_service_name(&name).map_err(invalid)?;
    authorize(identity, &name, &change)?;
    require_unleased(node, &name, None).await?;
    let (view, known) = (
        node.runtime().view(),
        node.runtime().registry.service(&name),
    );
    if let Some(removed) = known.filter(|one| view.map().services().is_removed(one.name())) {
        check_same_guest(removed, &guest)?;
        removed.name().clone_into(&mut name);
    }
    if let Some(known) = known
        && let Some(whole) = static_files::inherit(node, known, &bytes).await?
    {
        guest = compile(node, identity, Some(&name), whole.clone()).await?;
        bytes = whole;
    }
    check_capacity(node, &name)?;
    check_secret_urls(node, &change)?;
    check_replicas(node, &name, &change).await?;
    let mount = web::validate(identity, &name, mount)?;
    web::check_clash(node, &name, mount.mount.as_deref(), guest.manifest())?;
    if mount.mount.is_some() {
        // Set the mount first, so that the service never appears anywhere else.
        if let Some(serving) = known.filter(|one| !view.map().services().is_removed(one.name()))
            && serving.base_version().guest.digest() != guest.digest()
        {
            let detail = format!("{name} is already deployed, with another component");
            let hint = "use `host guest upgrade FILE`, and `host service set --mount`";
            return Err(Problem::conflict(detail).hint(hint));
        }
        web::apply(node, &name, mount).await?;
    }
    let defaults = default_settings(node, &name, &guest, change.mode);
    let deployed = node
        .rollouts()
        .deploy(&name, (guest, bytes), &defaults, &change);
    deployed.await.map_err(refused)?;
    node.health().web.get().inspect(|web| web.open_if_needed());
    let service = services::find(node, &name)?;
    Ok(Json(services::describe(node, &service)))
}

/// The settings with which a new service starts. `mode` is the one that its deploy requests.
pub(super) fn default_settings(
    node: &Shared,
    name: &str,
    guest: &Guest,
    mode: Option<Mode>,
) -> Settings {
    let mut defaults = settings::from_flags(&node.config, name, guest);
    if !node.config.placement.contains_key(name) {
        // The ring may hash differently than the flags say.
        let has_slots = node.runtime().view().ring().hash() == vnode_ring::HashId::Slots;
        let mode = mode.unwrap_or(defaults.mode);
        defaults.placement = match settings::is_single_by_default(guest, mode, has_slots) {
            true => Placement::Single,
            false => Placement::Sharded,
        };
    }
    defaults
}

/// Checks the caller's role. Only an admin may allow a guest to call HTTP endpoints, because the
/// endpoints may be on the node's internal network.
fn authorize(identity: &Identity, name: &str, change: &Change) -> Result<(), Problem> {
    let allows_http = change.endpoints.iter().any(|(_, is_allowed)| *is_allowed);
    let role = if allows_http {
        Role::Admin
    } else {
        Role::Deploy
    };
    identity.authorize(role, Resource::Service(name))
}

/// Refuses to restrict a secret while an older member would ignore the restriction.
fn check_secret_urls(node: &Shared, change: &Change) -> Result<(), Problem> {
    let mut config = change.config.iter();
    let restricts = config.any(|(key, value)| key.starts_with(SECRET_URLS) && value.is_some());
    if restricts && !node.runtime().is_at_level_4() {
        let problem = Problem::conflict("restricting a secret to URLs needs feature level 4");
        return Err(problem.hint("nothing was changed; finish upgrading all nodes"));
    }
    Ok(())
}

/// Refuses to redeploy a removed service with a guest of another name, because that guest would be
/// given the old guest's rows.
pub(super) fn check_same_guest(removed: &Service, guest: &Guest) -> Result<(), Problem> {
    let (name, last) = (removed.name(), removed.base_version());
    let (old, new) = (last.guest.declared_name(), guest.declared_name());
    if old == new {
        return Ok(());
    }
    let detail = format!(
        "the removed service {name} still has rows of the guest {old}, but the \
        new guest is named {new}"
    );
    let hint =
        format!("choose another name with --as, or run `host service remove {name} --purge --yes`");
    Err(Problem::conflict(detail).hint(hint))
}

/// Refuses to deploy a service if the process limits are too low for its guest instances plus those
/// of the existing services.
pub(super) fn check_capacity(node: &Shared, name: &str) -> Result<(), Problem> {
    let view = node.runtime().view();
    let others = node.serving().into_iter().filter(|one| one.name() != name);
    let vnodes = (others.count() + 1) * view.ring().partitions_of(view.me()).count();
    let checked = Capacity::of_process().check(&node.config, vnodes);
    checked.map_err(|shortage| invalid(shortage.to_string()).hint(shortage.hint()))
}

/// Refuses to lower `n` or to make a service strong while a replica may be missing a write. Waits
/// up to `CATCH_UP_WITHIN` for the replicas to catch up.
async fn check_replicas(node: &Shared, name: &str, change: &Change) -> Result<(), Problem> {
    let service = node
        .runtime()
        .registry
        .service(name)
        .filter(|one| one.mode() == Mode::Causal);
    let what = match service {
        Some(_) if change.mode == Some(Mode::Strong) => "a conversion",
        Some(service) if change.n.is_some_and(|n| n < service.n().into()) => "fewer replicas",
        _ => return Ok(()),
    };
    let deadline = Instant::now() + CATCH_UP_WITHIN;
    while let Err(why) = trim::check_ready(node.handoff()).await {
        if Instant::now() >= deadline {
            let detail = format!("{what} could miss acknowledged writes: {why}");
            return Err(Problem::conflict(detail).hint(
                "nothing was changed; start every member, and retry after `host cluster wait`",
            ));
        }
        sleep(CATCH_UP_POLL).await;
    }
    Ok(())
}

pub(super) async fn change_service(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    RawQuery(query): RawQuery,
    JsonBody(change): JsonBody<ServiceChange, CHANGE_BYTES_MAX>,
) -> Result<Json<api::Service>, Problem> {
    require_unleased(&node, &name, None).await?;
    let service = services::find(&node, &name)?;
    if query.is_some_and(|query| !query.is_empty()) {
        let problem = invalid("PATCH takes its settings in the body, not in the query");
        return Err(problem.hint(r#"send JSON such as {"n": 3, "set": ["KEY=VALUE"]}"#));
    }
    let change = to_change(change)?;
    authorize(&identity, &name, &change)?;
    check_secret_urls(&node, &change)?;
    check_replicas(&node, &name, &change).await?;
    let changed = endpoints::change_settings(&node, &service, change);
    changed.await.map_err(refused)?;
    Ok(Json(services::describe(&node, &service)))
}

pub(super) async fn remove_service(
    State(node): Node,
    Path(name): Path<String>,
    query: Result<Query<RemoveQuery>, QueryRejection>,
) -> Result<Json<Removed>, Problem> {
    let Query(RemoveQuery { purge }) = query.or_hint("the only parameter is purge=true")?;
    require_unleased(&node, &name, None).await?;
    // Normalize the name to the spelling in the cluster map. If this node cannot run the service,
    // the registry does not have it, so use the name as given.
    let known = node.runtime().registry.service(&name);
    let name = known.map_or(name, |service| service.name().to_owned());
    node.rollouts()
        .remove(&name, purge)
        .await
        .map_err(refused)?;
    Ok(Json(Removed {
        name,
        purged: purge,
    }))
}

fn to_change(requested: ServiceChange) -> Result<Change, Problem> {
    let set = requested.set.iter().map(|pair| match pair.split_once('=') {
        Some((key, _)) if requested.unset.iter().any(|other| other == key) => Err(invalid(
            format!("the key {key:.64} is both set and unset in the same request"),
        )),
        Some((key, value)) => Ok((key.to_owned(), Some(value.to_owned()))),
        None => Err(invalid(format!("set: {pair:.64} is not KEY=VALUE"))),
    });
    let unset = requested.unset.iter().map(|key| Ok((key.clone(), None)));
    let mode = |requested| match requested {
        api::Consistency::Causal => Ok(Mode::Causal),
        api::Consistency::Strong => Ok(Mode::Strong),
        other => Err(format!(
            "consistency must be causal or strong, not {other:.64}"
        )),
    };
    let placement = |requested| match requested {
        api::Placement::Sharded => Ok(Placement::Sharded),
        api::Placement::Single => Ok(Placement::Single),
        other => Err(format!(
            "placement must be sharded or single, not {other:.64}"
        )),
    };
    let mode = requested.consistency.map(mode);
    let placement = requested.placement.map(placement);
    requested
        .allow_http
        .iter()
        .try_for_each(|url| check_endpoint(url).map_err(invalid))?;
    let allowed = requested.allow_http.iter().map(|url| (url.clone(), true));
    let denied = requested.deny_http.iter().map(|url| (url.clone(), false));
    Ok(Change {
        mode: mode.transpose().map_err(invalid)?,
        placement: placement.transpose().map_err(invalid)?,
        n: requested.n,
        r: requested.r,
        w: requested.w,
        pr: requested.pr,
        pw: requested.pw,
        dw: requested.dw,
        node_confirms: requested.node_confirms,
        limits: Limits {
            request_timeout_ms: requested.request_timeout_ms,
            command_budget_ms: requested.command_budget_ms,
            memory_bytes: requested.memory_bytes,
            tombstone_grace_ms: requested.tombstone_grace_ms,
            delivery_attempts: requested.delivery_attempts,
        },
        endpoints: allowed.chain(denied).collect(),
        config: unset.chain(set).collect::<Result<_, _>>()?,
    })
}

/// Returns the component from a request body, or an error response if the body cannot be read.
pub(super) fn component(body: Result<Bytes, BytesRejection>) -> Result<Bytes, Problem> {
    body.or_hint("send the component as the request body; component_bytes_max limits its size")
}

/// Checks and compiles an upload. Users take turns, or services in a cluster without users.
pub(super) async fn compile(
    node: &Shared,
    identity: &Identity,
    service: Option<&str>,
    bytes: Bytes,
) -> Result<Arc<Guest>, Problem> {
    let user = identity.caller().map(|caller| &**caller.name());
    let uploader = user.or(service).unwrap_or_default();
    let loaded = node.rollouts().load_in_turn(uploader, bytes).await;
    let busy = || {
        let detail = "too many of your uploads are waiting to be compiled";
        let problem = Problem::unavailable(detail).code("BUSY");
        problem.hint("nothing was changed; retry when the earlier uploads have been answered")
    };
    loaded.ok_or_else(busy)?.map_err(unfit)
}

/// The response for a component that cannot be served.
pub(super) fn unfit(why: String) -> Problem {
    Problem::invalid(why)
        .hint("`host inspect FILE` and `host check FILE` show details of a component")
}

fn invalid(why: impl ToString) -> Problem {
    Problem::invalid(why)
        .hint("nothing was changed; `host service deploy --help` lists the settings")
}

pub(super) fn refused(error: DeployError) -> Problem {
    let detail = error.to_string();
    match error {
        DeployError::Unfit(why) => unfit(why).hint(
            "nothing was changed; check the configuration, and check the component with `host \
             check FILE`",
        ),
        DeployError::Propose(error) => propose_problem(error),
        DeployError::OldMembers => Problem::conflict(detail).hint(
            "finish upgrading all nodes; until then each node serves only the guests given with \
             its --vnode flags",
        ),
        DeployError::Store(_) => Problem::internal(detail).hint("check the disk of this node"),
        DeployError::Behind { .. } => Problem::new(StatusCode::GATEWAY_TIMEOUT, detail).hint(
            "the lagging node keeps trying to apply the change; run `host status` on it to \
                   see its problems",
        ),
    }
}
