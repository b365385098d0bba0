//! Counts the restarts of peers.
//!
//! Each start of a node has a random run id, which is part of its
//! [lineage](crate::replication::lineage). Lineages are exchanged before a data link is used, so a
//! restart is counted before the new process answers its first request.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use vnode_ring::NodeName;

/// The restarts of each peer since this node first heard from it.
#[derive(Default)]
pub(crate) struct Restarts {
    peers: Mutex<BTreeMap<NodeName, Seen>>,
}

struct Seen {
    run: u64,
    restarts: u64,
}

impl Restarts {
    /// Records the run id that a peer has just reported.
    pub(crate) fn record(&self, peer: &NodeName, run: u64) {
        let mut peers = self.peers.lock();
        let seen = peers
            .entry(peer.clone())
            .or_insert(Seen { run, restarts: 0 });
        if std::mem::replace(&mut seen.run, run) != run {
            seen.restarts += 1;
        }
    }

    pub(crate) fn of(&self, peer: &NodeName) -> u64 {
        self.peers.lock().get(peer).map_or(0, |seen| seen.restarts)
    }
}
