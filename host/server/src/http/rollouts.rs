//! Planning, starting and controlling rollouts.

pub(super) mod report;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_api::rollout::{self as api, ControlQuery, RolloutAction, RolloutQuery};
use vnode_protocol::app::evolution::Evolution;
use vnode_protocol::app::host_commands::EVENT_PREFIX;
use vnode_protocol::app::renames::FieldNames;
use vnode_protocol::descriptor::Descriptor;
use vnode_protocol::descriptor::changes::Changes;
use vnode_ring::rollout::BY_OPERATOR;
use vnode_ring::rollout::shadow::Expected;
use vnode_ring::service::Guarding;
use vnode_ring::{
    FIRST_SCHEMA, MapChange, NodeName, Release, Rollout, RolloutEvent, RolloutOptions, Stage,
    Versions, View,
};
use vnode_rollout::driver::nodes;
use vnode_runtime::tasks::{census, stored_calls};
use vnode_wasm::Guest;
use vnode_workflow::commands::Command;

use super::access::Identity;
use super::backups::leases::require_unleased;
use super::body::IgnoredBody;
use super::changes::propose;
use super::deploys::{self, unfit};
use super::monitoring::milliseconds;
use super::problem::{OrHint, Problem};
use super::{Node, services, static_files, undo, workflows};
use crate::shared::Shared;

/// Default percentage of the ring that switches to the new version first.
const CANARY_PERCENT: u8 = 5;
const RENAME_IN_WORKFLOWS: &str = "if a version does not declare the type of a workflow's event or \
    result, a renamed field in it is translated only in an object that has all required fields of \
    its record";
const RENAME_PINS: &str = "the rename is recorded in the service's settings, which then no longer \
    follow the nodes' flags; change them with `host service set`";
const ABOUT_ADDITIONS: &str = "clients can use the additions once the rollout's last wave has \
    begun; before that, and after a rollback, the old version";

pub(super) async fn start_rollout(
    State(node): Node,
    Path(service): Path<String>,
    Extension(identity): Extension<Identity>,
    query: Result<Query<RolloutQuery>, QueryRejection>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Problem> {
    let Query(query) = query.or_hint(
        "the parameters are canary=PERCENT, all_at_once=true, soak_ms=N, force=true, \
         expect_divergence=COMMANDS, unguarded=true and plan=true",
    )?;
    let body = deploys::component(body)?;
    if !query.plan {
        require_unleased(&node, &service, None).await?;
    }
    let service = services::find(&node, &service)?;
    let with_files = static_files::inherit(&node, &service, &body).await?;
    let (keeps_files, body) = (with_files.is_some(), with_files.unwrap_or(body));
    let guest = load(&node, &identity, &service, body.clone()).await?;
    super::web::check_clash(&node, service.name(), None, guest.manifest())?;
    let (mut plan, from, terms) = review(&node, &service, &guest, &query, Breaking::Warns).await?;
    if query.plan {
        let kept = "the present static files stay; --static replaces and --no-static removes them";
        plan.warnings.extend(keeps_files.then(|| kept.into()));
        return Ok(Json(plan).into_response());
    }
    let how = (terms, !query.unguarded);
    let begun = node
        .rollouts()
        .begin_rollout(&service, from, (guest, body), how);
    begun.await.map_err(deploys::refused)?;
    let rollout = rollout_report(&node, &service).await?;
    Ok((StatusCode::ACCEPTED, Json(rollout)).into_response())
}

/// What follows from a change to a type or route that may break clients or stored records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Breaking {
    NeedsForce,
    /// For the route of plain rollouts, which has always accepted such changes.
    Warns,
    /// For the return to an earlier version. Like a rollback, it may also take back commands.
    Returns,
}

