//! Tombstone GC: removes tombstones from all replicas once that is safe.
//!
//! Without a tombstone, a replica that missed the delete would resurrect the key. So a tombstone
//! may be removed only when no such replica is left. riak_kv removes a tombstone on each replica
//! independently after three seconds, which has lost keys that were rewritten meanwhile (riak_kv
//! 679, "doomstones"). Here the owner of a range's first partition checks with all members, and
//! proceeds only if
//!
//! - the delete or deadline is older than the service's `tombstone_grace`, so that no earlier write
//!   is still in flight,
//! - all members of the cluster are up and no partition is moving,
//! - every node with a replica holds exactly this tombstone, and no other vnode of any member holds
//!   anything under the key: no hint, and nothing that was written with a larger n,
//! - all members have taken a lineage checkpoint after these checks, so that a store that is later
//!   restored from an older copy is detected.
//!
//! If the removal fails on a replica, read repair or anti-entropy copies its tombstone back to the
//! others, and a later pass removes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, fetched, listed};
use vnode::request::Work;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_config::N_MAX;
use vnode_replica::{Digests, cursor};
use vnode_ring::{PartitionId, Role, View};

use crate::replication::lineage;
use crate::replication::replicas::{self, To};
use crate::{Runtime, join_all};

/// Minimum time between two tombstone GC passes over the same range.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Maximum time between two tombstone GC passes over the same range.
const PAUSE_MAX: Duration = Duration::from_secs(60 * 60);
/// The maximum interval between checks of whether a GC pass is due. Each check rereads the
/// services' grace periods.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How many consecutive passes over a service may fail before the worker counts as failing.
const FAILED_PASSES_MAX: usize = 2;
/// Maximum tombstones that are checked in one request.
const PER_REQUEST: usize = 512;
/// The maximum number of tombstones that are removed after each checkpoint (the marker by which
/// peers detect a restored store). This bounds the memory use of tombstone GC.
const PER_CHECKPOINT: usize = 16 * 1024;

/// Removes the tombstones of this node's ranges when they are old enough, for as long as the node
/// runs.
pub async fn reap(runtime: Arc<Runtime>) {
    // By service index: when the last pass ended, and the errors of consecutive failed passes.
    let mut passed: BTreeMap<u16, (Instant, Vec<Stop>)> = BTreeMap::new();
    worker::run((), async move || {
        let most = runtime.limits.tombstone_grace;
        runtime.clock.verified().await;
        for service in runtime.causal_services() {
            let own = service.settings().limits.tombstone_grace_ms;
            let grace = own.map_or(most, |ms| most.min(Duration::from_millis(ms)));
            let first = (Instant::now(), Vec::new());
            let (last, failures) = passed.entry(service.index).or_insert(first);
            if let Some(failure) = failures.get(FAILED_PASSES_MAX) {
                worker::note(failure.clone());
            }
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
            failures.truncate(FAILED_PASSES_MAX);
            match pass.run().await {
                Ok(()) => failures.clear(),
                Err(error) => {
                    tracing::debug!(service = service.name(), %error, "tombstone GC is incomplete");
                    failures.push(Stop::in_view(&runtime.view(), error));
                }
            }
            *last = Instant::now();
        }
        Ok(Next::After(pause(most).min(CHECK_EVERY)))
    })
    .await;
}

/// Returns the pause between two tombstone GC scans of a service, given the tombstone grace period.
fn pause(grace: Duration) -> Duration {
    (grace / 24).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// One tombstone GC pass over a service. It covers the ranges whose first partition this node owns.
struct Pass<'a> {
    runtime: &'a Runtime,
    service: &'a Arc<Service>,
    /// The view in which the tombstones in `agreed` were checked against all replicas.
    view: Arc<View>,
    before_ms: u64,
    /// Tombstones that may be removed after the next checkpoint, with their ranges.
    agreed: Vec<(PartitionId, Digests)>,
}

