//! Counts the distinct keys in the whole cluster for `INFO`.
//!
//! The receiving node queries one replica of each range, chosen from its own view, and tries the
//! next replica on failure. [`local`] answers from counters that the replicas keep up to date.

pub mod local;
#[doc(hidden)]
pub mod stats;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::Instant;
use vnode::service::Service;
use vnode_replica::KeyCount;
use vnode_ring::{Holder, PartitionId, View};

use crate::peer::rpc;
pub use crate::peer::rpc::payloads::Query;
use crate::replication::replicas;
use crate::{Runtime, join_all};

/// How many replicas of a range are tried before the range is reported as uncounted.
const ATTEMPTS_MAX: usize = 3;

crate::rpc! {
    /// Requests the key counts of some replicas.
    pub CountKeys { queries: Vec<Query> } -> Answer, tag [21], within rpc::QUICK
}

/// The key count of each service, by service name.
pub(crate) type Counts = Vec<(String, KeyCount)>;

/// This node's state for counting keys.
#[derive(Default)]
pub struct Keyspace {
    counters: local::Counters,
    baseline: stats::Baseline,
    /// The start time and result of the last key count. The mutex is held while a count runs.
    last: Mutex<Option<(Instant, Counts)>>,
}

/// A count for each queried replica, in order. `None` where the node has no complete replica.
pub type Answer = Vec<Option<KeyCount>>;

/// A range that has not been counted yet.
struct Pending {
    /// The position of the range's service in the [`Counts`].
    service: usize,
    range: PartitionId,
    /// The replicas that have not been tried yet.
    candidates: std::vec::IntoIter<Holder>,
}

/// Counts the keys of all services. The result always comes from a count that started after this
/// call. Concurrent callers may share one count.
pub(crate) async fn count(runtime: &Runtime) -> Counts {
    let called_at = Instant::now();
    let mut last = runtime.keyspace.last.lock().await;
    if let Some((_, counts)) = last.as_ref().filter(|(begun, _)| *begun > called_at) {
        return counts.clone();
    }
    let begun = Instant::now();
    let counts = count_now(runtime).await;
    *last = Some((begun, counts.clone()));
    counts
}

/// The replicas of a range that are up, excluding fallbacks. The first replica runs the range's
/// commands.
pub(crate) fn copies(view: &View, service: &Service, range: PartitionId) -> Vec<Holder> {
    let is_up = |holder: &Holder| {
        let node = view.nodes().get(usize::from(holder.node));
        node.is_some_and(|node| view.is_up(node))
    };
    let mut holders = replicas::holders(view, service, range);
    holders.retain(|holder| holder.is_primary() && is_up(holder));
    holders
}

async fn count_now(runtime: &Runtime) -> Counts {
    let view = runtime.view();
    let services = runtime.served(&view);
    let mut pending = Vec::new();
    for (position, service) in services.iter().enumerate() {
        pending.extend(view.ring().size().partitions().map(|range| {
            let mut copies = copies(&view, service, range);
            if !service.is_strong() {
                // Prefer a replica that accepts writes, since a replica with a full disk misses
                // writes.
                let leader = runtime.peer_health.leader(&view, range, service.n());
                copies.sort_by_key(|copy| Some(*copy) != leader);
            }
            Pending {
                service: position,
                range,
                candidates: copies.into_iter(),
            }
        }));
    }

    let empty = |service: &&Arc<Service>| (service.name().to_owned(), KeyCount::default());
    let mut counts: Counts = services.iter().map(empty).collect();
    let mut add = |range: &Pending, count| {
        if let Some((_, sum)) = counts.get_mut(range.service) {
            sum.add(count);
        }
    };
    let mut failed = BTreeSet::new();
    for _ in 0..ATTEMPTS_MAX {
        let mut by_node = BTreeMap::<u16, Vec<_>>::new();
        for mut range in pending.drain(..) {
            match range.candidates.find(|copy| !failed.contains(&copy.node)) {
                Some(copy) => by_node
                    .entry(copy.node)
                    .or_default()
                    .push((copy.partition, range)),
                None => add(&range, KeyCount::UNKNOWN),
            }
        }
        let requests = by_node.iter();
        let requests = requests
            .map(|(node, of)| request_counts(runtime, &view, *node, queries(&services, of)));
        let answers = join_all(requests.collect()).await;
        for ((node, ranges), answer) in by_node.into_iter().zip(answers) {
            if answer.is_none() {
                failed.insert(node);
            }
            let mut answer = answer.into_iter().flatten();
            for (_, range) in ranges {
                match answer.next().flatten() {
                    Some(count) => add(&range, count),
                    None => pending.push(range),
                }
            }
        }
    }
    for range in &pending {
        add(range, KeyCount::UNKNOWN);
    }
    counts
}

/// Builds the key count queries for a list of partitions and ranges, preserving their order.
fn queries(services: &[&Arc<Service>], ranges: &[(PartitionId, Pending)]) -> Vec<Query> {
    let runs = ranges.chunk_by(|(_, one), (_, next)| one.service == next.service);
    let query = |run: &[(PartitionId, Pending)]| {
        Some(Query {
            service: services.get(run.first()?.1.service)?.storage_name().into(),
            replicas: run.iter().map(|(at, one)| (*at, one.range)).collect(),
        })
    };
    runs.filter_map(query).collect()
}

/// Requests key counts from a node. Returns `None` if the node does not respond in time, or runs a
/// release without this RPC.
async fn request_counts(
    runtime: &Runtime,
    view: &View,
    node: u16,
    queries: Vec<Query>,
) -> Option<Answer> {
    let node = view.nodes().get(usize::from(node))?;
    if node == view.me() {
        return Some(local::answer(runtime, &queries).await);
    }
    rpc::call(runtime, node, &CountKeys { queries }).await.ok()
}
