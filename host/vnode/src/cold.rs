//! Keeps an executor from waiting for the disk.
//!
//! A *cold* row is not cached in memory. How a request reads cold rows depends on its kind:
//!
//! - A request that names its rows stays in the mailbox while another thread loads them. Requests
//!   for other tags overtake it.
//! - A typed command discovers the cold row while it runs. It is interrupted and rerun on a disk
//!   thread. For one second after that, the vnode runs all typed commands on a disk thread.
//! - A scan always runs on a disk thread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode_replica::Replica;
use vnode_ring::strong::{self, Body};
use vnode_store::{Changes, RowKey};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::op::{Op, ReplicaRead, ReplicaWrite};
use crate::request::{Request, Work};
use crate::runner::{GuestRunner, Site};
use crate::stored_reply::Memos;

/// After a command in the typed interface is interrupted by a cache miss, the vnode runs such
/// commands on a disk thread for this long. This limits interruptions, each of which restarts the
/// guest.
const TYPED_ON_DISK_FOR: Duration = Duration::from_secs(1);

type IsDone = Arc<AtomicBool>;

/// A vnode's state for reading uncached (*cold*) rows. It tracks the pending disk reads, and
/// whether a call through the typed interface was recently interrupted because it needed such a
/// row.
#[derive(Default)]
pub(crate) struct Cold {
    /// The disk loads that waiting requests depend on, by [`Need::id`]. A request runs once its
    /// loads are done, even if they failed or the loaded rows have been evicted again.
    loads: BTreeMap<u64, IsDone>,
    typed_on_disk_until: Option<Instant>,
    /// Whether a turn has left commands to run again since the last interruption.
    has_unfinished_turn: bool,
}

/// Disk reads that bring uncached rows into memory.
pub struct Load {
    reads: Vec<vnode_store::Load>,
    is_done: IsDone,
}

impl Load {
    /// Reads the rows from disk, blocking until done. The caller must then schedule the vnode.
    pub fn run(self) {
        self.reads.into_iter().for_each(|read| read());
        self.is_done.store(true, Ordering::Release);
    }
}

/// The requests that were taken out of a mailbox to wait until their rows are loaded from disk.
#[derive(Default)]
pub struct Waiting {
    /// The waiting requests, in their original order. They must be queued behind the requests that
    /// remain in the mailbox.
    pub requests: VecDeque<Box<Request>>,
    /// The disk reads that the requests need, excluding reads that were already scheduled.
    pub load: Option<Load>,
}

/// A row or digest that a request is known to read.
#[derive(Clone, Copy)]
enum Need<'a> {
    Row(RowKey<'a>),
    TagDigest { hash: u64, actor: u64 },
}

impl Need<'_> {
    fn hash(self) -> u64 {
        match self {
            Need::Row(RowKey { hash, .. }) | Need::TagDigest { hash, .. } => hash,
        }
    }

    fn id(self) -> u64 {
        match self {
            Need::Row(row) => xxh3_64_with_seed(row.key, row.hash),
            Need::TagDigest { hash, .. } => hash,
        }
    }

    /// Tries to read the row or tag digest from memory. Returns true if it must be loaded from
    /// disk.
    fn is_cold(self, replica: &mut Replica) -> bool {
        let before = replica.count_misses();
        match self {
            Need::Row(row) => replica.touch(row),
            Need::TagDigest { hash, actor } => drop(replica.tag_digest(hash, actor)),
        }
        replica.count_misses() > before
    }
}

