//! Sets, lists and removes the secrets of services. No route returns a value.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use vnode_api::backup::Binary;
use vnode_api::web::Secrets;
use vnode_ring::map::web::{Secret, WebEvent};

use super::problem::Problem;
use super::{Node, deploys, services};
use crate::shared::Shared;

/// List the names of a service's secrets
#[utoipa::path(
    get,
    path = "/v1/services/{service}/secrets",
    tag = "services",
    params(("service" = String, Path, description = "Name of the service")),
    responses(
        (status = 200, description = "The names", body = Secrets),
        (status = 404, description = "The service does not exist"),
    ),
)]
pub(super) async fn list_secrets(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<Secrets>, Problem> {
    Ok(names(&node, services::find(&node, &service)?.name()))
}

/// Set a secret
#[utoipa::path(
    put,
    path = "/v1/services/{service}/secrets/{name}",
    tag = "services",
    params(
        ("service" = String, Path, description = "Name of the service"),
        ("name" = String, Path, description = "Name of the secret"),
    ),
    request_body(content = inline(Binary), content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The names; every live node has the secret", body = Secrets),
        (status = 404, description = "The service does not exist"),
        (status = 409, description = "At least one member has not been upgraded"),
        (status = 413, description = "The value is longer than 8 KiB"),
        (status = 422, description = "The name or the value is invalid"),
    ),
)]
pub(super) async fn set_secret(
    State(node): Node,
    Path((service, name)): Path<(String, String)>,
    value: Bytes,
) -> Result<Json<Secrets>, Problem> {
    let service = services::find(&node, &service)?;
    change(&node, service.name(), name, Some(Secret(value.into()))).await
}

/// Remove a secret
#[utoipa::path(
    delete,
    path = "/v1/services/{service}/secrets/{name}",
    tag = "services",
    params(
        ("service" = String, Path, description = "Name of the service"),
        ("name" = String, Path, description = "Name of the secret"),
    ),
    responses(
        (status = 200, description = "The remaining names", body = Secrets),
        (status = 404, description = "The service or the secret does not exist"),
    ),
)]
pub(super) async fn remove_secret(
    State(node): Node,
    Path((service, name)): Path<(String, String)>,
) -> Result<Json<Secrets>, Problem> {
    let service = services::find(&node, &service)?;
    if !names(&node, service.name()).names.contains(&name) {
        let detail = format!("{} has no secret {name:.64?}", service.name());
        return Err(
            Problem::new(StatusCode::NOT_FOUND, detail).hint("`host secret list` shows the names")
        );
    }
    change(&node, service.name(), name, None).await
}

async fn change(
    node: &Shared,
    service: &str,
    name: String,
    value: Option<Secret>,
) -> Result<Json<Secrets>, Problem> {
    if let Some(value) = &value {
        value.check(&name).map_err(|why| {
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, why).hint("nothing was changed")
        })?;
    }
    let changed = node
        .rollouts()
        .change_web(service, WebEvent::SecretSet(name, value));
    changed.await.map_err(deploys::refused)?;
    Ok(names(node, service))
}

fn names(node: &Shared, service: &str) -> Json<Secrets> {
    let names = node
        .runtime()
        .view()
        .map()
        .secret_names(service)
        .cloned()
        .collect();
    Json(Secrets { names })
}