/// Compares a new version with the serving one. Returns the plan, the serving version and the
/// rollout's terms. Unless only a plan is requested, it refuses changes that need `force`.
pub(super) async fn review(
    node: &Shared,
    service: &Arc<Service>,
    guest: &Arc<Guest>,
    query: &RolloutQuery,
    breaking: Breaking,
) -> Result<(api::RolloutPlan, Release, RolloutOptions), Problem> {
    let view = node.runtime().view();
    let from = served(&view, service)?;
    if breaking != Breaking::Warns {
        check_finalizes_no_schema(&view, service)?;
    }
    let mut changes = Changes::new(
        from.guest.descriptor(),
        guest.descriptor(),
        guest.stores_from(),
    );
    // Look for pending tasks that the new version cannot run, because it removes their command or
    // changes its kind or arity. Skip the search if `needs_force` is empty, because such a change
    // would be listed there.
    if !changes.needs_force.is_empty() && (query.plan || !query.force) {
        let stranded = census::stranded_by(node.runtime(), service, guest.descriptor()).await;
        let why = |tasks| format!("{tasks}; these tasks would become dead letters");
        changes.needs_force.extend(stranded.iter().map(why));
    }
    let mut taken_back = Vec::new();
    if breaking == Breaking::Returns {
        let of_values = reasons_of_stored_values(from.guest.descriptor(), guest);
        taken_back = std::mem::replace(&mut changes.needs_force, of_values);
        taken_back.retain(|why| !changes.needs_force.contains(why));
    }
    if query.plan || !query.force {
        changes
            .needs_force
            .extend(workflows::divergences(node, service, [&from.guest, guest]).await);
    }
    let [old, new] = [&from.guest, guest].map(|one| (&**one.descriptor(), one.manifest()));
    let evolution = Evolution::of(old, new);
    let has_additions = !evolution.additions.is_empty();
    let mut harms = report::add_evolution(&mut changes, evolution);
    let mut calls = match query.plan || !query.force {
        true => stored_calls::refused(node.runtime(), service, old, new.1).await,
        false => stored_calls::Findings::default(),
    };
    if breaking == Breaking::Returns {
        // Returning to an earlier version needs no `force` for type changes: the records keep their
        // fields, and the plan lists the changes anyway.
        harms.clear();
    }
    harms.append(&mut calls.harms);
    if breaking == Breaking::NeedsForce {
        changes.needs_force.append(&mut harms);
    }
    let terms = terms(node, service, query, guest)?;
    let keeps_fields = from.guest.lists_tables();
    let (from, to) = (from.guest.release(), guest.release());
    changes.needs_force.extend(unverified_members(&view, &to));
    if !(changes.needs_force.is_empty() || query.force || query.plan) {
        let why = changes.needs_force.join("; ");
        return Err(Problem::conflict(format!(
            "the rollout was refused because these changes need --force: {why}"
        ))
        .hint("--dry-run shows all changes; --force accepts them"));
    }
    let mut plan = report::plan(
        &view,
        service,
        (&from, &to),
        terms.clone(),
        changes,
        guest.migrates(),
    );
    if breaking == Breaking::Warns {
        plan.warnings.extend(report::finalizing(&view, service));
    }
    plan.warnings.extend(taken_back);
    plan.warnings.extend(harms);
    plan.warnings.extend(calls.warning);
    if let Some(entry) = view.map().services().get(service.name())
        && FieldNames::update(&entry.settings.config, [old.1, new.1]).is_some()
    {
        // Only the TypeScript SDK of 0.1.4 declares events, and it also declares results.
        let declares_events = [old.1, new.1]
            .map(|one| one.signatures.keys())
            .into_iter()
            .all(|mut names| names.any(|name| name.starts_with(EVENT_PREFIX)));
        let warnings = [
            (!entry.pinned, RENAME_PINS),
            (
                old.1.has_workflows() && !declares_events,
                RENAME_IN_WORKFLOWS,
            ),
        ];
        let warnings = warnings.into_iter().filter(|(applies, _)| *applies);
        plan.warnings.extend(warnings.map(|(_, text)| text.into()));
    }
    if has_additions {
        plan.warnings.push(match keeps_fields {
            true => format!("{ABOUT_ADDITIONS} ignores them"),
            false => format!("{ABOUT_ADDITIONS} drops added fields as it writes"),
        });
    }
    let obstacle = node.rollouts().cannot_guard(&from, &to);
    plan.guarded = !query.unguarded && obstacle.is_none();
    let obstacle = obstacle.filter(|_| !query.unguarded);
    plan.warnings
        .extend(obstacle.map(|why| format!("the rollout cannot be guarded: {why}")));
    Ok((plan, from, terms))
}