/// Calls `visit` for each row that a request is known to read. If `actor` is set, also calls it for
/// the digest of the request's tag.
fn visit_needs(
    request: &Request,
    (site, replica): (Site<'_>, &mut Replica),
    actor: Option<u64>,
    mut visit: impl FnMut(Need<'_>, &mut Replica),
) {
    if let Some(memos) = Memos::of(request, replica.may_have_legacy_memos()) {
        memos
            .iter()
            .for_each(|memo| visit(Need::Row(memo.row()), replica));
    }
    match Op::of(request) {
        Op::Write(ReplicaWrite::Merge(rows)) => {
            Changes::new(rows.bytes()).for_each(|one| visit(Need::Row(one.row), replica))
        }
        Op::Replicate(message) => {
            let body = strong::decode::<strong::Request>(message).map(|one| one.body);
            if let Some(Body::Append { batches, .. }) = body {
                replica
                    .rows_read_by(&batches)
                    .for_each(|row| visit(Need::Row(row), replica));
            }
        }
        Op::Read(ReplicaRead::Fetch(digests))
        | Op::Write(ReplicaWrite::Forget(digests) | ReplicaWrite::Reap(digests)) => {
            digests
                .rows()
                .flatten()
                .for_each(|(row, _)| visit(Need::Row(row), replica));
            digests
                .tags()
                .for_each(|(hash, actor)| visit(Need::TagDigest { hash, actor }, replica));
        }
        Op::Invoke(_) | Op::Look(_) => {
            site.declared_rows(request)
                .for_each(|row| visit(Need::Row(row), replica));
            if let Some(actor) = actor {
                let hash = request.hash;
                visit(Need::TagDigest { hash, actor }, replica);
            }
        }
        Op::Read(_) | Op::Serial(_) | Op::Event(_) => {}
    }
}

/// Decides which requests may overtake the requests that wait for rows to be loaded from disk.
#[derive(Default)]
struct Order {
    /// The [atomic groups](vnode_wasm::Placement::atomic_group) of the rows that the waiting requests access.
    groups: BTreeSet<u64>,
    /// Whether all later requests must wait. Set when a waiting request does not name its rows, and
    /// so may conflict with any request.
    is_closed: bool,
    /// Whether a replication request from a strong range's primary is waiting. Replication requests
    /// are ordered only among themselves.
    has_replication: bool,
}

impl Order {
    fn is_empty(&self) -> bool {
        self.groups.is_empty() && !self.has_replication
    }

    /// Whether a request must wait, either because it needs rows from disk (`is_cold`) or because
    /// it must not overtake a waiting request.
    fn holds(&mut self, work: Work, groups: &[u64], is_cold: bool) -> bool {
        if work.is_protocol() {
            self.has_replication |= is_cold;
            return work == Work::Replicate && self.has_replication;
        }
        self.is_closed |= groups.is_empty() && !self.groups.is_empty();
        let waits = is_cold || self.is_closed || groups.iter().any(|one| self.groups.contains(one));
        if waits {
            self.groups.extend(groups);
        }
        waits
    }
}

impl Cold {
    /// Removes from a mailbox the requests that need rows from disk, and the later requests that
    /// must not overtake them. The first `checked` requests are known to be ready.
    pub(crate) fn set_aside(
        &mut self,
        runner: &mut GuestRunner,
        mailbox: &mut VecDeque<Box<Request>>,
        checked: usize,
        covers_tag: impl Fn(&GuestRunner, &Request) -> bool,
    ) -> Waiting {
        let mut waiting = Waiting::default();
        if checked >= mailbox.len() || !runner.replica().is_some_and(Replica::defer_misses) {
            return waiting;
        }
        let earlier = std::mem::take(&mut self.loads);
        let (mut order, mut next) = (Order::default(), None);
        mailbox.rotate_left(checked);
        for _ in checked..mailbox.len() {
            let Some(request) = mailbox.pop_front() else {
                break;
            };
            let covers_tag = request.work == Work::Look && covers_tag(runner, &request);
            match self.must_wait(
                runner,
                (&request, covers_tag),
                (&earlier, &mut next),
                &mut order,
            ) {
                true => waiting.requests.push_back(request),
                false => mailbox.push_back(request),
            }
        }
        let reads = runner
            .replica()
            .map(Replica::take_misses)
            .unwrap_or_default();
        waiting.load = next.map(|is_done| Load { reads, is_done });
        waiting
    }

    /// Whether a request must wait for the disk or for an earlier request. Adds the uncached rows
    /// that the request needs to the disk load `next`, unless a load in `earlier` already reads
    /// them.
    fn must_wait(
        &mut self,
        runner: &mut GuestRunner,
        (request, covers_tag): (&Request, bool),
        (earlier, next): (&BTreeMap<u64, IsDone>, &mut Option<IsDone>),
        order: &mut Order,
    ) -> bool {
        let (site, Some(replica)) = runner.split() else {
            return false;
        };
        let placement = &site.service.placement;
        let actor = covers_tag.then(|| replica.actor());
        let mut groups: SmallVec<u64, 8> = SmallVec::new();
        let mut loads: SmallVec<(u64, IsDone), 2> = SmallVec::new();
        let is_loading = !earlier.is_empty() || next.is_some();
        visit_needs(request, (site, replica), actor, |need, replica| {
            groups.push(placement.atomic_group(need.hash()));
            let id = is_loading.then(|| need.id());
            let known = id.and_then(|id| earlier.get(&id).or(self.loads.get(&id)));
            let load = known.or_else(|| {
                need.is_cold(replica)
                    .then(|| &*next.get_or_insert_default())
            });
            loads.extend(load.map(|load| (need.id(), Arc::clone(load))));
        });
        if loads.is_empty() && order.is_empty() {
            return false;
        }
        if request.work.is_named() {
            groups.push(placement.atomic_group(request.hash));
        }
        let is_cold = loads.iter().any(|(_, load)| !load.load(Ordering::Acquire));
        let waits = order.holds(request.work, &groups, is_cold);
        if waits {
            self.loads.extend(loads);
        }
        waits
    }

    /// Whether typed commands must run on a disk thread instead of an executor.
    #[inline]
    pub(crate) fn typed_needs_disk(&mut self) -> bool {
        let until = &mut self.typed_on_disk_until;
        until.take_if(|until| *until <= Instant::now());
        until.is_some()
    }

    /// Records that a command in the typed interface was interrupted because it needed a row from
    /// disk. Such commands then run on a disk thread for a while.
    pub(crate) fn note_interruption(&mut self) {
        self.typed_on_disk_until = Some(Instant::now() + TYPED_ON_DISK_FOR);
        self.has_unfinished_turn = false;
    }

    /// Whether typed commands are on a disk thread, and may share commits there.
    pub(crate) fn allows_turns(&mut self) -> bool {
        self.typed_needs_disk() && !self.has_unfinished_turn
    }

    /// Makes the commands on the disk thread run alone, so that slow ones do not all run twice.
    pub(crate) fn note_unfinished_turn(&mut self) {
        self.has_unfinished_turn = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_waiting_for_a_disk_read_is_overtaken_only_by_requests_for_other_hash_tags() {
        let mut order = Order::default();
        let requests: [(Work, &[u64], bool, bool); 12] = [
            (Work::Leaves, &[], false, false),
            (Work::Command, &[1], true, true),
            (Work::Command, &[2], false, false),
            (Work::Merge, &[3, 1], false, true),
            (Work::Fetch, &[3], false, true),
            (Work::Look, &[4], false, false),
            (Work::Page, &[], false, true),
            (Work::Command, &[5], false, true),
            (Work::Replicate, &[1], false, false),
            (Work::Replicate, &[6], true, true),
            (Work::Notify, &[], false, false),
            (Work::Replicate, &[], false, true),
        ];
        for (work, groups, is_cold, waits) in requests {
            assert_eq!(
                order.holds(work, groups, is_cold),
                waits,
                "{work:?} {groups:?}"
            );
        }
    }
}
