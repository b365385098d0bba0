//! Lists and changes the quotas of services.

use axum::Json;
use axum::extract::{Path, State};
use vnode::service::Service;
use vnode_api::quotas::{ComputeQuota, HttpQuota, QuotaChange, Quotas, ServiceQuota};
use vnode_ring::map::apps::{AppEvent, check_compute_ms};
use vnode_ring::map::http_limits::HttpLimits;
use vnode_ring::map::quotas::Quota;
use vnode_runtime::Runtime;
use vnode_runtime::quotas::stored_bytes;

use super::body::JsonBody;
use super::problem::Problem;
use super::{Node, deploys, services};

pub(super) async fn list_quotas(State(node): Node) -> Json<Quotas> {
    let services = node.runtime().services().filter(|one| !one.is_staged());
    let services = services.map(|one| describe(node.runtime(), one)).collect();
    Json(Quotas { services })
}

pub(super) async fn change_quota(
    State(node): Node,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<QuotaChange>,
) -> Result<Json<ServiceQuota>, Problem> {
    let service = node.runtime().registry.service(&name);
    let service = service.ok_or_else(|| services::not_found(&node, &name))?;
    let change = Quota {
        cpu_percent: change.cpu_percent,
        storage_bytes: change.storage_bytes,
        commands_per_second: change.commands_per_second,
    };
    let changed = node.rollouts().change_quota(service.name(), change).await;
    changed.map_err(deploys::refused)?;
    Ok(Json(describe(node.runtime(), service)))
}

pub(super) async fn show_http_quota(
    State(node): Node,
    Path(name): Path<String>,
) -> Result<Json<HttpQuota>, Problem> {
    let service = node.runtime().registry.service(&name);
    let service = service.ok_or_else(|| services::not_found(&node, &name))?;
    let limits = node.runtime().view().map().http_limits(service.name());
    Ok(Json(HttpQuota {
        timeout_ms: limits.timeout_ms,
        response_bytes: limits.response_bytes,
        concurrency: limits.concurrency,
    }))
}

pub(super) async fn change_http_quota(
    State(node): Node,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<HttpQuota>,
) -> Result<Json<HttpQuota>, Problem> {
    let service = node.runtime().registry.service(&name);
    let service = service.ok_or_else(|| services::not_found(&node, &name))?;
    let change = HttpLimits {
        timeout_ms: change.timeout_ms,
        response_bytes: change.response_bytes,
        concurrency: change.concurrency,
    };
    change.check().map_err(Problem::invalid)?;
    let changed = node
        .rollouts()
        .change_app(service.name(), AppEvent::HttpLimited(change))
        .await;
    changed.map_err(deploys::refused)?;
    show_http_quota(State(node), Path(name)).await
}

pub(super) async fn show_compute_quota(
    State(node): Node,
    Path(name): Path<String>,
) -> Result<Json<ComputeQuota>, Problem> {
    let service = node.runtime().registry.service(&name);
    let service = service.ok_or_else(|| services::not_found(&node, &name))?;
    let time_ms = node
        .runtime()
        .view()
        .map()
        .compute_ms(service.name())
        .unwrap_or(0);
    Ok(Json(ComputeQuota { time_ms }))
}

pub(super) async fn change_compute_quota(
    State(node): Node,
    Path(name): Path<String>,
    JsonBody(quota): JsonBody<ComputeQuota>,
) -> Result<Json<ComputeQuota>, Problem> {
    let service = node.runtime().registry.service(&name);
    let service = service.ok_or_else(|| services::not_found(&node, &name))?;
    check_compute_ms(quota.time_ms).map_err(Problem::invalid)?;
    let event = AppEvent::ComputeLimited(quota.time_ms);
    let changed = node.rollouts().change_app(service.name(), event).await;
    changed.map_err(deploys::refused)?;
    Ok(Json(quota))
}

fn describe(runtime: &Runtime, service: &Service) -> ServiceQuota {
    let quota = runtime.view().map().quota(service.name());
    ServiceQuota {
        service: service.name().to_owned(),
        cpu_percent: quota.cpu_percent,
        storage_bytes: quota.storage_bytes,
        commands_per_second: quota.commands_per_second,
        stored_bytes: stored_bytes(runtime, service),
    }
}
