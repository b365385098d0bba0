//! Chooses primaries while stores are full, so that strong ranges can still serve deletes and,
//! where possible, other writes.
//!
//! A full node stays in its in-sync sets, because it would otherwise miss the deletes that free its
//! space. Normally it stops being the primary. If a range cannot continue without the full node's
//! copy, that node becomes the primary instead, so that it can refuse new data before its own store
//! fails the write.

use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::worker::{self, Next};
use vnode_ring::View;
use vnode_ring::strong::MemberId;

use crate::Runtime;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A strong range can continue without its nodes that have a full store if at least this many of
/// its other nodes are up and have free space.
const ENOUGH: usize = 2;

/// Keeps the list of members with a full store up to date, for as long as the node runs. Strong
/// services use the list to choose primaries.
pub(super) async fn watch(runtime: Arc<Runtime>) {
    worker::run(runtime.router.views(), async move || {
        let view = runtime.view();
        if view.map().groups().is_empty() {
            return Ok(Next::OnChange);
        }
        let full = full_members(&runtime, &view);
        if full != runtime.strong.state.lock().full {
            super::control::update(&runtime, |state| state.full = full);
        }
        Ok(Next::After(CHECK_EVERY))
    })
    .await;
}

fn full_members(runtime: &Runtime, view: &View) -> Vec<MemberId> {
    let reports = runtime.peer_health.reports(view);
    let peers = reports.iter().filter(|report| report.read_only);
    let me = runtime.peer_health.is_read_only().then_some(view.me());
    let nodes = peers.map(|report| &report.node).chain(me);
    let members = nodes.filter_map(|node| view.map().members().get(node));
    members.map(|member| member.card.number).collect()
}

/// Reorders a range's assigned nodes, of which the first is the preferred primary. Nodes with a
/// full store go last if the range can continue without them. Otherwise they go first, so that the
/// primary can refuse new data before a write fails.
pub(super) fn prefer(wanted: &mut [MemberId], full: &[MemberId], down: &[MemberId]) {
    let has_room = |id: &&MemberId| !full.contains(id) && !down.contains(id);
    let can_do_without = wanted.iter().filter(has_room).count() >= ENOUGH;
    wanted.sort_by_key(|id| full.contains(id) == can_do_without);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_node_is_preferred_as_primary_only_if_too_few_live_nodes_have_free_space() {
        let order = |full: &[MemberId], down: &[MemberId]| {
            let mut wanted = [1, 2, 3];
            prefer(&mut wanted, full, down);
            wanted
        };
        assert_eq!(order(&[], &[1, 2]), [1, 2, 3]);
        assert_eq!(order(&[1], &[]), [2, 3, 1]);
        assert_eq!(order(&[2, 3], &[]), [2, 3, 1]);
        assert_eq!(order(&[3], &[2]), [3, 1, 2]);
        assert_eq!(order(&[1, 2, 3], &[]), [1, 2, 3]);
    }
}
