//! Chooses the replicas that a read queries: as few as its quorum needs, or sometimes all.
//!
//! The replicas that are left out are the read's *reserve*. They are queried when a response does
//! not count towards the quorum, or when no response arrives in time (a hedged read). Reads that
//! query all replicas drive read repair, and show which replicas are fastest.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::request::Request;
use vnode_ring::quorum::Outcome;
use vnode_ring::{Holder, View};

use super::in_flight::RequestId;
use super::request::{Purpose, QuorumRequest};
use super::{Port, REPLICAS, Replicator, SendOptions, in_flight, incomplete};

/// How long a quorum read waits for the replicas that it queried first, before it queries the
/// remaining replicas too. This is longer than the 20 ms for which a guest call may block a
/// replica.
pub(super) const HEDGE_AFTER: Duration = Duration::from_millis(25);
/// The sampling interval for reads that query all replicas: one read in this many does so. The
/// first read after an idle time of `PAUSE` also queries all replicas.
pub(super) const SAMPLE_EVERY: u32 = 64;
const PAUSE: Duration = Duration::from_millis(100);
/// How long reads query all replicas after a read repair. A replica that is stale for one key is
/// usually stale for others too.
const THOROUGH_FOR: Duration = Duration::from_secs(5);

/// One executor's state for choosing the replicas of its reads.
#[derive(Default)]
pub(super) struct Fanout {
    last_read: Option<Instant>,
    since_sample: u32,
    /// Whether the next fetch must go to all replicas. Set when a command is selected for a read of
    /// all replicas, and cleared when that fetch is sent.
    owes_sample: bool,
    thorough_until: Option<Instant>,
    /// The nodes that responded only after a quorum was met. The value is a sequence number that is
    /// higher for a more recent late response.
    lagged: BTreeMap<u16, u64>,
    lags: u64,
    /// The reads that were sent to only some replicas, oldest first. Each has the time at which to
    /// query the remaining replicas.
    hedges: VecDeque<(Instant, RequestId)>,
}

impl Fanout {
    /// Whether a read that arrived at `now` should query all replicas.
    fn wants_all(&mut self, now: Instant) -> bool {
        let last = self.last_read.replace(now);
        self.since_sample = match last.is_some_and(|last| now < last + PAUSE) {
            true => (self.since_sample + 1) % SAMPLE_EVERY,
            false => 0,
        };
        self.since_sample == 0 || self.thorough_until.is_some_and(|until| now < until)
    }

    /// Records that read repair has found a stale replica, so that reads query all replicas for a
    /// while.
    pub(super) fn on_repair(&mut self, now: Instant) {
        self.thorough_until = Some(now + THOROUGH_FOR);
    }

    /// Records the nodes that have not responded to `request` yet, so that later reads prefer other
    /// nodes.
    pub(super) fn note_laggards(&mut self, request: &QuorumRequest) {
        for holder in request.silent() {
            self.lags += 1;
            self.lagged.insert(holder.node, self.lags);
        }
    }

    /// Clears the set of lagging nodes if the members have changed, because the nodes are then
    /// renumbered.
    pub(super) fn on_view_changed(&mut self, old: &View, new: &View) {
        if old.nodes() != new.nodes() {
            self.lagged.clear();
        }
    }
}

impl Replicator {
    /// Whether any read that was sent to only some replicas may still have to query the remaining
    /// ones.
    pub(crate) fn has_hedges(&self) -> bool {
        !self.fanout.hedges.is_empty()
    }

    /// For each read that has waited for `HEDGE_AFTER`, queries the replicas that the read left
    /// out.
    pub(crate) fn hedge(port: &mut impl Port, now: Instant) {
        while let Some(&(due, id)) = port.replicator().fanout.hedges.front() {
            let Replicator {
                fanout, requests, ..
            } = port.replicator_mut();
            let request = requests.get(id).filter(|request| request.has_reserve());
            if request.is_some() && now < due {
                return;
            }
            fanout.hedges.pop_front();
            if let Some(request) = request {
                fanout.note_laggards(request);
                query_reserve(port, id);
            }
        }
    }
}