impl Pass<'_> {
    /// Skips the ranges that fail, and returns the first error.
    async fn run(mut self) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for range in self.runtime.ring_size().partitions() {
            outcome = outcome.and(self.collect(range).await);
        }
        outcome.and(self.remove().await)
    }

    /// Collects the removable tombstones of one range, if this node is responsible for it.
    async fn collect(&mut self, range: PartitionId) -> Result<(), Failure> {
        let service = self.service;
        let mut place = Vec::new();
        loop {
            self.follow_cluster();
            if !may_collect(&self.view, range) {
                return Ok(());
            }
            let words = CommandArgs::copy([place.as_slice(), &self.before_ms.to_le_bytes()]);
            let first = To::Vnode(self.view.me(), range, Role::Primary);
            let answer =
                replicas::request(self.runtime, service, range, first, Work::Tombstones, words)
                    .await?;
            let (mut found, next) = listed(&answer).ok_or_else(|| Failure::of_answer(&answer))?;
            while !found.is_empty() {
                let later = match found.keys().nth(PER_REQUEST).cloned() {
                    Some(at) => found.split_off(&at),
                    None => Digests::new(),
                };
                let agreed = self.agree(range, &found).await?;
                if !agreed.is_empty() {
                    self.agreed.push((range, agreed));
                }
                found = later;
            }
            let count: usize = self.agreed.iter().map(|(_, keys)| keys.len()).sum();
            if count >= PER_CHECKPOINT {
                self.remove().await?;
            }
            if next.is_empty() {
                return Ok(());
            }
            place = next.to_vec();
        }
    }

    /// Switches to the current view. If the view has changed, clears the list of tombstones that
    /// were found to be removable.
    fn follow_cluster(&mut self) {
        let before = std::mem::replace(&mut self.view, self.runtime.view());
        if !Arc::ptr_eq(&before, &self.view) {
            self.agreed.clear();
        }
    }

    /// Returns the tombstones in `keys` that may be removed after the next checkpoint: every node
    /// with a replica holds the tombstone, and no other vnode stores its key.
    async fn agree(&self, range: PartitionId, keys: &Digests) -> Result<Digests, Failure> {
        let service = self.service;
        let candidate_vnodes = candidate_vnodes(&self.view, range, service.n());
        let words = words(keys);
        // Each vnode must report durable state. Otherwise a crash could lose its tombstone and
        // resurrect the deleted value.
        let calls = candidate_vnodes
            .iter()
            .map(|(to, _)| replicas::confirm(self.runtime, service, range, *to, words.clone()));
        let mut agreed = keys.clone();
        for (answer, (_, holds)) in join_all(calls.collect())
            .await
            .into_iter()
            .zip(&candidate_vnodes)
        {
            let answer = answer?;
            let answers =
                fetched(&answer, keys.len()).ok_or_else(|| Failure::of_answer(&answer))?;
            for (key, found) in keys.keys().zip(answers) {
                if !holds.allows(found) {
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
            let candidate_vnodes = candidate_vnodes(&self.view, range, service.n());
            let replicas = candidate_vnodes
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

/// Whether this node owns the range, all members are up, and no partition is moving.
fn may_collect(view: &View, range: PartitionId) -> bool {
    let all_up = view.nodes().iter().all(|node| view.is_up(node));
    let still = view.map().transfers().is_empty() && view.map().resize().is_none();
    let mine = view.owns(range);
    all_up && still && mine
}

/// What a vnode must store for a deleted key before the key's tombstone can be removed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    /// The vnode is the first of the range's replicas on its node, so it must have the tombstone.
    Tombstone,
    /// The vnode is not the first of the range's replicas on its node, so it may be an alias, which
    /// stores no rows. It must have either the tombstone or no row for the key.
    TombstoneOrNothing,
    /// The vnode is not a replica of the range, so it must have nothing under the key.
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

/// The `n` replicas of a range, and every other vnode of a member that may hold rows of it.
fn candidate_vnodes(view: &View, range: PartitionId, n: u16) -> Vec<(To<'_>, Holds)> {
    let (ring, mut all) = (view.ring(), Vec::new());
    for step in 0..N_MAX.min(ring.size().get()) {
        let partition = ring.size().after(range, step);
        for node in view.nodes() {
            let owns = |step| ring.is_owner(node, ring.size().after(range, step));
            let (role, holds) = match owns(step) && step < n {
                true if !(0..step).any(owns) => (Role::Primary, Holds::Tombstone),
                // This replica may be an alias, which redirects requests to another local replica.
                // Query it in the fallback role, so that it reports its own leftover rows instead.
                true => (Role::Fallback, Holds::TombstoneOrNothing),
                false => (Role::Fallback, Holds::Nothing),
            };
            all.push((To::Vnode(node, partition, role), holds));
        }
    }
    all
}

/// Encodes keys as request arguments: each key, followed by its hash and digest.
fn words(keys: &Digests) -> CommandArgs {
    replicas::held_words(keys.iter().map(|(at, digest)| (cursor::row(at), *digest)))
}
