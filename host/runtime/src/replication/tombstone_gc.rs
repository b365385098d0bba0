//! Tombstones that nobody needs any more are removed from all replicas.
//!
//! The mark of a deleted key is kept, or a replica that has not heard of the delete would bring the key back. It may go when nobody
//! is left who could: riak_kv removes it from each replica after three seconds on its own, and lost keys that were written again
//! meanwhile (riak_kv 679, "doomstones"). Here the owner of a range's first partition asks everybody, and only goes on if
//!
//! - the delete or deadline is older than the service's `tombstone_grace`, so that nothing of the
//!   time before is still under way,
//! - all members of the cluster are up and no partition is moving,
//! - every node with a replica holds exactly this tombstone, and no other vnode of any member holds anything under the key: no hint, and
//!   nothing that was written with a larger n,
//! - all members have taken a checkpoint since, by which an older copy of a store is recognised.
//!
//! A replica on which the removal fails gives the tombstone back to the others, by a read or by anti-entropy, and it goes the next time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, fetched, listed};
use vnode::request::{Held, Work};
use vnode::service::Service;
use vnode_config::N_MAX;
use vnode_replica::Digests;
use vnode_ring::{PartitionId, Role, View};

use crate::replication::lineage;
use crate::replication::replicas::{self, To};
use crate::{Runtime, join_all};

/// Shortest time between two looks at the same range.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Longest time between two looks at the same range.
const PAUSE_MAX: Duration = Duration::from_secs(60 * 60);
/// How soon a change of a service's grace period is noticed.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Tombstones that are asked about at once.
const AT_ONCE: usize = 512;
/// Tombstones that share one checkpoint at most, which bounds the memory of a pass.
const PER_CHECKPOINT: usize = 16 * 1024;

/// Removes the tombstones of this node's ranges when they are old enough, for as long as the node runs.
pub async fn reap(runtime: Arc<Runtime>) {
    // When the last pass over each service ended, by its index.
    let mut passed: BTreeMap<u16, Instant> = BTreeMap::new();
    loop {
        let most = runtime.limits.tombstone_grace;
        tokio::time::sleep(pause(most).min(CHECK_EVERY)).await;
        runtime.clock.trusted().await;
        for service in runtime.causal_services() {
            let own = service.settings().limits.tombstone_grace_ms;
            let grace = own.map_or(most, |ms| most.min(Duration::from_millis(ms)));
            let last = passed.entry(service.index).or_insert_with(Instant::now);
            if last.elapsed() < pause(grace) {
                continue;
            }
            let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
            let pass = Pass {
                runtime: &runtime,
                service,
                view: runtime.view(),
                before_ms: runtime.clock.now_ms().saturating_sub(grace_ms),
                agreed: Vec::new(),
            };
            pass.run().await;
            *last = Instant::now();
        }
    }
}

/// The time between two passes over a service with this grace period.
fn pause(grace: Duration) -> Duration {
    (grace / 24).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// One pass over this node's ranges of a service.
struct Pass<'a> {
    runtime: &'a Runtime,
    service: &'a Arc<Service>,
    /// The cluster in which `agreed` was established.
    view: Arc<View>,
    before_ms: u64,
    /// Tombstones that may go after the next checkpoint, with their ranges.
    agreed: Vec<(PartitionId, Digests)>,
}

