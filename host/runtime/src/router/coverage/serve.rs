//! Runs one page of a coverage command on a vnode of this node.

use std::sync::Arc;

use tokio::sync::oneshot;
use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode_protocol::fault::{Cause, Code, Fault};
use vnode_ring::PartitionId;
use vnode_wasm::{CoveragePage, TypedCommand};

use super::in_time;
use crate::Runtime;
use crate::peer::rpc::to_bytes;
use crate::router::remote_coverage::{self, PageRpc};
use crate::scheduler::blocking_pool::{PageRequest, confirmed};
use crate::scheduler::inbox::Message;

/// Answers another node's request for a page, and encodes the answer.
pub async fn answer_page(runtime: &Arc<Runtime>, rpc: PageRpc) -> Vec<u8> {
    to_bytes(&serve_page(runtime, rpc, None).await)
}

/// Answers another node's request for a page.
#[doc(hidden)]
pub async fn serve_page(
    runtime: &Arc<Runtime>,
    rpc: PageRpc,
    quorums: Option<Consistency>,
) -> remote_coverage::Answer {
    let within = rpc.within();
    remote_coverage::answer_of(in_time(within, page_for(runtime, rpc, quorums)).await)
}

async fn page_for(
    runtime: &Arc<Runtime>,
    rpc: PageRpc,
    quorums: Option<Consistency>,
) -> Result<CoveragePage, Failure> {
    let view = runtime.view();
    let partition = rpc.partition;
    let service = runtime.registry.stored_as(&rpc.service);
    let owned = view.owns(partition)
        || service.is_some_and(|one| one.is_strong() && view.ring().size().contains(partition));
    let (true, Some(service)) = (owned, service) else {
        return Err(Failure::Moving { partition });
    };
    let (service, command) = (service.index.into(), (rpc.command(), quorums));
    local_page(runtime, (service, partition), command, rpc.cursor).await
}

/// Reads one page from a vnode of this node.
pub(super) async fn local_page(
    runtime: &Runtime,
    (service, partition): (usize, PartitionId),
    (mut command, quorums): (TypedCommand, Option<Consistency>),
    cursor: Option<Vec<u8>>,
) -> Result<CoveragePage, Failure> {
    let cell = runtime.scheduler.cell(service, partition);
    let (service, range) = (runtime.service_at(service), command.scope.range);
    if service.is_some_and(|one| one.gaps.contains(partition, range)) {
        let why = format!(
            "coverage incomplete: partition {range} is being refilled from its other replicas"
        );
        let fault = Fault::new(Code::ClusterDown, why);
        return Err(fault.with_cause(Cause::Refilling).into());
    }
    let inbox = runtime.scheduler.inbox_of(cell).ok_or(Failure::Draining)?;
    if let Some(quorums) = quorums {
        command.name = vnode::caller::attach_quorums(&command.name, quorums);
    }
    let (reply, answer) = oneshot::channel();
    let request = PageRequest {
        command,
        cursor,
        reply,
    };
    inbox.send(Message::Page(cell, Box::new(request)));
    let (page, after, confirmation) = answer.await.map_err(|_| Failure::Draining)??;
    if let Some(confirmation) = confirmation {
        return confirmed(confirmation).await.map(|()| page);
    }
    if let Some(after) = after
        && !runtime.acknowledge.clone().wait_for(after).await
    {
        return Err(Failure::NotDurable);
    }
    Ok(page)
}
