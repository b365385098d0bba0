//! Dispatches incoming RPCs from other nodes to their handlers.

#[cfg(test)]
mod golden;

use serde::Serialize;
use vnode_handoff::{partition_sizes, repair, restore, survey};
use vnode_runtime::keyspace;
use vnode_runtime::peer::rpc::extension::Extension;
use vnode_runtime::peer::rpc::{Rpc, from_bytes, to_bytes};
use vnode_runtime::pubsub::census;
use vnode_runtime::replication::{handover, lineage};
use vnode_runtime::router::coverage;

use crate::coordinator::Coordinator;
use crate::damage::copies;
use crate::vnodes;

/// Handles one encoded RPC and returns the encoded response.
pub(crate) async fn answer(node: &Coordinator, request: &[u8]) -> Vec<u8> {
    let Coordinator {
        runtime,
        handoff,
        rollouts,
        ..
    } = node;
    match Extension::decode(request) {
        Some(Extension::Clocks) => return encode_ok(runtime.clock.report()),
        Some(Extension::Congested(channels)) => {
            let channels = channels.iter();
            let verdicts = channels.map(|channel| runtime.pubsub.is_congested_here(channel));
            return encode_ok(Vec::from_iter(verdicts));
        }
        Some(Extension::MissedChanges) => {
            runtime.pubsub.recheck_queries();
            return encode_ok(());
        }
        Some(Extension::ServerStats) => return encode_ok(keyspace::stats::here(runtime)),
        Some(Extension::Subscriptions(question)) => {
            return encode_ok(census::here(runtime, &question));
        }
        Some(Extension::Stages(ids)) => return encode_ok(runtime.tracer().stages_of(&ids)),
        Some(Extension::WholeCopies) => return encode_ok(copies::here(&node.health).await),
        Some(Extension::Scrub { start }) => {
            return encode_ok(node.health.damage.scrub(runtime, start));
        }
        None => {}
    }
    let request = match from_bytes(request) {
        Ok(request) => request,
        Err(failure) => return to_bytes(&Err::<(), String>(failure.to_string())),
    };
    match request {
        Rpc::Page(page) => coverage::answer_page(runtime, page).await,
        Rpc::Receive(receive) => to_bytes(&handoff.receive(receive)),
        Rpc::Repair(partition) => to_bytes(&repair::start_here(handoff, partition)),
        Rpc::Holdings => to_bytes(&partition_sizes::local(runtime)),
        Rpc::Samples(service, digests) => to_bytes(&rollouts.samples_here(&service, &digests)),
        Rpc::Gate(service) => to_bytes(&rollouts.gate_here(&service)),
        Rpc::Compared(service, id) => to_bytes(&rollouts.compared_here(&service, id)),
        Rpc::Component(part) => to_bytes(&rollouts.component_part(part).await),
        Rpc::Transfers => to_bytes(&node.transfer_report().transfers_here()),
        Rpc::Vnodes => to_bytes(&vnodes::local(runtime)),
        Rpc::Hear(report) => {
            runtime.peer_health.record(report);
            to_bytes(&())
        }
        Rpc::Report => encode_ok(survey::report(handoff)),
        Rpc::Lineage(theirs, action) => encode_ok(lineage::answer(runtime, &theirs, action).await),
        Rpc::Manifest(manifest) => encode_ok(runtime.replica_state.expect(manifest)),
        Rpc::Verify(request) => encode_ok(restore::verify(handoff, &request).await),
        Rpc::Prepare(release) => encode_ok(rollouts.prepare(&release).await),
        Rpc::Applied(service, epoch) => encode_ok(rollouts.has_applied(&service, epoch)),
        Rpc::Findings(service, id) => encode_ok(rollouts.findings_here(&service, id)),
        Rpc::Undo(request) => encode_ok(rollouts.undo_page(&request).await),
        Rpc::Handover(peer, stage) => encode_ok(handover::answer(runtime, peer, stage).await),
        Rpc::Notices(notices) => {
            for notice in &notices {
                runtime.pubsub.deliver(notice);
            }
            encode_ok(())
        }
        Rpc::Epoch => encode_ok(runtime.view().map().epoch()),
        Rpc::KeyCounts(queries) => encode_ok(keyspace::local::answer(runtime, &queries).await),
        Rpc::Observe(question) => crate::observe::answer(runtime, &question),
    }
}

/// Encodes an RPC response wrapped in `Ok`. Nodes of older releases respond to an unknown RPC with
/// `Err`, so the caller can tell the two cases apart.
fn encode_ok<T: Serialize>(answer: T) -> Vec<u8> {
    to_bytes(&Ok::<T, String>(answer))
}
