//! `WAIT`: copies a connection's writes to more replicas, and counts the replicas that have them.
//!
//! A write records only its range and the vnode that runs it. `WAIT` then runs an anti-entropy
//! exchange between that vnode and each other owner of the range. After an exchange, the owner has
//! every row that the vnode had when the exchange began. This holds whichever keys the guest wrote,
//! and whatever other clients write meanwhile. A node that restarts may have lost the rows, so the
//! nodes that ran the writes are watched until a `WAIT` has succeeded. If a write may have been
//! [rerouted](reroutes), every owner is treated as if it had run that write.

mod range;
mod reroutes;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;
use vnode::request::Consistency;
use vnode::service::Service;
use vnode_ring::{Holder, NodeName, PartitionId, RingSize, Role, View};

use crate::peer::restarts::RestartWatch;
use crate::replication::anti_entropy::Pair;
use crate::replication::replicas::To;
use crate::replication::wait::range::{Origin, RangeWrites};
use crate::{Runtime, join_all};

pub(crate) use self::reroutes::Reroutes;

/// The number of ranges that `WAIT` synchronizes concurrently.
const RANGES_AT_ONCE: usize = 32;
/// Pause before replicas that failed are tried again.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// The writes of one connection, by service and range.
#[derive(Default)]
pub(crate) struct WriteSet {
    ranges: BTreeMap<(u16, PartitionId), RangeWrites>,
    /// Whether any write went to a service with `n = 1`.
    unreplicated: bool,
    /// The minimum, over the recorded writes to strong services, of the number of followers that a
    /// write was sent to.
    followers: Option<usize>,
    /// The writes that were sent up to this time count as rerouted, in every range.
    all_rerouted: Option<Instant>,
}

impl WriteSet {
    /// Records a write that will run on the vnode `origin`.
    pub(crate) fn add(
        &mut self,
        (runtime, view): (&Runtime, &View),
        (service, range): (&Service, PartitionId),
        origin: Holder,
        consistency: &Consistency,
    ) {
        if service.is_strong() {
            let followers = view.map().in_sync(service.name(), range).skip(1).count();
            self.followers = Some(
                self.followers
                    .map_or(followers, |least| least.min(followers)),
            );
            return;
        }
        self.unreplicated |= service.n() == 1;
        if self.unreplicated {
            return;
        }
        let holders = view.holders(range, consistency.n.into()).iter();
        let fallbacks = holders.clone().filter(|one| !one.is_primary()).count();
        let copies = usize::from(consistency.w).saturating_sub(fallbacks);
        let copies = copies.max(consistency.pw.into());
        let node = view.nodes().get(usize::from(origin.node));
        let writes = self.ranges.entry((service.index, range)).or_default();
        writes.follow_restarts();
        // A restart of this node closes the connection, so only other nodes are watched.
        if let Some(node) = node.filter(|_| !view.is_here(&origin)) {
            // A write quorum counts distinct nodes, so a second copy is on another node.
            writes.watch(node, copies < 2, || {
                let owned = holders.filter(|one| one.node == origin.node && one.is_primary());
                let partitions = owned.map(|one| one.partition).collect();
                (RestartWatch::new(runtime, node), partitions)
            });
        }
        let origin = match (origin.role, node) {
            (Role::Fallback, Some(node)) => {
                Origin::Fallback(Box::new((node.clone(), origin.partition)))
            }
            _ => Origin::Owner(origin.partition),
        };
        writes.add(origin, copies);
        writes.note_time(copies < 2);
    }

    /// Records that any of the writes so far may have run on another replica than the noted one.
    pub(crate) fn assume_rerouted(&mut self) {
        self.all_rerouted = Some(Instant::now());
    }

    /// Accounts for the writes that may have been rerouted since the last call. All writes must
    /// have been answered.
    pub(crate) fn follow_reroutes(&mut self, runtime: &Runtime) {
        let view = runtime.view();
        self.follow_resize(view.ring().size());
        let all_rerouted = self.all_rerouted.take();
        let nodes = LazyCell::new(|| runtime.cluster.peers().all_disconnections());
        for (range, writes) in self.ranges(runtime, &view) {
            let reroutes = &runtime.router.reroutes;
            let rerouted = reroutes.last(range.service.index, range.range);
            let others = || {
                nodes.iter().map(|(node, disconnections)| {
                    let watch = RestartWatch::of(node.clone(), disconnections.clone());
                    (watch, range.owned(node))
                })
            };
            writes.follow_reroute(rerouted.max(all_rerouted), &range.up, others);
        }
    }