/// Refuses a deploy that would finalize a change of schema. That could not be undone if the deploy
/// failed.
fn check_finalizes_no_schema(view: &View, service: &Service) -> Result<(), Problem> {
    let name = service.name();
    let last = view
        .map()
        .versions()
        .get(name)
        .and_then(Versions::under_way);
    let Some(last) = last.filter(|one| one.stage == Stage::Done && one.changes_schema()) else {
        return Ok(());
    };
    let detail = format!(
        "the last rollout of {name} changes the stored schema from {} to {}, and is not finalized",
        last.from.schema_writes, last.to.schema_writes
    );
    Err(Problem::conflict(detail).hint(format!(
        "nothing was changed; first run `host guest finalize {name}`, which cannot be undone, or \
         `host guest rollback {name}`"
    )))
}

/// The reasons for `force` that would remain if the new version had the old one's commands.
fn reasons_of_stored_values(old: &Descriptor, new: &Guest) -> Vec<String> {
    let alike = Descriptor {
        commands: old.commands.clone(),
        ..Descriptor::clone(new.descriptor())
    };
    Changes::new(old, &alike, new.stores_from()).needs_force
}

/// Returns a warning if unreachable members may still hold values that the new version cannot read.
fn unverified_members(view: &View, to: &Release) -> Option<String> {
    let members = view.map().members().keys();
    let unreachable = members.filter(|node| !view.is_up(node));
    let unreachable: Vec<&str> = unreachable.map(NodeName::as_str).collect();
    (to.schema_reads_from > FIRST_SCHEMA && !unreachable.is_empty()).then(|| {
        format!(
            "unreachable nodes ({}) may hold values older than schema {}, which version {} cannot \
             read",
            unreachable.join(", "),
            to.schema_reads_from,
            to.version
        )
    })
}

/// Checks and compiles a component, and instantiates it once as a test.
pub(super) async fn load(
    node: &Shared,
    identity: &Identity,
    service: &Arc<Service>,
    body: Bytes,
) -> Result<Arc<Guest>, Problem> {
    let guest = deploys::compile(node, identity, Some(service.name()), body).await?;
    let checked = node.rollouts().check_version(service, &guest).await;
    checked.map_err(unfit)?;
    let n = guest.descriptor().quorum.n;
    let has = service.settings().n;
    let view = node.runtime().view();
    let is_pinned = view
        .map()
        .services()
        .get(service.name())
        .is_some_and(|entry| entry.pinned);
    match n.filter(|n| *n != has && u32::from(view.map().n()) != has && !is_pinned) {
        Some(n) => Err(unfit(format!(
            "the component declares n={n}, but the service has {has} replicas; a rollout cannot \
             change the replica count, so use `host service set --n`"
        ))),
        None => Ok(guest),
    }
}

/// The guest version that is serving now, which a rollout would replace.
pub(super) fn served(view: &View, service: &Service) -> Result<Arc<GuestVersion>, Problem> {
    let Some(versions) = view.map().versions().get(service.name()) else {
        return Ok(service.base_version());
    };
    let release = versions.served();
    service.guest_version(&release.digest).ok_or_else(|| {
        let detail = format!("version {} is not on this node yet", release.version);
        Problem::unavailable(detail).hint("retry, or send the request to another node")
    })
}

fn terms(
    node: &Shared,
    service: &Service,
    query: &RolloutQuery,
    guest: &Guest,
) -> Result<RolloutOptions, Problem> {
    let canary_percent = query.canary.unwrap_or(CANARY_PERCENT);
    if !(1..=100).contains(&canary_percent) || (query.canary.is_some() && query.all_at_once) {
        let detail = "canary must be 1 to 100 percent, and cannot be combined with all_at_once";
        return Err(Problem::invalid(detail));
    }
    let soak = node.config.limits.rollout_soak;
    let clamp_to_u16 = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    Ok(RolloutOptions {
        n: service.n(),
        w: clamp_to_u16(service.settings().w).min(service.n()),
        canary_percent,
        all_at_once: query.all_at_once,
        soak_ms: query.soak_ms.unwrap_or(milliseconds(soak)),
        forced: query.force,
        expected: expected(
            query.expect_divergence.as_deref().unwrap_or_default(),
            guest,
        )?,
    })
}

