//! Gathers what `INFO` shows of the guests that stand in for a data server. Each node counts the
//! commands that it has run, and reports the ranges whose primary it is.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vnode::service::Service;
use vnode_protocol::resp::facts::{Counters, ServerStats};
use vnode_replica::{KeyCount, KeyEvent};

use super::{copies, local};
use crate::Runtime;
use crate::peer::rpc;

crate::rpc! {
    /// Requests the node's share of the statistics.
    pub GetShare -> Share, tag [250, 3], within rpc::QUICK
}

/// One node's share of the statistics. The field order is wire format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Share {
    /// Hits, misses, evicted keys and expired keys.
    events: [u64; 4],
    stored_bytes: u64,
    /// The keys of the databases other than 0.
    databases: BTreeMap<u8, KeyCount>,
}

/// The figures at this node's last `CONFIG RESETSTAT`.
#[derive(Default)]
pub(super) struct Baseline(Mutex<([u64; 4], Counters)>);

fn servers(runtime: &Runtime) -> Vec<&Arc<Service>> {
    let (table, mut served) = (
        runtime.registry.command_table(),
        runtime.served(&runtime.view()),
    );
    served.retain(|service| table.server(service.index.into()).is_some());
    served
}

/// This node's share.
pub fn here(runtime: &Runtime) -> Share {
    let (view, mut share) = (runtime.view(), Share::default());
    for service in servers(runtime) {
        let total = |event| service.key_events.total(event);
        share.add_events([
            total(KeyEvent::Hit),
            total(KeyEvent::Miss),
            total(KeyEvent::Evicted),
            total(KeyEvent::Expired) + service.expiry.expired_rows(),
        ]);
        for range in view.ring().size().partitions() {
            let copies = copies(&view, service, range);
            let Some(primary) = copies.first().filter(|first| view.is_here(first)) else {
                continue;
            };
            let number = runtime
                .scheduler
                .cell(service.index.into(), primary.partition);
            let cell = runtime.scheduler.cells().lock(number);
            share.stored_bytes += cell.map_or(0, |cell| cell.figures().store.bytes);
            share.add_databases(local::other_databases(runtime, (number, range)));
        }
    }
    share
}

impl Share {
    fn add_events(&mut self, events: [u64; 4]) {
        self.events
            .iter_mut()
            .zip(events)
            .for_each(|(sum, count)| *sum += count);
    }

    fn add_databases(&mut self, databases: BTreeMap<u8, KeyCount>) {
        for (database, count) in databases {
            self.databases.entry(database).or_default().add(count);
        }
    }
}

async fn sum(runtime: &Runtime) -> Share {
    let mut sum = here(runtime);
    if !servers(runtime).is_empty() {
        for share in rpc::call_all(runtime, &GetShare {}).await {
            sum.add_events(share.events);
            sum.add_databases(share.databases);
            sum.stored_bytes += share.stored_bytes;
        }
    }
    sum
}

/// The statistics of the nodes that are up.
pub(crate) async fn gather(runtime: &Runtime) -> ServerStats {
    let (mut sum, now_ms) = (sum(runtime).await, runtime.clock.now_ms());
    let (before, baseline) = runtime.keyspace.baseline.0.lock().clone();
    sum.events
        .iter_mut()
        .zip(before)
        .for_each(|(now, before)| *now = now.saturating_sub(before));
    let [hits, misses, evicted, expired] = sum.events;
    let databases = sum
        .databases
        .into_iter()
        .filter(|(_, count)| count.keys > 0);
    let shown = |(database, count): (u8, KeyCount)| {
        (
            database,
            [count.keys, count.expiring, count.mean_ttl_ms(now_ms)],
        )
    };
    ServerStats {
        hits,
        misses,
        evicted,
        expired,
        stored_bytes: sum.stored_bytes,
        databases: databases.map(shown).collect(),
        baseline,
    }
}

/// Makes this node's `INFO` count from now. The metrics are not affected.
pub(crate) async fn reset(runtime: &Runtime, counters: Counters) {
    let events = sum(runtime).await.events;
    *runtime.keyspace.baseline.0.lock() = (events, counters);
}
