//! Starts scrubs on all members, and reports their progress.

use axum::Json;
use axum::extract::State;
use vnode_api::scrub::{NodeScrub, ScrubState, Scrubs};
use vnode_ring::NodeName;
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc;

use super::Node;
use crate::damage::GetScrub;
use crate::shared::Shared;

pub(super) async fn show_scrub(State(node): Node) -> Json<Scrubs> {
    of_members(&node, false).await
}

pub(super) async fn start_scrub(State(node): Node) -> Json<Scrubs> {
    of_members(&node, true).await
}

async fn of_members(node: &Shared, start: bool) -> Json<Scrubs> {
    let view = node.runtime().view();
    let calls = view.nodes().iter().map(|one| of_member(node, one, start));
    let nodes = join_all(calls.collect()).await;
    Json(Scrubs { nodes })
}

async fn of_member(node: &Shared, member: &NodeName, start: bool) -> NodeScrub {
    if *member == node.name {
        return node.health().damage.scrub(node.runtime(), start);
    }
    let why = match rpc::call(node.runtime(), member, &GetScrub { start }).await {
        Ok(scrub) => return scrub,
        Err(error) => error.to_string(),
    };
    NodeScrub {
        node: member.to_string(),
        state: ScrubState::Unknown,
        verified_bytes: 0,
        findings: vec![why],
    }
}
