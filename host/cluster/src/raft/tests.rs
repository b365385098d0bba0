//! Tests that span several Raft modules, and helpers that build log entries for them.

mod crash;
mod golden;
mod recover;
mod restart;
mod suite;
mod supervision;

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::{CommittedLeaderId, EntryPayload};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use vnode_ring::{
    Addresses, Card, Change, ClusterId, ClusterMap, HashId, MapEvent, NodeName, RingSize, Staged,
};

use super::network::Network;
use super::{Entry, LogId, Proposal};
use crate::hello::Me;
use crate::peers::Peers;

fn name() -> NodeName {
    "only".parse().unwrap()
}

/// The log id of the entry at `index`.
pub(super) fn id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

/// The test proposal for the log entry at `index`. Proposal 0 creates a cluster and each later
/// proposal changes its map once, so entry `index` produces epoch `index + 1`.
pub(super) fn proposal(index: u64) -> Proposal {
    Proposal {
        id: index,
        event: event(index),
    }
}

fn event(index: u64) -> MapEvent {
    let node = name();
    if index > 0 {
        let change = Change::Location(Some(format!("rack {index}")));
        return MapEvent::ChangeStaged(Staged { node, change });
    }
    let card = Card {
        number: 1,
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
    };
    let size = RingSize::new(8).unwrap();
    let map = ClusterMap::new(ClusterId([1; 16]), 3, size, HashId::V1, node, card, None);
    MapEvent::Founded(Box::new(map))
}

fn entries(from: u64, to: u64) -> impl Iterator<Item = Entry> + Clone {
    (from..to).map(|index| Entry {
        log_id: id(index),
        payload: EntryPayload::Normal(proposal(index)),
    })
}

/// Creates the peer links of a node that has no peers.
fn peers() -> Arc<Peers> {
    let me = Arc::new(Me::new(name(), None, None));
    Peers::new(me, SmallRng::seed_from_u64(1)).0
}

fn network() -> Network {
    Network::new(peers(), Arc::default())
}

#[test]
fn raft_settings_are_valid() {
    super::config("any").unwrap();
}
