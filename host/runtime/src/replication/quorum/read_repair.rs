//! Repairs the replicas that a read found to differ. No client waits for this.
//!
//! 1. A finished read that saw a difference becomes a [`PendingReadRepair`], because the cause may
//!    be a write that is still in flight.
//! 2. After [`SETTLE_TIME`] the fetch is repeated.
//! 3. If replicas still differ, the local vnode reads its objects, into which the other replicas'
//!    objects have been merged by now.
//! 4. Each owner gets the objects for which its digest differs from the local digest and did not
//!    change between the two fetches.

use std::time::Duration;

use tokio::time::Instant;
use vnode::replica::{Fetched, done, fetched};
use vnode::request::{Held, Request};
use vnode_ring::{Holder, ObjectRef};
use vnode_store::Batch;

use super::in_flight::RequestId;
use super::read::{Read, UniqueRows, merge_of, row_key};
use super::request::{AnswerBytes, Purpose};
use super::{Port, Replicator, SendOptions, in_flight, wait_for_one};
use crate::replication::replicas::held_words;

/// How long read repair waits before it compares the replicas again. The delay lets in-flight
/// writes reach all reachable replicas.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(100);
/// Maximum pending repairs. Further ones are dropped and left to anti-entropy.
const PENDING_MAX: usize = 1024;

/// A read that found diverged replicas and will be repeated after [`SETTLE_TIME`].
pub(super) struct PendingReadRepair {
    since: Instant,
    read: Read,
}

impl PendingReadRepair {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= SETTLE_TIME
    }
}

/// A read repair that is waiting for the local vnode to return its objects.
pub(super) struct Repair {
    /// The fetch request that reads the objects from the local vnode.
    fetch: Box<Request>,
    keys: Vec<Held>,
    targets: Vec<Target>,
}

/// A replica that may be stale.
struct Target {
    holder: Holder,
    /// The replica's digest for each key. `None` if the digest changed between the original read
    /// and read repair's second fetch.
    digests: Vec<Option<u64>>,
}

/// Merges all responses of a finished read, including late responses. Then starts or continues a
/// read repair if replicas differ.
pub(super) fn after_read(port: &mut impl Port, mut read: Read, holders: &[Holder]) {
    if !(0..holders.len()).any(|replica| read.differs(replica)) {
        return;
    }
    for merge in read.merges() {
        port.run_locally(merge);
    }
    let digests = (0..holders.len()).map(|replica| read.digests(replica));
    let digests: Vec<_> = digests.collect();
    match read.earlier_digests.take() {
        None => {
            read.earlier_digests = Some(digests);
            let pending = &mut port.replicator_mut().pending_repairs;
            if pending.len() < PENDING_MAX {
                let since = Instant::now();
                pending.push_back(PendingReadRepair { since, read });
            }
        }
        Some(earlier) => read_local_objects(port, read, targets(holders, &earlier, &digests)),
    }
}

/// Fetches the keys of a pending read repair from the replicas again. The result is passed to
/// [`after_read`].
pub(super) fn fetch_again(port: &mut impl Port, pending: PendingReadRepair, now: Instant) {
    let mut read = pending.read;
    let fetch = Request {
        arrived: now,
        ..read.fetch.copy()
    };
    if !port.fits_ring(&fetch) {
        return;
    }
    read.answers.iter_mut().for_each(AnswerBytes::clear);
    let (id, local) = Replicator::send_to_replicas(port, &fetch, Purpose::Read(read));
    if let Some(to) = local {
        port.reply(to, &done(None));
    }
    Replicator::decide(port, id);
}

/// Selects the replicas for read repair: the partition owners that responded to both rounds of
/// fetches. Fallbacks only store hints, so they are not repaired.
fn targets(
    holders: &[Holder],
    first_round: &[Option<Vec<u64>>],
    second_round: &[Option<Vec<u64>>],
) -> Vec<Target> {
    let rounds = first_round.iter().zip(second_round);
    let targets = holders.iter().zip(rounds);
    let targets = targets.filter_map(|(holder, (first, second))| {
        let pairs = first.as_ref()?.iter().zip(second.as_ref()?);
        let digests = pairs.map(|(first, second)| (first == second).then_some(*second));
        holder.is_primary().then(|| Target {
            holder: *holder,
            digests: digests.collect(),
        })
    });
    targets.collect()
}

/// Fetches the local vnode's objects. [`send_repairs`] handles the answer.
fn read_local_objects(port: &mut impl Port, read: Read, targets: Vec<Target>) {
    // Request the digest 0, which no object has, so that the vnode returns every requested object
    // that it stores.
    let rows = read.local.iter().enumerate();
    let mut fetch = Box::new(Request {
        words: held_words(rows.map(|(nth, held)| (row_key(&read.fetch, nth, held), 0))),
        arrived: Instant::now(),
        ..read.fetch.copy()
    });
    if !port.fits_ring(&fetch) {
        return;
    }
    let repair = Repair {
        fetch: Box::new(fetch.copy()),
        keys: read.local,
        targets,
    };
    let deadline = fetch.arrived + fetch.consistency.within();
    fetch.reply_to = wait_for_one(port, deadline, Purpose::Repair(repair));
    port.run_locally(fetch);
}

/// Read repair: sends each replica under repair the local objects that differ from that replica's
/// copies.
pub(super) fn send_repairs(port: &mut impl Port, id: RequestId, answer: &[u8]) {
    let Some(Purpose::Repair(repair)) = in_flight(port).take_purpose(id) else {
        return;
    };
    let Some(objects) = fetched(answer, repair.keys.len()) else {
        return;
    };
    for Target { holder, digests } in &repair.targets {
        let rows = repair.rows_that_differ(&objects, digests);
        if rows.is_empty() {
            continue;
        }
        if !port.fits_ring(&repair.fetch) {
            return;
        }
        port.count_repaired(rows.len());
        port.replicator_mut().fanout.on_repair(Instant::now());
        let mut merge = merge_of(&rows, &repair.fetch);
        (merge.partition, merge.role) = (holder.partition, holder.role);
        port.send(holder, merge, &SendOptions::default());
    }
}

impl Repair {
    /// Returns the local `objects` that do not match the target replica's `digests`.
    fn rows_that_differ(&self, objects: &[Fetched<'_>], digests: &[Option<u64>]) -> Batch {
        let mut rows = UniqueRows::default();
        let keys = self.keys.iter().zip(digests);
        for (nth, (local, (key, theirs))) in objects.iter().zip(keys).enumerate() {
            if let Fetched::Object(object) = local
                && let Ok(parsed) = ObjectRef::parse(object)
                && theirs.is_some_and(|theirs| theirs != parsed.digest())
            {
                rows.add(row_key(&self.fetch, nth, key), object);
            }
        }
        rows.batch
    }
}
