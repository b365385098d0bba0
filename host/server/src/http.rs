//! The HTTP listener: admin API, guest commands, metrics and health checks.
//!
//! A connection that sends commands is served on an executor (`placement`). Every other route runs
//! on the control threads and reads snapshots, so it responds even if every guest is stuck in an
//! infinite loop. Only commands wait for guests, and they have a deadline.
//!
//! Request bodies and query strings use the types of `vnode_api`. The doc comment and
//! `utoipa::path` attribute of a handler define both its route and its entry in `/v1/openapi.json`.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

mod access;
mod backups;
mod body;
mod changes;
mod cluster;
mod command;
mod dashboard;
mod dead_letters;
mod deploys;
mod differences;
mod dispatch;
mod effects;
mod endpoints;
mod events;
mod guard;
mod history;
pub(crate) mod loading;
mod monitoring;
mod observe;
mod openapi;
mod placement;
mod plan;
mod problem;
mod quotas;
mod ring;
mod rollouts;
mod scrub;
mod secrets;
mod serve;
mod services;
mod sessions;
mod shadow;
mod static_files;
mod stats;
mod subscribe;
mod transfers;
mod transport;
mod users;
mod web;
mod workflows;

/// Resolves a join address to a peer address.
pub mod join {
    pub use crate::peer_address::peer_address;
}

use std::sync::Arc;

use axum::body::{Bytes, HttpBody};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::{BoxError, Router};
use tokio::sync::oneshot;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouterExt};
use utoipa_axum::routes;
use vnode_protocol::resp::codec::REQUEST_BYTES_MAX;

use self::access::session;
use self::problem::Problem;
use crate::shared::Shared;

type Node = State<Arc<Shared>>;

/// Serves HTTP until `end` fires, then finishes the requests in progress.
pub async fn serve(
    listener: tokio::net::TcpListener,
    shared: Arc<Shared>,
    end: oneshot::Receiver<()>,
) {
    let limits = shared.config.limits.clone();
    let transport = transport::Transport {
        tls: shared.client_tls().cloned(),
        peer_address: shared.config.advertised(shared.addresses.peer),
    };
    let api = Arc::new(dispatch::Api::new(shared));
    serve::serve(listener, api, &limits, transport, end).await;
}

/// Every route, with its middleware.
pub fn router(shared: Arc<Shared>) -> Router {
    // Small command requests bypass the router (see `dispatch`). A check that applies to all routes
    // must therefore go in `guarded` or `access::check`, and not in a separate middleware layer.
    let guards = |State(node): Node, request: Request, next: Next| async move {
        guarded(&node, request, |request| next.run(request)).await
    };
    Router::from(routes(shared.config.limits.component_bytes_max))
        .route_layer(from_fn_with_state(Arc::clone(&shared), access::layer))
        .fallback(|| async {
            Problem::new(StatusCode::NOT_FOUND, "there is no such route")
                .hint("GET /v1/openapi.json lists the routes")
        })
        .method_not_allowed_fallback(|method: Method| async move {
            let detail = format!("this route does not support the {method} method");
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, detail)
                .hint("GET /v1/openapi.json lists the routes and their methods")
        })
        .layer(map_response(problem::reword))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .layer(from_fn_with_state(Arc::clone(&shared), guards))
        .with_state(shared)
}

/// Runs the checks that apply to every HTTP request, even one without a route, and then calls
/// `next`.
async fn guarded<B, F>(
    node: &Shared,
    request: Request<B>,
    next: impl FnOnce(Request) -> F,
) -> Response
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    F: Future<Output = Response>,
{
    if let Err(problem) = guard::same_site(node, &request) {
        return problem.into_response();
    }
    body::with_timeout(node.config.limits.request_read_timeout, request, next).await
}

