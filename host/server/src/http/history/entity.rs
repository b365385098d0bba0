//! Shows, restores and erases one entity.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use vnode::history::FORCE;
use vnode::service::Service;
use vnode_access::{Resource, Role};
use vnode_api::entity::{
    Entity, EntityHistory, EntityQuery, EntityRestore, EntityRestoreReport, EntityRestored,
    EntityRow, EntityTask, Erasure, SentEffect, UndoneWorkflows,
};
use vnode_api::history::{ChangedRow, RowName};
use vnode_api::time;
use vnode_api::workflows::ForceQuery;
use vnode_history::{History, erasure, past};
use vnode_replica::entities::shared;
use vnode_replica::history::{Call, RowChange, Source};
use vnode_replica::tasks::{Kind, Task, task_in};
use vnode_replica::{Replica, files, is_internal, is_queue_head, is_workflow_head};
use vnode_ring::strong::{decode, encode};
use vnode_ring::{HashId, Life, ObjectRef};
use vnode_rollout::deploy::DeployError;
use vnode_runtime::replication::replicas::preflist;
use vnode_store::{Change, Changes, RowKey};
use vnode_workflow::Head;

use super::viewer::{Viewer, changed_row};
use super::{cursor, failed, limit, parameters, rows, undone};
use crate::http::Node;
use crate::http::access::Identity;
use crate::http::body::JsonBody;
use crate::http::deploys::refused;
use crate::http::problem::Problem;
use crate::http::services::find;
use crate::http::sessions::{require_no_workflow, rewinding, subjects_of};
use crate::http::workflows::report;
use crate::shared::Shared;

/// A page of an entity ends after this many rows.
const ROWS_MAX: usize = 1000;

pub(in crate::http) async fn show_entity(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<EntityQuery>, QueryRejection>,
) -> Result<Json<Entity>, Problem> {
    let query = parameters(query, "tag and cursor")?;
    require_upgraded(&node)?;
    let service = find(&node, &name)?;
    let viewer = authorized(&node, &service, &identity, &query.tag)?;
    let (placement, key) = (&service.placement, query.tag.as_bytes());
    let hash = placement.hash.hash(placement.service.as_bytes(), key);
    let from = query.cursor.map(|text| cursor(&text, Some)).transpose()?;
    let mut next = Some(vnode_replica::cursor::encode(
        hash.prefix(),
        &from.unwrap_or_default(),
    ));
    let view = node.runtime().view();
    let replicas = preflist(&view, &service, &hash, service.n()).into_iter();
    let mut entity = Entity {
        tag: rows::json(placement.hash.tag(key)),
        partition: view.ring().size().first_replica(&hash).number(),
        nodes: replicas.map(|replica| replica.node.into()).collect(),
        limited: !viewer.sees_all,
        ..Entity::default()
    };
    entity.nodes.dedup();
    while let Some(from) = next.filter(|_| entity.next.is_none()) {
        let page = past::rows(node.runtime(), &service, (from, hash.prefix())).await;
        let (page, now_ms) = (page.map_err(failed)?, node.runtime().clock.now_ms());
        let redis =
            viewer.redis_rows(Changes::new(&page.rows).map(|one| (one.row.key, one.object)));
        for Change { row, object, .. } in Changes::new(&page.rows) {
            // A cursor is a key, so a page cannot end before a row that the user may not see.
            if entity.rows.len() >= ROWS_MAX && viewer.sees_row(row.key) {
                entity.next = Some(URL_SAFE_NO_PAD.encode(row.key));
                break;
            }
            add(
                &mut entity,
                (&viewer, &redis),
                (row, object.unwrap_or_default()),
                now_ms,
            );
        }
        next = page.next;
        let visible = next.as_deref().map(|at| vnode_replica::cursor::row(at).key);
        let visible = visible.filter(|key| viewer.sees_row(key));
        entity.next = (entity.next).or(visible.map(|key| URL_SAFE_NO_PAD.encode(key)));
    }
    Ok(Json(entity))
}

