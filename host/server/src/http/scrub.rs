//! Starts scrubs on all members, and reports their progress.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use vnode_api::scrub::{NodeScrub, ScrubState, Scrubs};
use vnode_ring::NodeName;
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc::extension::Extension;

use super::Node;
use crate::shared::Shared;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);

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
    let request = Extension::Scrub { start };
    let why = match request.call(node.runtime(), member, ANSWER_WITHIN).await {
        Ok(Some(scrub)) => return scrub,
        Ok(None) => "the node runs a release that cannot scrub; upgrade it".into(),
        Err(why) => why,
    };
    NodeScrub {
        node: member.to_string(),
        state: ScrubState::Unknown,
        verified_bytes: 0,
        findings: vec![why],
    }
}
