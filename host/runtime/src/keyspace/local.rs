//! Reads the key counters of this node's replicas, and runs the scans that initialize them.
//!
//! Counting starts at the first request. Scans run incrementally, outside the executor threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_replica::{KeyCount, KeyCounter, position};
use vnode_ring::PartitionId;

use super::{Answer, Query};
use crate::Runtime;
use crate::blocking::run_blocking;

/// How long a key count request waits for the scans that it has started. During this time the scans
/// run at full speed.
const SCAN_WAIT: Duration = Duration::from_millis(300);
/// The ratio of sleep time to work time for a key count scan that has run longer than `SCAN_WAIT`.
/// It limits such scans to 20% of a core.
const PAUSE_FACTOR: u32 = 4;
/// The delay before the key scan is retried when every vnode was busy.
const RETRY_AFTER: Duration = Duration::from_millis(1);
/// The scans that count keys stop after this many consecutive rounds without progress. The next
/// request for a count restarts them.
const IDLE_ROUNDS_MAX: u32 = 1000;

/// Identifies one replica on this node: its vnode's cell index and its range.
type Place = (usize, PartitionId);

/// The key counters of this node's replicas.
#[derive(Default)]
pub(super) struct Counters {
    known: Mutex<BTreeMap<Place, Weak<KeyCounter>>>,
    /// The ranges whose key count was requested, but whose keys have not all been counted yet.
    wanted: watch::Sender<BTreeSet<Place>>,
}

/// Answers key count queries, which may come from this node or from a peer.
pub async fn answer(runtime: &Runtime, queries: &[Query]) -> Answer {
    let (answer, missing) = read_all(runtime, queries);
    if missing.is_empty() {
        return answer;
    }
    let wanted = &runtime.keyspace.counters.wanted;
    let starts_scans = wanted.send_if_modified(|wanted| {
        let before = wanted.len();
        wanted.extend(missing);
        wanted.len() > before
    });
    if !starts_scans {
        return answer;
    }
    drop(timeout(SCAN_WAIT, wanted.subscribe().wait_for(BTreeSet::is_empty)).await);
    read_all(runtime, queries).0
}

/// Returns the current key counts, and the ranges that must be scanned to complete their counts.
fn read_all(runtime: &Runtime, queries: &[Query]) -> (Answer, Vec<Place>) {
    let (mut answer, mut missing) = (Answer::new(), Vec::new());
    for query in queries {
        let service = runtime.registry.stored_as(&query.service);
        for (partition, range) in &query.replicas {
            let read = service.and_then(|service| read(runtime, service, *partition, *range));
            answer.push(read.map(|(_, count)| count));
            let incomplete = read.filter(|(_, count)| count.uncounted_ranges > 0);
            missing.extend(incomplete.map(|(place, _)| place));
        }
    }
    (answer, missing)
}

/// The key count of the local replica of `range` in `partition`; `None` unless that replica is
/// complete.
fn read(
    runtime: &Runtime,
    service: &Service,
    partition: PartitionId,
    range: PartitionId,
) -> Option<(Place, KeyCount)> {
    let size = runtime.ring_size();
    let is_replica = size.contains(partition)
        && size.contains(range)
        && position(size, partition, range) < service.n();
    if !is_replica || !service.is_strong() && service.gaps.contains(partition, range) {
        return None;
    }
    let cells = runtime.scheduler.cells();
    let number = runtime.scheduler.cell(service.index.into(), partition);
    let is_vacant = cells.is_vacant(number);
    let cell = cells.lock(number)?;
    if !cell.is_owned() || cell.is_filling() {
        return None;
    }
    let is_empty = is_vacant || !cell.may_have_rows();
    drop(cell);
    let place = (number, range);
    let known = runtime.keyspace.counters.known.lock();
    let count = match known.get(&place).and_then(Weak::upgrade) {
        Some(counter) => counter.read(),
        None if is_empty => KeyCount::default(),
        None => KeyCount::UNKNOWN,
    };
    Some((place, count))
}

/// The key counts of a replica's databases other than 0, if its keys have been counted.
pub(super) fn other_databases(runtime: &Runtime, place: Place) -> BTreeMap<u8, KeyCount> {
    let known = runtime.keyspace.counters.known.lock();
    let counter = known.get(&place).and_then(Weak::upgrade);
    counter
        .and_then(|counter| counter.other_databases())
        .unwrap_or_default()
}

/// Counts the keys of the requested ranges by scanning them round-robin. Runs until the node stops.
pub async fn scan(runtime: Arc<Runtime>) {
    let (mut begun, mut idle_rounds) = (None, 0);
    let changes = runtime.keyspace.counters.wanted.subscribe();
    worker::run(changes, async move || {
        let counters = &runtime.keyspace.counters;
        let places = counters.wanted.borrow().clone();
        if places.is_empty() || idle_rounds == IDLE_ROUNDS_MAX {
            (begun, idle_rounds) = (None, 0);
            counters.wanted.send_if_modified(|wanted| {
                wanted.retain(|one| !places.contains(one));
                !places.is_empty()
            });
            return Ok(Next::OnChange);
        }
        let begun = *begun.get_or_insert_with(|| {
            counters
                .known
                .lock()
                .retain(|_, one| one.strong_count() > 0);
            Instant::now()
        });
        idle_rounds += 1;
        for place in places {
            let shared = Arc::clone(&runtime);
            if let Ok(Some(took)) = run_blocking(move || step(&shared, place)).await {
                idle_rounds = 0;
                if begun.elapsed() > SCAN_WAIT {
                    sleep(took * PAUSE_FACTOR).await;
                }
            }
        }
        Ok(match idle_rounds {
            0 => Next::Again,
            _ => Next::After(RETRY_AFTER),
        })
    })
    .await;
}

/// Runs one step of a scan, blocking the thread. Returns the step's duration, or `None` if the
/// vnode is busy.
fn step(runtime: &Runtime, place: Place) -> Option<Duration> {
    let (begun, (cell, range)) = (Instant::now(), place);
    let counters = &runtime.keyspace.counters;
    let cells = runtime.scheduler.cells();
    let counter = cells.with_unreserved(cell, |vnode| vnode.count_keys(range))?;
    runtime.scheduler.wake(cell);
    if let Some(counter) = &counter {
        counters.known.lock().insert(place, Arc::downgrade(counter));
    }
    // Stop scanning a range that is fully counted or whose scan has failed. The next key count
    // request retries a failed scan.
    if counter.is_none_or(|counter| counter.read().uncounted_ranges == 0) {
        counters
            .wanted
            .send_if_modified(|wanted| wanted.remove(&place));
    }
    Some(begun.elapsed())
}