/// Builds the router from the handlers and their OpenAPI descriptions. The `routes!` macro accepts
/// only handlers that have such a description.
fn routes(component_bytes_max: usize) -> OpenApiRouter<Arc<Shared>> {
    let component_limit = DefaultBodyLimit::max(component_bytes_max);
    let rows_limit = DefaultBodyLimit::max(vnode_backup::format::CHUNK_BYTES_MAX);
    let secret_limit = DefaultBodyLimit::max(vnode_ring::map::web::SECRET_BYTES_MAX);
    OpenApiRouter::default()
        .routes(routes!(dashboard::dashboard))
        .routes(routes!(dashboard::dashboard_file))
        .routes(routes!(monitoring::liveness))
        .routes(routes!(monitoring::readiness))
        .routes(routes!(monitoring::metrics))
        .routes(routes!(monitoring::status))
        .routes(routes!(stats::stats))
        .routes(routes!(observe::read_logs))
        .routes(routes!(observe::hot_keys))
        .routes(routes!(observe::slow_log))
        .routes(routes!(observe::log_level, observe::set_log_level))
        .routes(routes!(scrub::show_scrub, scrub::start_scrub))
        .routes(routes!(events::events))
        .routes(routes!(cluster::cluster))
        .routes(routes!(cluster::drain))
        .routes(routes!(ring::ring))
        .routes(routes!(ring::preflist))
        .routes(routes!(changes::stage_change, changes::clear_changes))
        .routes(routes!(plan::plan))
        .routes(routes!(plan::commit_plan))
        .routes(routes!(transfers::list_transfers))
        .routes(routes!(transfers::limit_transfers))
        .routes(routes!(transfers::pause_transfers))
        .routes(routes!(transfers::resume_transfers))
        .routes(routes!(transfers::repair_partition))
        .routes(routes!(services::list_services))
        .routes(routes!(deploys::deploy_service).layer(component_limit))
        .routes(routes!(services::show_service))
        .routes(routes!(deploys::deploy_service_as).layer(component_limit))
        .routes(routes!(deploys::change_service, deploys::remove_service))
        .routes(routes!(services::list_vnodes))
        .routes(routes!(command::run_command))
        .routes(routes!(subscribe::subscribe))
        .routes(routes!(effects::list_effects))
        .routes(routes!(effects::pause_effects))
        .routes(routes!(effects::resume_effects))
        .routes(routes!(quotas::list_quotas))
        .routes(routes!(quotas::change_quota))
        .routes(routes!(web::show_web))
        .routes(routes!(web::change_web))
        .routes(routes!(web::describe_service))
        .routes(routes!(workflows::list_workflows))
        .routes(routes!(workflows::show_workflow))
        .routes(routes!(workflows::signal_workflow))
        .routes(routes!(workflows::cancel_workflow))
        .routes(routes!(workflows::retry_workflow))
        .routes(routes!(workflows::terminate_workflow))
        .routes(routes!(history::show_history, history::change_history))
        .routes(routes!(history::read_changes))
        .routes(routes!(history::read_past))
        .routes(routes!(history::entity::show_entity))
        .routes(routes!(history::entity::show_entity_history))
        .routes(routes!(history::entity::restore_entity))
        .routes(routes!(history::entity::erase_entity))
        .routes(routes!(secrets::list_secrets))
        .routes(routes!(secrets::set_secret, secrets::remove_secret).layer(secret_limit))
        .routes(routes!(dead_letters::list_dead_letters))
        .routes(routes!(dead_letters::retry_dead_letter))
        .routes(routes!(dead_letters::delete_dead_letter))
        .routes(routes!(rollouts::start_rollout).layer(component_limit))
        .routes(routes!(rollouts::current_rollout))
        .routes(routes!(rollouts::list_writes))
        .routes(routes!(differences::list_differences))
        .routes(routes!(rollouts::control_rollout))
        .routes(routes!(shadow::start_shadow).layer(component_limit))
        .routes(routes!(shadow::shadow_report, shadow::stop_shadow))
        .routes(routes!(users::list_users, users::add_user))
        .routes(routes!(users::change_user, users::remove_user))
        .routes(routes!(users::issue_token, users::revoke_tokens))
        .routes(routes!(
            session::show_session,
            session::log_in,
            session::log_out
        ))
        .routes(routes!(backups::erasures::list_erasures))
        .routes(routes!(backups::backup_catalog))
        .routes(routes!(backups::backup_component))
        .routes(routes!(backups::read_rows))
        .routes(routes!(backups::changes::follow_changes))
        .routes(routes!(backups::hold_messages))
        .routes(routes!(backups::leases::step_lease))
        .routes(routes!(backups::restore::offer_component).layer(component_limit))
        .routes(routes!(backups::restore::begin_restore))
        .routes(routes!(backups::restore::load_rows).layer(rows_limit))
        .routes(routes!(backups::restore::finish_restore))
        .routes(routes!(backups::settings::backup_settings))
        .routes(routes!(backups::settings::switch_restore))
        .routes(routes!(backups::restore::import_rows).layer(rows_limit))
        .routes(routes!(openapi::openapi))
}
