//! The services of a node and their vnodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use vnode::service::Service;
use vnode_access::{Resource, Role};
use vnode_api::service::{
    self as api, Command, Demands, ServiceLimits, Services, Vnode, Vnodes, VnodesQuery,
};
use vnode_protocol::app::Visibility;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::View;

use super::access::Identity;
use super::problem::Problem;
use super::{Node, rollouts};
use crate::metrics::CommandTotals;
use crate::shared::Shared;
use crate::vnodes::{self, VnodeStatus};

pub(super) async fn list_services(
    State(node): Node,
    Extension(identity): Extension<Identity>,
) -> Json<Services> {
    let (view, serving) = (node.runtime().view(), node.serving());
    let is_removed =
        |one: &&Arc<Service>| !one.is_staged() && view.map().services().is_removed(one.name());
    let removed = node.runtime().services().filter(is_removed);
    let shown = |one: &Arc<Service>| describe_for(&identity, &node, one);
    Json(Services {
        services: serving.into_iter().map(shown).collect(),
        removed: removed.map(shown).collect(),
    })
}

pub(super) async fn show_service(
    State(node): Node,
    Extension(identity): Extension<Identity>,
    Path(service): Path<String>,
) -> Result<Json<api::Service>, Problem> {
    let service = find(&node, &service)?;
    Ok(Json(describe_for(&identity, &node, &service)))
}

/// Describes a service. The configuration and endpoints may hold secrets, so they are hidden from
/// users who cannot set them.
fn describe_for(identity: &Identity, node: &Shared, service: &Service) -> api::Service {
    let mut described = describe(node, service);
    if !identity.may(Role::Deploy, Resource::Service(service.name())) {
        let hidden = described
            .config
            .values_mut()
            .chain(&mut described.allow_http);
        hidden.for_each(|value| *value = "(hidden)".into());
    }
    described
}

pub(super) fn describe(node: &Shared, service: &Service) -> api::Service {
    let (view, table) = (
        node.runtime().view(),
        node.runtime().registry.command_table(),
    );
    let version = table.guest_version(service.index.into()).cloned();
    let version = version.unwrap_or_else(|| service.base_version());
    let is_qualified = |spec: &&CommandSpec| {
        let command = service
            .command_number(&spec.name)
            .unwrap_or(u16::MAX)
            .into();
        let target = GuestCommand {
            service: service.index.into(),
            command,
        };
        table.policy(target).visibility > Visibility::Internal
            && !table.catalog().has_short_name(target)
    };
    let descriptor = version.guest.descriptor();
    let command = |spec: &CommandSpec| {
        let number = service.command_number(&spec.name).unwrap_or(u16::MAX);
        let totals = CommandTotals::of(service, number);
        Command {
            calls: totals.calls(),
            errors: totals.calls() - totals.ok,
            ..spec.into()
        }
    };
    let (settings, qualified) = (
        service.settings(),
        descriptor.commands.iter().filter(is_qualified),
    );
    api::Service {
        name: descriptor.name.clone(),
        version: descriptor.version.clone(),
        digest: version.guest.digest().to_owned(),
        commands: descriptor.commands.iter().map(command).collect(),
        n: settings.n,
        r: settings.r,
        w: settings.w,
        demands: Demands {
            pr: settings.pr,
            pw: settings.pw,
            dw: settings.dw,
            node_confirms: settings.node_confirms,
        },
        merge: descriptor.merge.into(),
        schema_reads_from: descriptor.schema_reads_from,
        schema_writes: descriptor.schema_writes,
        partitions: view.ring().size().get(),
        versions: rollouts::report::versions(&view, service),
        id: view
            .map()
            .services()
            .get(service.name())
            .map(|entry| entry.id),
        limits: ServiceLimits {
            request_timeout_ms: settings.limits.request_timeout_ms,
            command_budget_ms: settings.limits.command_budget_ms,
            memory_bytes: settings.limits.memory_bytes,
            tombstone_grace_ms: settings.limits.tombstone_grace_ms,
            delivery_attempts: settings.limits.delivery_attempts,
        },
        consistency: settings.mode.into(),
        placement: settings.placement.into(),
        in_sync: in_sync_sets(&view, service),
        allow_http: settings.endpoints.iter().map(Into::into).collect(),
        config: settings.config,
        qualified_commands: qualified.map(|spec| spec.name.clone()).collect(),
    }
}

fn in_sync_sets(view: &View, service: &Service) -> Vec<api::InSyncSet> {
    let mut sets = BTreeMap::<Vec<String>, Vec<u16>>::new();
    for range in view
        .ring()
        .size()
        .partitions()
        .filter(|_| service.is_strong())
    {
        let members = view
            .map()
            .in_sync(service.name(), range)
            .map(ToString::to_string);
        sets.entry(members.collect())
            .or_default()
            .push(range.number());
    }
    let sets = sets.into_iter();
    sets.map(|(members, ranges)| api::InSyncSet { members, ranges })
        .collect()
}

pub(super) async fn list_vnodes(
    State(node): Node,
    Query(query): Query<VnodesQuery>,
) -> Result<Json<Vnodes>, Problem> {
    let view = node.runtime().view();
    let name = match &query.node {
        None => view.me(),
        Some(name) => {
            let mut members = view.map().members().keys();
            members
                .find(|member| member.as_str() == name)
                .ok_or_else(|| {
                    Problem::not_found(format!("there is no node {name:?}"))
                        .hint("GET /v1/cluster lists the members")
                })?
        }
    };
    let vnodes = vnodes::of_node(node.runtime(), name).await.ok_or_else(|| {
        let detail = format!("{name} does not answer");
        Problem::unavailable(detail).hint("GET /v1/status lists the unreachable nodes")
    })?;
    let vnodes = vnodes.into_iter().map(describe_vnode).collect();
    Ok(Json(Vnodes { vnodes }))
}

fn describe_vnode(status: VnodeStatus) -> Vnode {
    Vnode {
        service: status.service,
        partition: status.partition.number(),
        node: status.node.to_string(),
        state: status.state.into(),
        kind: status.kind.into(),
        why: status.why.as_deref().map(str::to_owned),
        mailbox: status.mailbox,
        version: status.version.to_string(),
        objects: status.objects,
        bytes: status.bytes,
        guest_memory_bytes: status.guest_memory_bytes,
        traps: status.traps,
        restarts: status.restarts,
        overruns: status.overruns,
    }
}

/// The service with that name, or a 404.
pub(super) fn find(node: &Shared, name: &str) -> Result<Arc<Service>, Problem> {
    let (view, service) = (node.runtime().view(), node.runtime().registry.service(name));
    let service = service.filter(|one| !view.map().services().is_removed(one.name()));
    service.cloned().ok_or_else(|| not_found(node, name))
}

pub(super) fn not_found(node: &Shared, name: &str) -> Problem {
    if node.runtime().registry.service(name).is_some() {
        let detail = format!("the service {name:?} was removed");
        let hint = format!(
            "the service's rows are kept; run `host service deploy FILE --as \
            {name}` to serve them again"
        );
        return Problem::not_found(detail).hint(hint);
    }
    let services = node.serving().into_iter();
    let names: Vec<&str> = services.map(|service| service.name()).collect();
    Problem::not_found(format!("there is no service {name:?}")).hint(match names.is_empty() {
        true => "`host service deploy FILE` adds the first service".into(),
        false => format!("this node serves {}", names.join(", ")),
    })
}