    /// Whether there are no replicas to wait for: the connection has made no replicated write, or
    /// it has written to a service with `n = 1`.
    pub(crate) fn is_empty(&self) -> bool {
        self.unreplicated || self.ranges.is_empty() && self.followers.is_none()
    }

    /// The number of additional nodes that are known to have every write.
    pub(crate) fn replicas(&mut self, runtime: &Runtime) -> usize {
        let (view, followers) = (runtime.view(), self.followers);
        let ranges = self.ranges(runtime, &view);
        let counts = ranges.map(|(range, writes)| writes.replicas(&range.up));
        counts.chain(followers).min().unwrap_or(0)
    }

    /// The maximum that [`Self::replicas`] can reach with the current placement.
    pub(crate) fn replicas_max(&mut self, runtime: &Runtime) -> usize {
        let (view, copies) = (
            runtime.view(),
            self.followers.map(|followers| followers + 1),
        );
        let ranges = self.ranges(runtime, &view);
        let nodes = ranges
            .map(|(range, _)| range.owner_nodes())
            .chain(copies)
            .min();
        nodes.unwrap_or(0).saturating_sub(1)
    }

    /// A node that may have restarted while it had the only copy of a write, as of the last call
    /// of [`Self::replicas`].
    pub(crate) fn lost_by(&self) -> Option<&NodeName> {
        let lost_by = self.ranges.values().find_map(RangeWrites::lost_by);
        lost_by.filter(|_| !self.unreplicated)
    }

    /// Replicates the writes until [`Self::replicas`] is at least `wanted`, or one of them may be
    /// lost. Cancelling the future does not lose the progress made.
    pub(crate) async fn replicate(&mut self, runtime: &Runtime, wanted: usize) {
        let mut reached = self.replicas(runtime);
        // Raise the required replica count one step at a time. Otherwise a stalled replica would
        // keep the responsive replicas from being counted.
        while reached < wanted && self.lost_by().is_none() {
            let view = runtime.view();
            let mut behind = self
                .ranges(runtime, &view)
                .filter(|(range, writes)| writes.replicas(&range.up) <= reached)
                .map(|(range, writes)| range.extend(writes, reached + 1))
                .peekable();
            while behind.peek().is_some() {
                join_all(behind.by_ref().take(RANGES_AT_ONCE).collect()).await;
            }
            drop(behind);
            if self.replicas(runtime) <= reached {
                tokio::time::sleep(RETRY_EVERY).await;
            }
            reached = self.replicas(runtime);
        }
        if reached > 0 {
            self.ranges
                .values_mut()
                .for_each(RangeWrites::stop_watching);
        }
    }

    fn ranges<'a>(
        &'a mut self,
        runtime: &'a Runtime,
        view: &'a View,
    ) -> impl Iterator<Item = (Replicas<'a>, &'a mut RangeWrites)> {
        self.follow_resize(view.ring().size());
        let ranges = self.ranges.iter_mut();
        ranges.filter_map(move |(&(service, range), writes)| {
            writes.follow_restarts();
            let service = runtime.service_at(usize::from(service))?;
            let holders = view.holders(range, service.n()).iter().copied();
            let replicas = Replicas {
                runtime,
                view,
                service,
                range,
                up: holders.filter(Holder::is_primary).collect(),
            };
            Some((replicas, writes))
        })
    }

    /// Adapts the recorded writes to a resized ring. Each write from the previous ring is treated
    /// as a write to every range of its service.
    fn follow_resize(&mut self, size: RingSize) {
        let mut earlier: BTreeMap<u16, RangeWrites> = BTreeMap::new();
        let outdated = self
            .ranges
            .extract_if(.., |(_, range), _| !size.contains(*range));
        for ((service, _), writes) in outdated {
            earlier.entry(service).or_default().inherit(&writes);
        }
        for (service, writes) in earlier {
            // The reroutes of the previous ring are recorded under its ranges.
            self.assume_rerouted();
            for range in size.partitions() {
                let successor = self.ranges.entry((service, range)).or_default();
                successor.inherit(&writes);
            }
        }
    }
}