/// Older nodes do not know the requests that read and erase an entity.
pub(super) fn require_upgraded(node: &Shared) -> Result<(), Problem> {
    let is_upgraded = node.rollouts().has_leases().then_some(());
    is_upgraded.ok_or_else(|| refused(DeployError::OldMembers))
}

/// Refuses to change one tag of a data server whose values move between tags, as in `RENAME`. The
/// rows of one tag are then not all of a value. Nor is a part of a shared index changed by itself.
fn require_closed_tags(service: &Service, tag: &str) -> Result<(), Problem> {
    if tag.starts_with(shared::PREFIX) {
        let hint = "nothing was changed; the index follows the records, so change the entities \
                    that store those records instead";
        return Err(Problem::conflict("this entity belongs to a shared index").hint(hint));
    }
    let is_server = service.base_version().guest.server().is_some();
    match is_server && service.placement.hash == HashId::Single {
        false => Ok(()),
        true => Err(
            Problem::conflict("a key of this service can own rows of other tags")
                .hint("nothing was changed; use `host history restore-service`, and copy the key"),
        ),
    }
}

/// Refuses a user who is limited to keys that are not the entity's.
fn authorized<'a>(
    node: &'a Shared,
    service: &'a Service,
    identity: &'a Identity,
    tag: &str,
) -> Result<Viewer<'a>, Problem> {
    let viewer = Viewer::new(node.runtime(), service, identity)?;
    if !viewer.sees_tag(tag.as_bytes()) {
        identity.authorize(Role::Read, Resource::Key(service.name(), tag.as_bytes()))?;
    }
    Ok(viewer)
}

