//! Records when writes may have run on another replica than the one that `WAIT` expects.
//!
//! A connection notes a write's coordinating replica before it sends the write. The write is
//! *rerouted* if it is then forwarded or routed again, for example because that replica's disk is
//! full. Reroutes are rare, so they are recorded for each range and not for each connection. A
//! reroute is recorded before the client gets the write's reply.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode::request::Request;
use vnode_ring::PartitionId;

/// The time of the last rerouted write, by service and range.
#[derive(Default)]
pub(crate) struct Reroutes(Mutex<BTreeMap<(u16, PartitionId), Instant>>);

impl Reroutes {
    pub(crate) fn record(&self, write: &Request) {
        let mut times = self.0.lock();
        times.insert((write.service, write.range), Instant::now());
    }

    pub(crate) fn last(&self, service: u16, range: PartitionId) -> Option<Instant> {
        self.0.lock().get(&(service, range)).copied()
    }
}