impl Pass<'_> {
    async fn run(mut self) {
        for range in self.runtime.ring_size().partitions() {
            if let Err(error) = self.collect(range).await {
                let service = self.service.name();
                tracing::debug!(service, %range, %error, "tombstones stay for now");
            }
        }
        if let Err(error) = self.remove().await {
            tracing::debug!(%error, "tombstones stay for now");
        }
    }

    /// Collects the tombstones of one range, if this node is the one to remove them.
    async fn collect(&mut self, range: PartitionId) -> Result<(), Failure> {
        let service = self.service;
        let mut place = Vec::new();
        loop {
            self.follow_cluster();
            if !is_whole(&self.view, range) {
                return Ok(());
            }
            let words = CommandArgs::copy([place.as_slice(), &self.before_ms.to_le_bytes()]);
            let first = To::Vnode(self.view.me(), range, Role::Primary);
            let answer =
                replicas::request(self.runtime, service, range, first, Work::Tombstones, words)
                    .await?;
            let (mut found, next) = listed(&answer).ok_or_else(|| Failure::of_answer(&answer))?;
            while !found.is_empty() {
                let later = match found.keys().nth(AT_ONCE).cloned() {
                    Some(at) => found.split_off(&at),
                    None => Digests::new(),
                };
                let agreed = self.agree(range, &found).await?;
                if !agreed.is_empty() {
                    self.agreed.push((range, agreed));
                }
                found = later;
            }
            if self
                .agreed
                .iter()
                .map(|(.., keys)| keys.len())
                .sum::<usize>()
                >= PER_CHECKPOINT
            {
                self.remove().await?;
            }
            if next.is_empty() {
                return Ok(());
            }
            place = next.to_vec();
        }
    }

    /// Drops what was agreed if the cluster has changed since.
    fn follow_cluster(&mut self) {
        let before = std::mem::replace(&mut self.view, self.runtime.view());
        if !Arc::ptr_eq(&before, &self.view) {
            self.agreed.clear();
        }
    }

    /// Those of these tombstones that all replicas hold and nobody else.
    async fn agree(&self, range: PartitionId, keys: &Digests) -> Result<Digests, Failure> {
        let service = self.service;
        let everybody = everybody(&self.view, range, service.n());
        let words = words(keys);
        // What is not on disk may be forgotten, and what it had replaced be back.
        let asked = everybody
            .iter()
            .map(|(to, _)| replicas::confirm(self.runtime, service, range, *to, words.clone()));
        let mut agreed = keys.clone();
        for (answer, (_, holds)) in join_all(asked.collect()).await.into_iter().zip(&everybody) {
            let answer = answer?;
            let said = fetched(&answer, keys.len()).ok_or_else(|| Failure::of_answer(&answer))?;
            for (key, said) in keys.keys().zip(said) {
                if !holds.allows(said) {
                    agreed.remove(key);
                }
            }
        }
        Ok(agreed)
    }

    /// Removes the collected tombstones from all their replicas.
    async fn remove(&mut self) -> Result<(), Failure> {
        self.follow_cluster();
        let (runtime, agreed) = (self.runtime, std::mem::take(&mut self.agreed));
        if agreed.is_empty() {
            return Ok(());
        }
        lineage::fence(runtime, &self.view, self.before_ms)
            .await
            .map_err(Failure::Unanswered)?;
        let service = self.service;
        for (range, keys) in agreed {
            let everybody = everybody(&self.view, range, service.n());
            let replicas = everybody
                .iter()
                .filter(|(_, holds)| holds.allows(Fetched::Same));
            let words = words(&keys);
            let reaped = replicas.map(|(to, _)| {
                replicas::request(runtime, service, range, *to, Work::Reap, words.clone())
            });
            for reaped in join_all(reaped.collect()).await {
                reaped?;
            }
            runtime.repairs.reaped(keys.len());
        }
        Ok(())
    }
}

/// Whether a range is this node's to look after and nothing is missing or moving in the cluster.
fn is_whole(view: &View, range: PartitionId) -> bool {
    let all_up = view.nodes().iter().all(|node| view.is_up(node));
    let still = view.map().transfers().is_empty() && view.map().resize().is_none();
    let mine = view.owns(range);
    all_up && still && mine
}

/// What a vnode must hold under a key for its tombstone to go.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    /// The first replica on a node.
    Tombstone,
    /// A later one, which may be an alias.
    TombstoneOrNothing,
    /// A vnode that is no replica.
    Nothing,
}

impl Holds {
    fn allows(self, found: Fetched<'_>) -> bool {
        match found {
            Fetched::Same => self != Holds::Nothing,
            Fetched::Nothing => self != Holds::Tombstone,
            Fetched::Object(_) => false,
        }
    }
}

/// The `n` replicas of a range, and every other vnode of a member that may hold something of it.
fn everybody(view: &View, range: PartitionId, n: u16) -> Vec<(To<'_>, Holds)> {
    let (ring, mut all) = (view.ring(), Vec::new());
    for step in 0..N_MAX.min(ring.size().get()) {
        let partition = ring.size().after(range, step);
        for node in view.nodes() {
            let owns = |step| ring.is_owner(node, ring.size().after(range, step));
            let (role, holds) = match owns(step) && step < n {
                true if !(0..step).any(owns) => (Role::Primary, Holds::Tombstone),
                // As a fallback, an alias answers for its own rows, which may not be trimmed yet.
                true => (Role::Fallback, Holds::TombstoneOrNothing),
                false => (Role::Fallback, Holds::Nothing),
            };
            all.push((To::Vnode(node, partition, role), holds));
        }
    }
    all
}

/// What is held under keys, as pairs of words.
fn words(keys: &Digests) -> CommandArgs {
    let pairs: Vec<Vec<u8>> = keys
        .iter()
        .flat_map(|(place, digest)| {
            let (hash, key) = place.split_first_chunk().unwrap_or((&[0; 8], &[]));
            let held = Held {
                hash: u64::from_be_bytes(*hash),
                digest: *digest,
            };
            [key.to_vec(), held.to_bytes().to_vec()]
        })
        .collect();
    CommandArgs::copy(pairs.iter().map(Vec::as_slice))
}