/// Parses `expect_divergence`: the commands whose results may differ in the new version.
fn expected(commands: &str, guest: &Guest) -> Result<Expected, Problem> {
    match commands {
        "" => return Ok(Expected::Nothing),
        "*" => return Ok(Expected::Anything),
        _ => {}
    }
    let names = commands.split(',').map(|name| name.trim().to_uppercase());
    let mut names: BTreeSet<String> = names.collect();
    // Every command that advances a workflow may behave differently with it.
    if names
        .iter()
        .any(|name| guest.manifest().workflows.contains_key(name))
    {
        let advancing = Command::ALL.into_iter().filter(|one| one.spec().writes());
        names.extend(advancing.map(|one| one.name().to_owned()));
    }
    let unknown = |name: &&String| guest.descriptor().command(name).is_none();
    match names.iter().find(unknown) {
        Some(name) => {
            let detail = format!("expect_divergence: the new version has no command {name:?}");
            Err(Problem::invalid(detail)
                .hint("give a comma-separated list of commands, or * for all"))
        }
        None => Ok(Expected::Of(names)),
    }
}

pub(super) async fn current_rollout(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<api::Rollout>, Problem> {
    let service = services::find(&node, &service)?;
    Ok(Json(rollout_report(&node, &service).await?))
}

pub(super) async fn control_rollout(
    State(node): Node,
    Path((service, action)): Path<(String, String)>,
    Query(ControlQuery { restore, force }): Query<ControlQuery>,
    _: IgnoredBody,
) -> Result<Json<api::Rollout>, Problem> {
    let service = services::find(&node, &service)?;
    let view = node.runtime().view();
    let rollout = rollout_of(&view, &service)?;
    let id = rollout.id;
    let action = RolloutAction::from(action);
    let lists_writes =
        action == RolloutAction::Rollback && view.map().guarding(service.name()) != Guarding::Off;
    if restore && !lists_writes {
        let detail = "only the rollback of a guarded rollout can restore keys; nothing was changed";
        return Err(Problem::conflict(detail)
            .hint("an unguarded rollout keeps no undo record; roll it back without --restore"));
    }
    if action == RolloutAction::Rollback && !force {
        workflows::check_rollback(&node, &service, rollout).await?;
    }
    let event = match &action {
        RolloutAction::Pause => RolloutEvent::Paused {
            id,
            why: BY_OPERATOR.into(),
        },
        RolloutAction::Advance if rollout.paused.is_some() => RolloutEvent::Resumed { id },
        RolloutAction::Advance => RolloutEvent::Advanced {
            id,
            step: rollout.step,
            unreachable: nodes(&view, service.name(), rollout).1,
        },
        RolloutAction::Finalize => RolloutEvent::Finalized { id },
        RolloutAction::Rollback => RolloutEvent::RolledBack {
            id,
            why: BY_OPERATOR.into(),
        },
        RolloutAction::Other(other) => {
            let detail = format!("there is no rollout action {other:?}");
            return Err(Problem::not_found(detail)
                .hint("the valid rollout actions are advance, pause, finalize and rollback"));
        }
    };
    if action == RolloutAction::Rollback && view.map().late_rollback(service.name()).is_some() {
        let acknowledged = node
            .rollouts()
            .acknowledge_rollback(service.name(), id)
            .await;
        // While older members keep the acknowledgement from being stored, keys can still be
        // restored.
        if !restore {
            acknowledged.map_err(deploys::refused)?;
        }
    } else if !(restore && rollout.stage == Stage::RolledBack) {
        let service = service.name().to_owned();
        propose(&node, MapChange::Rollout { service, event }).await?;
    }
    let writes = match lists_writes {
        true => Some(undo::unchecked_writes(&node, &service, id, restore).await?),
        false => None,
    };
    Ok(Json(api::Rollout {
        writes,
        ..rollout_report(&node, &service).await?
    }))
}

pub(super) fn rollout_of<'a>(view: &'a View, service: &Service) -> Result<&'a Rollout, Problem> {
    let versions = view.map().versions().get(service.name());
    versions.and_then(Versions::rollout).ok_or_else(|| {
        let detail = format!("{} has had no rollout", service.name());
        Problem::not_found(detail).hint(
            "the cluster has only this version, as after a first deploy or a restore; `host \
             deploy` or `host guest upgrade FILE` rolls out another",
        )
    })
}

pub(super) async fn rollout_report(
    node: &Shared,
    service: &Service,
) -> Result<api::Rollout, Problem> {
    let gate = node.rollouts().gate(service.name()).await;
    let view = node.runtime().view();
    let rollout = rollout_of(&view, service)?;
    Ok(report::progress(&view, service, rollout, gate))
}
