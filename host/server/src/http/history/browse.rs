//! Lists a service's entities and reads their tables, for a user who may see its rows.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use vnode::service::Service;
use vnode_access::{Resource, Role};
use vnode_api::jobs::{EntityTypes, Keys, KeysQuery, TablePage, TableQuery};
use vnode_jobs::{Scope, listing, tables};

use super::parameters;
use super::viewer::Viewer;
use crate::http::Node;
use crate::http::access::Identity;
use crate::http::jobs::{answer, user};
use crate::http::problem::Problem;
use crate::http::services::find;
use crate::shared::Shared;

const LIMIT_DEFAULT: usize = 100;

pub(in crate::http) async fn list_entities(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<KeysQuery>, QueryRejection>,
) -> Result<Json<Keys>, Problem> {
    let query = parameters(query, "prefix, cursor and limit")?;
    let (service, prefix) = (find(&node, &name)?, query.prefix.unwrap_or_default());
    let scope = visible(&node, &service, &identity)?;
    let page = page(query.cursor.as_deref(), query.limit);
    answer(listing::keys(scope, user(&identity), prefix.as_bytes(), page).await)
}

pub(in crate::http) async fn list_entity_types(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
) -> Result<Json<EntityTypes>, Problem> {
    let service = find(&node, &name)?;
    answer(listing::types(visible(&node, &service, &identity)?, user(&identity)).await)
}

pub(in crate::http) async fn read_table(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<TableQuery>, QueryRejection>,
) -> Result<Json<TablePage>, Problem> {
    let query = parameters(query, "key, table, cursor and limit")?;
    let (service, key) = (find(&node, &name)?, query.key.as_bytes());
    let scope = visible(&node, &service, &identity)?;
    identity.authorize(Role::Read, Resource::Key(service.name(), key))?;
    let page = page(query.cursor.as_deref(), query.limit);
    answer(tables::page(scope, (key, query.table), page).await)
}

/// Refuses a user who may not see which entities a service has.
pub(in crate::http) fn visible<'a>(
    node: &'a Shared,
    service: &'a Service,
    identity: &Identity,
) -> Result<Scope<'a>, Problem> {
    let runtime = node.runtime();
    Viewer::new(runtime, service, identity).map(|_| Scope { runtime, service })
}

fn page(cursor: Option<&str>, limit: Option<usize>) -> (&[u8], usize) {
    (
        cursor.unwrap_or_default().as_bytes(),
        limit.unwrap_or(LIMIT_DEFAULT),
    )
}
