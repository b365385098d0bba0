//! The services of a node and their vnodes.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_api::service::{self as api, Command, Demands, Services, Vnode, Vnodes, VnodesQuery};
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::View;

use super::problem::Problem;
use super::{Node, rollouts};
use crate::metrics::CommandTotals;
use crate::shared::Shared;
use crate::vnodes::{self, VnodeStatus};

/// List services
#[utoipa::path(
    get,
    path = "/v1/services",
    tag = "services",
    responses(
        (
            status = 200,
            description = "The guests, their commands and call counts",
            body = Services,
        ),
    ),
)]
pub(super) async fn list_services(State(node): Node) -> Json<Services> {
    let command_table = node.runtime().registry.command_table();
    let view = node.runtime().view();
    let services = node.runtime().services().iter().enumerate();
    let services = services.map(|(position, service)| {
        let version = command_table.guest_version(position);
        describe(&view, service, version.unwrap_or(service.first()))
    });
    Json(Services {
        services: services.collect(),
    })
}

fn describe(view: &View, service: &Service, version: &GuestVersion) -> api::Service {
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
    let replication = &service.replication;
    api::Service {
        name: descriptor.name.clone(),
        version: descriptor.version.clone(),
        digest: version.guest.digest().to_owned(),
        commands: descriptor.commands.iter().map(command).collect(),
        n: replication.n,
        r: replication.r,
        w: replication.w,
        demands: Demands {
            pr: replication.demands.pr,
            pw: replication.demands.pw,
            dw: replication.demands.dw,
            node_confirms: replication.demands.node_confirms,
        },
        merge: descriptor.merge.into(),
        schema_reads_from: descriptor.schema_reads_from,
        schema_writes: descriptor.schema_writes,
        partitions: view.ring().size().get(),
        versions: rollouts::report::versions(view, service),
    }
}

/// List the vnodes of a node
#[utoipa::path(
    get,
    path = "/v1/vnodes",
    tag = "services",
    params(VnodesQuery),
    responses(
        (status = 200, description = "The vnodes", body = Vnodes),
        (status = 404, description = "The node is not a member"),
        (status = 503, description = "The node does not answer"),
    ),
)]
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
                    Problem::new(StatusCode::NOT_FOUND, format!("there is no node {name:?}"))
                        .hint("GET /v1/cluster lists the members")
                })?
        }
    };
    let vnodes = vnodes::of_node(node.runtime(), name).await.ok_or_else(|| {
        let detail = format!("{name} does not answer");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
            .hint("GET /v1/status says who is unreachable")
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
    let service = node.runtime().registry.service(name);
    service.cloned().ok_or_else(|| not_found(node, name))
}

pub(super) fn not_found(node: &Shared, name: &str) -> Problem {
    let services = node.runtime().services().iter();
    let names: Vec<&str> = services.map(|service| service.name()).collect();
    Problem::new(
        StatusCode::NOT_FOUND,
        format!("there is no service {name:?}"),
    )
    .hint(format!("this node serves {}", names.join(", ")))
}