/// Whether a replica of a request's range may be missing writes, as far as this node knows.
fn is_unsettled(port: &impl Port, request: &Request) -> bool {
    let (view, n) = (port.view(), request.consistency.n.into());
    !view
        .holders(request.range, n)
        .iter()
        .all(Holder::is_primary)
        || port
            .replicator()
            .rejoin_window
            .covers(view, request.range, n)
        || incomplete::is_incomplete(port, request)
}

/// Whether a command needs a quorum read even if the forwarding node's digest of the key matches
/// the local digest.
pub(super) fn needs_fetch(port: &mut impl Port, command: &Request) -> bool {
    is_unsettled(port, command) || {
        let fanout = &mut port.replicator_mut().fanout;
        let wants_all = fanout.wants_all(command.arrived);
        fanout.owes_sample |= wants_all;
        wants_all
    }
}

/// The positions of the replicas that a quorum read does not need to contact. `answering` lists the
/// positions of the replicas that count towards the quorum without being sent a request.
pub(super) fn reserve(
    port: &mut impl Port,
    (fetch, request): (&Request, &QuorumRequest),
    holders: &[Holder],
    answering: &[usize],
) -> SmallVec<usize, REPLICAS> {
    let Purpose::Read(read) = &request.purpose else {
        return SmallVec::new();
    };
    let has_time = request.time_allowed() >= 4 * HEDGE_AFTER;
    let is_plain = read.earlier_digests.is_none() && !request.purpose.is_traced();
    if !has_time || !is_plain || is_unsettled(port, fetch) {
        return SmallVec::new();
    }
    let fanout = &mut port.replicator_mut().fanout;
    if std::mem::take(&mut fanout.owes_sample) || fanout.wants_all(fetch.arrived) {
        return SmallVec::new();
    }
    let lagged = &port.replicator().fanout.lagged;
    let rank = |one: &Holder| (port.is_link_broken(one), lagged.get(&one.node).copied());
    let others = (0..holders.len()).filter(|replica| !answering.contains(replica));
    let mut others: SmallVec<usize, REPLICAS> = others.collect();
    others.sort_by_key(|replica| holders.get(*replica).map(rank));
    let is_enough = |queried: &usize| {
        let replicas = answering.iter().chain(others.iter().take(*queried));
        request.collector.with(replicas.copied()) == Outcome::Enough
    };
    let queried = (0..others.len()).find(is_enough).unwrap_or(others.len());
    others.into_iter().skip(queried).collect()
}

/// Records the replicas that a new read did not query, and schedules a hedged request to them.
pub(super) fn hold_in_reserve(port: &mut impl Port, id: RequestId, reserve: &[usize]) {
    let Replicator {
        fanout, requests, ..
    } = port.replicator_mut();
    if let Some(request) = requests.get_mut(id) {
        request.hold_in_reserve(reserve);
        fanout.hedges.push_back((request.started + HEDGE_AFTER, id));
    }
}

/// Sends a read's fetch request to the replicas that have not been queried yet.
pub(super) fn query_reserve(port: &mut impl Port, id: RequestId) {
    let Some(request) = in_flight(port).get_mut(id) else {
        return;
    };
    let reserve = request.take_reserve();
    let Purpose::Read(read) = &request.purpose else {
        return;
    };
    let fetch = read.fetch.copy();
    for (replica, holder) in reserve {
        let copy = Box::new(Request {
            partition: holder.partition,
            role: holder.role,
            reply_to: port.replicator().address(id, replica),
            ..fetch.copy()
        });
        let n = copy.consistency.n.into();
        match port.fits_ring(&copy) && port.view().holders(copy.range, n).contains(&holder) {
            true => port.send(&holder, copy, &SendOptions::default()),
            false => port.retry(copy),
        }
    }
}