/// The replicas of one range.
struct Replicas<'a> {
    runtime: &'a Runtime,
    view: &'a View,
    service: &'a Arc<Service>,
    range: PartitionId,
    /// The owners that are up. Fallbacks are excluded, because a fallback would need a copy of the
    /// whole range to count as a replica.
    up: Vec<Holder>,
}

impl Replicas<'_> {
    /// Each replica of the range with its owner, whether that node is up or not.
    fn owners(&self) -> impl Iterator<Item = (PartitionId, &NodeName)> {
        let ring = self.view.ring();
        let replicas = (0..self.service.n()).map(|nth| ring.size().after(self.range, nth));
        replicas.map(|partition| (partition, ring.owner(partition)))
    }

    fn owner_nodes(&self) -> usize {
        let nodes: BTreeSet<_> = self.owners().map(|(_, node)| node).collect();
        nodes.len()
    }

    /// The replicas of the range that `node` owns.
    fn owned(&self, node: &NodeName) -> Box<[PartitionId]> {
        let owned = self.owners().filter(|(_, owner)| *owner == node);
        owned.map(|(partition, _)| partition).collect()
    }

    /// Copies the writes to more owners, until `wanted` replicas have them or all owners have been
    /// tried.
    async fn extend(self, writes: &mut RangeWrites, wanted: usize) {
        let Some(source) = self.gather(writes).await else {
            return;
        };
        writes.confirm(&source, &self.up);
        let copy = async |owner| {
            self.exchange(self.vnode(&source)?, self.vnode(owner)?)
                .await
        };
        let others = self.up.iter().filter(|owner| !writes.is_confirmed(owner));
        let mut running: Vec<_> = others.map(|owner| (owner, Box::pin(copy(owner)))).collect();
        poll_fn(|context| {
            running.retain_mut(|(owner, exchange)| {
                let polled = exchange.as_mut().poll(context);
                if polled == Poll::Ready(Some(())) {
                    writes.confirm(owner, &self.up);
                }
                polled.is_pending()
            });
            match running.is_empty() || writes.replicas(&self.up) >= wanted {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }

    /// Copies all of the connection's writes in this range to one owner whose disk is not full, and
    /// returns that owner. Usually one owner ran all the writes, so nothing has to be copied.
    async fn gather(&self, writes: &RangeWrites) -> Option<Holder> {
        let sources = writes.sources(&self.up, self.service.n().into())?;
        let has_room = |owner: &&Holder| !self.runtime.peer_health.is_full(self.view, owner);
        let with_room = sources.iter().chain(&self.up).find(has_room);
        let first = with_room.or(sources.first())?;
        let target = self.vnode(first)?;
        // Read the fallbacks before the owners. If a fallback hands off its rows in between, they
        // are then still found on an owner.
        for (node, partition) in writes.fallbacks() {
            if self.view.nodes().contains(node) {
                let pair = self.pair(To::Vnode(node, *partition, Role::Fallback), target);
                pair.push_all().await.ok()?;
            }
        }
        for other in sources.iter().filter(|other| *other != first) {
            let pair = self.pair(self.vnode(other)?, target);
            pair.push_all().await.ok()?;
        }
        Some(*first)
    }

    /// Returns the address of exactly this owner's vnode, so that no fallback answers in its place.
    fn vnode(&self, owner: &Holder) -> Option<To<'_>> {
        let node = self.view.nodes().get(usize::from(owner.node))?;
        Some(To::Vnode(node, owner.partition, owner.role))
    }

    /// Merges the rows of two replicas in both directions. The other replica may have a write that
    /// the first lacks, because a peer of an older release does not report its reroutes.
    async fn exchange(&self, first: To<'_>, other: To<'_>) -> Option<()> {
        let exchanged = self.pair(first, other).exchange(Duration::ZERO).await;
        exchanged.ok().map(drop)
    }

    fn pair<'a>(&'a self, first: To<'a>, other: To<'a>) -> Pair<'a> {
        Pair {
            runtime: self.runtime,
            service: self.service,
            range: self.range,
            first,
            other,
        }
    }
}
