//! Counts, pauses and resumes the timers, messages and HTTP requests of services.

use axum::Json;
use axum::extract::{Path, State};
use vnode::service::Service;
use vnode_api::effects::{AllEffects, Effects};
use vnode_runtime::tasks::census;
use vnode_runtime::{Runtime, join_all};

use super::problem::Problem;
use super::{Node, deploys, services};
use crate::shared::Shared;

pub(super) async fn list_effects(State(node): Node) -> Json<AllEffects> {
    let (runtime, view) = (node.runtime(), node.runtime().view());
    let mut described = Vec::new();
    for service in runtime.services().filter(|service| !service.is_staged()) {
        let entry = view.map().services().get(service.name());
        let has_tasks = entry.is_some_and(|entry| entry.has_tasks);
        if has_tasks || view.map().has_paused_effects(service.name()) {
            described.push(describe(runtime, service));
        }
    }
    let mut all = AllEffects::default();
    all.services = join_all(described).await;
    Json(all)
}

pub(super) async fn pause_effects(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<Effects>, Problem> {
    set_paused(&node, &service, true).await
}

pub(super) async fn resume_effects(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<Effects>, Problem> {
    set_paused(&node, &service, false).await
}

async fn set_paused(node: &Shared, name: &str, paused: bool) -> Result<Json<Effects>, Problem> {
    // The lookup includes removed services, so that an operator can pause a service's effects
    // before redeploying it.
    let service = node.runtime().registry.service(name);
    let service = service.ok_or_else(|| services::not_found(node, name))?;
    let changed = node.rollouts().pause_effects(service.name(), paused).await;
    changed.map_err(deploys::refused)?;
    Ok(Json(describe(node.runtime(), service).await))
}

async fn describe(runtime: &Runtime, service: &Service) -> Effects {
    let (census, is_complete) = census::total(runtime, service).await;
    let (view, mut effects) = (runtime.view(), Effects::default());
    effects.service = service.name().to_owned();
    effects.paused = view.map().has_paused_effects(service.name());
    effects.removed = view.map().services().is_removed(service.name());
    [effects.timers, effects.messages, effects.requests] = census.pending;
    (effects.dead_letters, effects.complete) = (census.dead, is_complete);
    if !effects.removed {
        let stranded = census::stranded(runtime, service, &census);
        effects.stranded = stranded.iter().map(ToString::to_string).collect();
    }
    effects
}