fn add(
    entity: &mut Entity,
    (viewer, redis): (&Viewer<'_>, &rows::RedisRows<'_>),
    (row, object): (RowKey<'_>, &[u8]),
    now_ms: u64,
) {
    if !is_internal(row.key, object) {
        let life = ObjectRef::parse(object).map(|object| object.life(now_ms, false));
        if matches!(life, Ok(Life::Until(_))) && viewer.sees_row(row.key) {
            let redis = redis.value(row.key);
            let (row, (value, expires)) = (rows::name(row.key), rows::value(Some(object)));
            entity.rows.push(EntityRow {
                row,
                value,
                expires,
                redis,
            });
        }
    } else if viewer.sees_all {
        let task = task_in(row, object).map(|(_, task)| describe(viewer, &task, now_ms));
        entity.tasks.extend(task);
        entity
            .workflows
            .extend(workflow_in(row, object).as_ref().map(report::summary));
    }
}

fn describe(viewer: &Viewer<'_>, task: &Task, now_ms: u64) -> EntityTask {
    EntityTask {
        kind: task.action.kind().name().into(),
        action: viewer.action(&task.action),
        due: task.due_ms.map(|due_ms| time::format(due_ms.max(now_ms))),
        attempts: task.attempts,
        // An error may quote a URL or a response.
        error: match viewer.may_deploy() {
            true => task.error.clone(),
            false => String::new(),
        },
    }
}

/// The workflow whose head a row holds.
fn workflow_in(row: RowKey<'_>, object: &[u8]) -> Option<Head> {
    decode(Replica::internal_value(row.key, object).filter(|_| is_workflow_head(row.key))?)
}

pub(in crate::http) async fn show_entity_history(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<EntityQuery>, QueryRejection>,
) -> Result<Json<EntityHistory>, Problem> {
    let query = parameters(query, "tag, cursor and limit")?;
    let service = find(&node, &name)?;
    let viewer = authorized(&node, &service, &identity, &query.tag)?;
    let before = query
        .cursor
        .map(|text| cursor(&text, |bytes| decode(&bytes)));
    let from = (
        service.placement.hash_of(query.tag.as_bytes()),
        before.transpose()?,
    );
    let history = History::of(node.runtime(), &service)?;
    let page = history.of_entity(from, limit(query.limit)?, |id, record| {
        viewer.change(id, record)
    });
    let page = page.await?;
    Ok(Json(EntityHistory {
        changes: page.changes,
        since: time::format(page.since_ms),
        next: page.next.map(|id| URL_SAFE_NO_PAD.encode(encode(&id))),
    }))
}

pub(in crate::http) async fn restore_entity(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    JsonBody(request): JsonBody<EntityRestore>,
) -> Result<Json<EntityRestoreReport>, Problem> {
    let service = find(&node, &name)?;
    let viewer = Viewer::new(node.runtime(), &service, &identity)?;
    let history = History::of(node.runtime(), &service)?;
    require_closed_tags(&service, &request.tag)?;
    let to_ms = time::parse_past(&request.to, node.runtime().clock.now_ms());
    let to_ms = to_ms.map_err(|why| Problem::invalid(why).hint("nothing was changed"))?;
    let (to, hash) = (
        time::format(to_ms),
        service.placement.hash_of(request.tag.as_bytes()),
    );
    let plan = history.plan(hash, to_ms).await?;
    let state = |object: &Option<Vec<u8>>| rows::value(object.as_deref());
    let rows = (plan.rows.iter()).filter(|change| state(&change.before) != state(&change.after));
    let rows = Vec::from_iter(rows.map(|change| restored_row(&viewer, hash, change)));
    let changes = if rows.is_empty() { 0 } else { plan.commands };
    let workflows = match changes {
        0 => UndoneWorkflows::default(),
        _ => undone::workflows(&node, (&service, &identity), history, &plan).await,
    };
    if !request.dry_run && changes > 0 {
        if plan.transactions > 0 && !request.force {
            let why = format!("a transaction across entities has changed this one since {to}");
            return Err(Problem::conflict(why).hint(
                "nothing was changed; use `host history restore-service`, or add --force to undo \
                 only this entity's part",
            ));
        }
        let mut args = vec![request.tag.as_str(), &to];
        args.extend(request.force.then_some(FORCE));
        let call = action(&node, (&service, &identity), Source::Restore, &args);
        rewinding(&node, (&service, to_ms), history.restore(&plan, call)).await??;
    }
    let effects = plan.effects.iter().map(|(time_ms, effect)| SentEffect {
        time: time::format(*time_ms),
        action: viewer.effect(effect),
    });
    let entity = EntityRestored {
        to,
        restored: !request.dry_run,
        changes,
        transactions: plan.transactions,
        rows,
        effects: effects.collect(),
        effect_count: plan.effect_count,
    };
    Ok(Json(EntityRestoreReport { entity, workflows }))
}

fn restored_row(viewer: &Viewer<'_>, hash: u64, change: &RowChange) -> ChangedRow {
    let timer = |object: &Option<Vec<u8>>| {
        let (_, task) = task_in(
            RowKey {
                hash,
                key: &change.key,
            },
            object.as_ref()?,
        )?;
        Some(viewer.action(&task.action))
    };
    let file =
        |object: &Option<Vec<u8>>| Some(files::Head::in_row(&change.key, object.as_ref()?)?.id);
    let kind = if files::is_head_key(&change.key) {
        "file"
    } else {
        "timer"
    };
    let describe = |object: &Option<Vec<u8>>| timer(object).or_else(|| file(object));
    match (describe(&change.before), describe(&change.after)) {
        (None, None) => changed_row(change),
        (before, after) => ChangedRow {
            row: RowName {
                key: rows::json(&change.key),
                kind: Some(kind.into()),
                table: None,
                label: Some(kind.into()),
            },
            before: before.map_or(Value::Null, Value::String),
            after: after.map_or(Value::Null, Value::String),
            ..ChangedRow::default()
        },
    }
}

/// Describes an operator's action for the history. The first of `args` is a key of the entity.
fn action(
    node: &Shared,
    (service, identity): (&Service, &Identity),
    source: Source,
    args: &[&str],
) -> Call {
    let mut args = Vec::from_iter(args.iter().map(|arg| arg.as_bytes().to_vec()));
    if let Some(key) = args.first_mut() {
        *key = service.placement.hash.tag(key).to_vec();
    }
    Call {
        caller: identity.caller().map(|caller| caller.name().to_string()),
        ..Call::of_host(source, args, node.runtime().clock.now_ms())
    }
}

pub(in crate::http) async fn erase_entity(
    State(node): Node,
    Path(name): Path<String>,
    Extension(identity): Extension<Identity>,
    Query(query): Query<ForceQuery>,
    JsonBody(request): JsonBody<Erasure>,
) -> Result<Json<Erasure>, Problem> {
    let service = find(&node, &name)?;
    require_erasable(&node, &service, &request.tag, query.force).await?;
    let hash = service.placement.hash_of(request.tag.as_bytes());
    let call = action(&node, (&service, &identity), Source::Erase, &[&request.tag]);
    let subjects = subjects_of(&node, &service, &request.tag);
    let erased = erasure::erase(node.runtime(), &service, (hash, call), subjects).await;
    erased.map_err(failed)?;
    Ok(Json(request))
}

/// Checks whether an entity may be erased. This is a separate route and not a parameter, because an
/// older node would ignore the parameter and really erase the entity.
pub(in crate::http) async fn check_erasure(
    State(node): Node,
    Path(name): Path<String>,
    Query(query): Query<ForceQuery>,
    JsonBody(request): JsonBody<Erasure>,
) -> Result<Json<Erasure>, Problem> {
    require_erasable(&node, &*find(&node, &name)?, &request.tag, query.force).await?;
    Ok(Json(request))
}

async fn require_erasable(
    node: &Shared,
    service: &Service,
    tag: &str,
    force: bool,
) -> Result<(), Problem> {
    let conflict = |why: &str, hint: &str| Err(Problem::conflict(why).hint(hint));
    if !service.is_strong() {
        let hint = "delete the keys with the guest's own commands";
        return conflict("only an entity of a strong service can be erased", hint);
    }
    require_upgraded(node)?;
    require_closed_tags(service, tag)?;
    let hash = service.placement.hash_of(tag.as_bytes());
    if any_row(node, service, hash, is_unfinished).await? {
        let why = "the entity has a running workflow, or a message or request to deliver";
        let hint = "nothing was changed; `host entity show` lists what to wait for";
        return conflict(why, hint);
    }
    if force {
        return Ok(());
    }
    let is_queue = vnode_queue::commands::name_in(tag.as_bytes()).is_some();
    if is_queue && any_row(node, service, hash, has_open_items).await? {
        let hint = "nothing was changed; add --force to delete them without running them";
        return conflict(
            "the entity is a queue with items that have not completed",
            hint,
        );
    }
    require_no_workflow(node, service, tag, &subjects_of(node, service, tag)).await
}

fn is_unfinished(row: RowKey<'_>, object: &[u8]) -> bool {
    let (head, task) = (workflow_in(row, object), task_in(row, object));
    head.is_some_and(|head| !head.is_finished())
        || task.is_some_and(|(id, task)| id.kind != Kind::Timer && task.due_ms.is_some())
}

fn has_open_items(row: RowKey<'_>, object: &[u8]) -> bool {
    let value = Replica::internal_value(row.key, object).filter(|_| is_queue_head(row.key));
    let head: Option<vnode_queue::Head> = value.and_then(decode);
    head.is_some_and(|head| head.counts() != vnode_queue::Counts::default())
}

async fn any_row(
    node: &Shared,
    service: &Service,
    hash: u64,
    is_wanted: fn(RowKey<'_>, &[u8]) -> bool,
) -> Result<bool, Problem> {
    let mut next = Some(vnode_replica::cursor::encode(hash, b""));
    while let Some(from) = next {
        let page = past::rows(node.runtime(), service, (from, hash))
            .await
            .map_err(failed)?;
        let is_match = |Change { row, object, .. }| is_wanted(row, object.unwrap_or_default());
        if Changes::new(&page.rows).any(is_match) {
            return Ok(true);
        }
        next = page.next;
    }
    Ok(false)
}
