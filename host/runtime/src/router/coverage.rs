//! Coverage commands: they run on a set of vnodes that together hold every key once.
//!
//! Vnodes are read page by page, a few at a time and in ring order, so the memory used here is
//! bounded by a window of pages and by the limits on the whole reply.

mod quorums;
mod serve;

use std::collections::VecDeque;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::atomic::HAS_INTENTS;
use vnode::failure::Failure;
use vnode::seed;
use vnode::service::Ended;
use vnode_cluster::FeatureLevel;
use vnode_protocol::descriptor::{Aggregate, CommandSpec};
use vnode_protocol::fault::{Cause, Code, Effect, Fault};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::write;
use vnode_ring::{HashId, Holder, NodeName, PartitionId, Role, View};
use vnode_wasm::{CoveragePage, Scope, TypedCommand};

use self::quorums::Quorums;
use self::serve::local_page;
pub use self::serve::{answer_page, serve_page};
use crate::Runtime;
use crate::peer::restarts::RestartWatch;
use crate::replication::range_sync::{Access, MOVES_WITHIN, RETRY_EVERY};
use crate::replication::replicas;
use crate::router::aggregation::Aggregation;
use crate::router::atomic::{Ranges, Reservation};
use crate::router::call::{self, Call};
use crate::router::options::RequestOptions;
use crate::router::reply::Reply;
use crate::router::{remote_coverage, route, scan_cursor, slots, trace};

/// When a `SCAN` reply reaches the end of a range with fewer items than this, it continues into the
/// next range.
const PAGE_ITEMS_MIN: usize = 10;
/// The number of ranges that are read concurrently.
const WINDOW: usize = 8;

/// A range, and the vnode that a coverage command reads it from.
#[derive(Clone)]
pub struct Covered {
    range: PartitionId,
    pub(crate) partition: PartitionId,
    pub(crate) node: NodeName,
    here: bool,
}

impl Covered {
    fn new(view: &View, range: PartitionId, holder: &Holder) -> Option<Covered> {
        Some(Covered {
            range,
            partition: holder.partition,
            node: view.nodes().get(usize::from(holder.node))?.clone(),
            here: view.is_here(holder),
        })
    }
}

/// One page of one range's results.
#[derive(Debug)]
pub struct Part {
    /// The node that produced the page.
    pub node: NodeName,
    /// The range, identified by the partition of its first replica.
    pub range: PartitionId,
    /// RESP3 values back to back.
    pub items: Vec<u8>,
    /// The number of items.
    pub count: usize,
    /// The guest version that produced the page.
    pub version: String,
}

/// Runs a coverage command and combines the vnodes' replies.
pub(crate) async fn run(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    spec: &CommandSpec,
    words: &CommandArgs,
    call: &Call,
) -> Result<Reply, Failure> {
    let requested = call.options.timeout_ms.map(u64::from);
    let within = requested.map_or(runtime.limits.coverage_timeout, Duration::from_millis);
    let begun = Instant::now();
    let until = begun + within;
    let joined = async {
        loop {
            let size = runtime.ring_size();
            let joined = match spec.aggregate {
                Aggregate::Cursor => scan_page(runtime, target, spec, words, (call, until))
                    .await
                    .map(Reply::Whole),
                _ => {
                    let timed = (call, begun, until);
                    join_parts(runtime, target, spec, words, timed).await
                }
            };
            if runtime.ring_size() == size {
                return joined;
            }
            if let Some(ended) = after_resize(joined, spec.writes()) {
                return ended;
            }
        }
    };
    in_time(within, joined).await
}

async fn join_parts(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    spec: &CommandSpec,
    words: &CommandArgs,
    (call, begun, until): (&Call, Instant, Instant),
) -> Result<Reply, Failure> {
    let mut joined = Aggregation::new(spec.aggregate, &runtime.limits);
    let plan = plan(runtime, target, Extent::of(call, spec))?;
    let quorums = Quorums::of(runtime, target, spec.writes(), call.options)?;
    quorums.admit(runtime, &plan)?;
    quorums.prepare(runtime, &plan).await;
    let mut ranges: VecDeque<_> = plan.into();
    let mut window = VecDeque::new();
    loop {
        while window.len() < WINDOW
            && let Some(part) = ranges.pop_front()
        {
            let command = command(runtime, spec, words, part.range);
            let whole = (Vec::new(), Some(until));
            window.push_back(pages(runtime, target, part, command, whole, quorums));
        }
        let Some(mut pages) = window.pop_front() else {
            return Ok(joined.into_reply());
        };
        let (mut part, mut part_of) = ((Vec::new(), 0), None);
        while let Some(page) = pages.recv().await {
            if call.options.partial && page.as_ref().is_err_and(is_refilling) {
                break;
            }
            let (covered, page) = page?;
            joined.add_page(&page)?;
            if call.recorder.is_some() {
                part.0.extend_from_slice(&page.items);
                part.1 += page.count;
            }
            part_of = Some((covered, page.version));
        }
        if let (Some(recorder), Some(of)) = (&call.recorder, part_of) {
            trace::record_part(recorder, of, begun, part);
        }
    }
}

/// Runs a coverage command and sends each page to `parts`. Stops early if the receiver is dropped.
pub async fn stream(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    words: &CommandArgs,
    parts: mpsc::Sender<Result<Part, Failure>>,
) {
    let _guard = runtime.router.begin_call();
    let begun = Instant::now();
    let sent = async {
        route::check_membership(runtime)?;
        let command_table = runtime.registry.command_table();
        let spec = command_table
            .spec(target)
            .ok_or_else(route::no_such_command)?;
        let plan = plan(runtime, target, Extent::default())?;
        if let Some(service) = runtime.service_at(target.service) {
            route::admit(runtime, service, 1)?;
        }
        let quorums = Quorums::of(runtime, target, spec.writes(), RequestOptions::default())?;
        quorums.admit(runtime, &plan)?;
        // The cursor to resume from. It is valid on every ring, so it survives a resize.
        let mut reached = Vec::new();
        loop {
            let size = runtime.ring_size();
            let from = reached
                .first_chunk()
                .map_or(0, |hash| u64::from_be_bytes(*hash));
            let range = size.range_of(from);
            let covered = replica_for(runtime, target, range);
            let covered = covered.ok_or(Failure::NobodyUp { partition: range })?;
            quorums.prepare(runtime, from_ref(&covered)).await;
            let last = size.hash_range(range).1;
            let mut pages = pages(
                runtime,
                target,
                covered,
                command(runtime, spec, words, range),
                (reached.clone(), None),
                quorums,
            );
            while let Some(page) = pages.recv().await {
                let page = match runtime.ring_size() == size {
                    true => page,
                    false => match after_resize(page, spec.writes()) {
                        Some(page) => page,
                        None => break,
                    },
                };
                let (covered, page) = page?;
                let part = Part {
                    node: covered.node,
                    range,
                    items: page.items,
                    count: page.count,
                    version: page.version,
                };
                if parts.send(Ok(part)).await.is_err() {
                    return Ok(());
                }
                reached = match (page.next, last.checked_add(1)) {
                    (Some(place), _) => place,
                    (None, Some(next)) => next.to_be_bytes().to_vec(),
                    (None, None) => return Ok(()),
                };
            }
        }
    };
    let ended = sent.await;
    count_coverage(runtime, target, ended.as_ref().err(), begun);
    let Err(failure) = ended else {
        return runtime.registry.count_answer(target, Ended::Ok);
    };
    drop(
        parts
            .send(Err(call::stream_failed(runtime, target, failure)))
            .await,
    );
}

/// Records the outcome and duration of a finished coverage command.
pub(crate) fn count_coverage(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    failure: Option<&Failure>,
    begun: Instant,
) {
    let command_table = runtime.registry.command_table();
    let guest_version = command_table.guest_version(target.service);
    if let Some(stats) = guest_version.and_then(|one| one.counters().coverage().get(target.command))
    {
        let ended = failure.map_or(Ended::Ok, Failure::ended);
        stats.count(ended, begun.elapsed());
    }
}

/// The vnode that a coverage command reads a range from; `None` if no owner of the range is up.
fn replica_for(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    range: PartitionId,
) -> Option<Covered> {
    let view = runtime.view();
    let service = runtime.service_at(target.service)?;
    if service.is_strong() {
        // If a range of a strong service has no primary, use the local vnode. It rejects the page
        // request, which is then retried.
        let primary = replicas::holders(&view, service, range).first().copied();
        let here = Holder {
            partition: range,
            node: view.my_position()?,
            role: Role::Primary,
        };
        return Covered::new(&view, range, &primary.unwrap_or(here));
    }
    let n = service.n();
    let holder = runtime
        .peer_health
        .leader(&view, range, n)
        .filter(Holder::is_primary)?;
    Covered::new(&view, range, &holder)
}

/// The next owner to try after an incomplete replica, wrapping around to the first owner.
fn covered_after(runtime: &Arc<Runtime>, target: GuestCommand, tried: &Covered) -> Option<Covered> {
    let (view, n) = (runtime.view(), runtime.service_at(target.service)?.n());
    let primaries = view
        .holders(tried.range, n)
        .iter()
        .filter(|one| one.is_primary());
    let later = primaries
        .clone()
        .skip_while(|one| one.partition != tried.partition)
        .skip(1);
    Covered::new(&view, tried.range, later.chain(primaries).next()?)
}

/// Which ranges a coverage command may skip.
#[derive(Clone, Copy, Default)]
struct Extent {
    /// Skip the ranges that have no replica up.
    partial: bool,
    /// Skip the ranges whose hash slots are on other nodes.
    own_slots: bool,
}

impl Extent {
    fn of(call: &Call, spec: &CommandSpec) -> Extent {
        Extent {
            partial: call.options.partial,
            own_slots: call.client.is_slot_aware && !spec.writes(),
        }
    }
}

/// Picks the vnode to read each range from, in ring order. It picks the vnode that runs the range's
/// commands, since that vnode has seen every acknowledged write.
fn plan(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    extent: Extent,
) -> Result<Vec<Covered>, Failure> {
    let (mut covered, mut missing) = (Vec::new(), Vec::new());
    let size = runtime.ring_size();
    let view = runtime.view();
    let is_own = extent.own_slots.then(|| slots::own_ranges(runtime, &view));
    let only = only_range(runtime, target);
    // A cluster client that asks a node without that range still needs the reply of some page.
    let only = only.filter(|only| is_own.as_ref().is_none_or(|is_own| is_own(*only)));
    let is_wanted = |range: &PartitionId| {
        only.is_none_or(|only| only == *range)
            && is_own.as_ref().is_none_or(|is_own| is_own(*range))
    };
    for range in size.partitions().filter(is_wanted) {
        match replica_for(runtime, target, range) {
            Some(one) => covered.push(one),
            None => missing.push(range),
        }
    }
    if !missing.is_empty() && !extent.partial {
        return Err(uncovered(&missing));
    }
    covered.sort_by_key(|covered| size.hash_range(covered.range).0);
    Ok(covered)
}

/// The range that has all keys of a server guest with single placement. Other guests expect to be
/// called for the empty ranges too.
fn only_range(runtime: &Runtime, target: GuestCommand) -> Option<PartitionId> {
    let placement = &runtime.service_at(target.service)?.placement;
    let is_server = runtime
        .registry
        .command_table()
        .server(target.service)
        .is_some();
    (is_server && placement.hash == HashId::Single)
        .then(|| runtime.ring_size().range_of(placement.hash_of(b"")))
}

fn command(
    runtime: &Arc<Runtime>,
    spec: &CommandSpec,
    words: &CommandArgs,
    range: PartitionId,
) -> TypedCommand {
    let request_id = runtime.router.next_id();
    TypedCommand {
        name: vnode::caller::attach(&spec.name, words.caller()),
        args: words.args().map(<[u8]>::to_vec).collect(),
        request_id,
        // Coverage commands run only on owners.
        fallback: false,
        scope: Scope {
            range,
            writes: spec.writes(),
            now_ms: runtime.clock.now_ms(),
            seed: seed(request_id),
        },
    }
}

/// Reads all pages of a range, starting at a cursor and buffering at most one page. If the receiver
/// is dropped or the deadline passes, a page request that is still queued is never run.
fn pages(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    covered: Covered,
    command: TypedCommand,
    (from, until): (Vec<u8>, Option<Instant>),
    quorums: Quorums,
) -> mpsc::Receiver<Result<(Covered, CoveragePage), Failure>> {
    let (pages, received) = mpsc::channel(1);
    let runtime = Arc::clone(runtime);
    tokio::spawn(async move {
        let mut reader = Reader {
            runtime: &runtime,
            target,
            covered,
            command,
            until,
            quorums,
            has_read_quorum: false,
            source: None,
        };
        let first = reader
            .runtime
            .ring_size()
            .hash_range(reader.covered.range)
            .0;
        // At the start of a range, pass no cursor, because that is what guests expect.
        let mut cursor = Some(from).filter(|from| from.as_slice() > first.to_be_bytes().as_slice());
        loop {
            let page = tokio::select! {
                page = reader.page(cursor.as_deref()) => page,
                () = pages.closed() => return,
            };
            let next = page.as_ref().ok().and_then(|page| page.next.clone());
            let page = page.map(|page| (reader.covered.clone(), page));
            if pages.send(page).await.is_err() || next.is_none() {
                return;
            }
            cursor = next;
        }
    });
    received
}

fn in_time<T>(
    within: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> impl Future<Output = Result<T, Failure>> {
    let limit = "coverage_timeout";
    tokio::time::timeout(within, work)
        .map(move |done| done.unwrap_or(Err(Failure::Timeout { within, limit })))
}

/// Runs one call of a command with a client-side cursor, like Redis `SCAN`.
///
/// The cursor is the hash at which the next page starts, so it needs no state here and survives any
/// change of the ring. Keys with one tag share a hash and therefore a page.
async fn scan_page(
    runtime: &Arc<Runtime>,
    target: GuestCommand,
    spec: &CommandSpec,
    words: &CommandArgs,
    (call, until): (&Call, Instant),
) -> Result<Vec<u8>, Failure> {
    let cursor = std::str::from_utf8(words.get(1))
        .ok()
        .and_then(|text| text.parse().ok())
        .map(scan_cursor::decode)
        .ok_or_else(|| Failure::Usage("invalid cursor".into()))?;
    let size = runtime.ring_size();
    let mut joined = Aggregation::new(Aggregate::Concat, &runtime.limits);
    let short = runtime.cluster.feature_level() >= FeatureLevel::V2;
    let mut next = cursor;
    let plan = plan(runtime, target, Extent::of(call, spec))?;
    let quorums = Quorums::of(runtime, target, spec.writes(), call.options)?;
    quorums.admit(runtime, &plan)?;
    let mut ahead = plan
        .into_iter()
        .filter(|covered| size.hash_range(covered.range).1 >= cursor);
    while joined.len() < PAGE_ITEMS_MIN {
        let Some(covered) = ahead.next() else {
            // Cursor 0 marks the end of the scan, as in Redis.
            next = 0;
            break;
        };
        quorums.prepare(runtime, from_ref(&covered)).await;
        let range = covered.range;
        let (first, last) = size.hash_range(range);
        let mut reader = Reader {
            runtime,
            target,
            covered,
            command: command(runtime, spec, words, range),
            until: Some(until),
            quorums,
            has_read_quorum: false,
            source: None,
        };
        let mut position = (next > first).then(|| next.to_be_bytes().to_vec());
        next = last.wrapping_add(1);
        loop {
            let page = reader.page(position.take().as_deref()).await?;
            joined.append(&page.items, page.count)?;
            let Some(place) = page.next else { break };
            let hash = place.as_slice().try_into().map(u64::from_be_bytes);
            match hash {
                Ok(hash) if scan_cursor::encode(hash, short).is_some() => {
                    reader.confirm().await?;
                    next = hash;
                    break;
                }
                // This position cannot be encoded as a `SCAN` cursor, for example because it lies
                // between keys with the same tag. Keep reading.
                _ => position = Some(place),
            }
        }
        let range_done = next == last.wrapping_add(1);
        if !range_done {
            break;
        }
    }
    // Encoding cannot fail, because the first hash of a range fits both the short and the long
    // cursor format.
    let next = scan_cursor::encode(next, short).unwrap_or(next);
    let mut out = Vec::new();
    write::array(&mut out, 2);
    write::bulk(&mut out, next.to_string().as_bytes());
    out.extend_from_slice(&joined.into_reply().into_bytes());
    Ok(out)
}

/// Adjusts the result of a coverage command or page that was running while the ring was resized.
/// Returns `None` if it must be retried on the new ring.
///
/// Reads are always retried: pages from two rings cannot be combined, and a vnode that had not seen
/// the new ring may lack writes made on that ring. Writes are never run twice, so a write is
/// reported as failed unless it certainly succeeded.
fn after_resize<T>(ended: Result<T, Failure>, writes: bool) -> Option<Result<T, Failure>> {
    match (writes, ended) {
        (false, _) => None,
        (true, Ok(done)) => Some(Ok(done)),
        (true, Err(_)) => Some(Err(Failure::Resized)),
    }
}

/// Whether a failed page may be retried. A write is not retried once it may have happened.
fn is_retryable(failure: &Failure, writes: bool) -> bool {
    failure.is_transient() || !writes && matches!(failure, Failure::PeerGone { .. })
}

fn is_refilling(failure: &Failure) -> bool {
    failure.fault().cause == Cause::Refilling
}

fn uncovered(ranges: &[PartitionId]) -> Failure {
    let names: Vec<String> = ranges.iter().map(PartitionId::to_string).collect();
    let names = names.join(", ");
    let why = format!("coverage incomplete: no replica is up for the keys of partitions {names}");
    let fault = Fault::new(Code::ClusterDown, why);
    fault.with_effect(Effect::None).into()
}

/// Reads the pages of a range from the vnode that currently serves it.
struct Reader<'a> {
    runtime: &'a Arc<Runtime>,
    target: GuestCommand,
    covered: Covered,
    command: TypedCommand,
    /// The caller's deadline. Without one, each page gets the full coverage timeout.
    until: Option<Instant>,
    quorums: Quorums,
    /// Whether `covered` has been synchronized with a strict read quorum, if there is one.
    has_read_quorum: bool,
    /// Watches the node of `covered` since its first page, if a strict write quorum follows.
    source: Option<RestartWatch>,
}

impl Reader<'_> {
    /// Reads the page at a cursor. If the range has moved or its node is unreachable, retries on
    /// the range's current vnode, where the cursor is equally valid.
    async fn page(&mut self, place: Option<&[u8]>) -> Result<CoveragePage, Failure> {
        let (begun, mut reserved) = (Instant::now(), None);
        loop {
            let page = match self.try_page(place.map(<[u8]>::to_vec)).await {
                Err(failure) if failure.code() == HAS_INTENTS => {
                    if reserved.is_none() {
                        reserved = Some(Box::pin(self.reserve()).await);
                        continue;
                    }
                    Err(Failure::Incomplete(failure.to_string()))
                }
                page => page,
            };
            match page {
                Err(failure)
                    if is_retryable(&failure, self.command.scope.writes)
                        && begun.elapsed() < MOVES_WITHIN =>
                {
                    tokio::time::sleep(RETRY_EVERY).await;
                    let range = self.covered.range;
                    if !self.runtime.ring_size().contains(range) {
                        return Err(failure);
                    }
                    let next = match is_refilling(&failure) {
                        true => covered_after(self.runtime, self.target, &self.covered),
                        false => replica_for(self.runtime, self.target, range),
                    };
                    if let Some(covered) = next {
                        self.switch_to(covered, place.is_some()).await?;
                    }
                }
                Ok(page) if page.next.is_none() => return self.confirm().await.map(|()| page),
                page => return page,
            }
        }
    }

    /// Reads the following pages from `next`. `has_pages` says whether earlier pages may have run.
    async fn switch_to(&mut self, next: Covered, has_pages: bool) -> Result<(), Failure> {
        if next.partition != self.covered.partition {
            self.has_read_quorum = false;
            if has_pages {
                self.confirm().await?;
            }
        } else if has_pages {
            // A new owner of the partition has only the rows that the old owner still had, and
            // the next page replaces the watch of the old owner.
            self.check_source()?;
        }
        self.covered = next;
        Ok(())
    }

    /// Meets a strict write quorum for all pages so far. The last page of a range does so itself.
    async fn confirm(&self) -> Result<(), Failure> {
        self.quorums
            .meet(self.runtime, &self.covered, Access::Write)
            .await?;
        // If the source has lost the pages' rows in a crash, the quorum agrees without having them.
        self.check_source()
    }

    /// Fails if the node that ran the earlier pages may have restarted.
    fn check_source(&self) -> Result<(), Failure> {
        self.source.as_ref().map_or(Ok(()), RestartWatch::check)
    }

    /// Waits until the range has no intents, and keeps new ones out.
    async fn reserve(&self) -> Option<Reservation> {
        let ranges = Ranges::of(self.runtime, self.target.service, None).ok()?;
        Reservation::take(&ranges, vec![ranges.whole(self.covered.range)?], false).await
    }

    /// Reads one page from the vnode that was last chosen for the range.
    async fn try_page(&mut self, cursor: Option<Vec<u8>>) -> Result<CoveragePage, Failure> {
        let (runtime, covered) = (self.runtime, &self.covered);
        if !self.has_read_quorum {
            self.quorums.meet(runtime, covered, Access::Read).await?;
            self.has_read_quorum = true;
        }
        let is_watched = self.source.as_ref().map(RestartWatch::node) == Some(&covered.node);
        if (cursor.is_none() || !is_watched) && self.quorums.confirms(runtime, covered) {
            self.source = Some(RestartWatch::new(runtime, &covered.node));
        }
        let command = (self.command.clone(), self.quorums.of_pages());
        let vnode = (self.target.service, covered.partition);
        let within = match self.until {
            Some(until) => until.saturating_duration_since(Instant::now()),
            None => runtime.limits.coverage_timeout,
        };
        if !covered.here {
            return remote_coverage::page(runtime, &covered.node, vnode, command, cursor, within)
                .await;
        }
        let page = local_page(runtime, vnode, command, cursor);
        match self.until {
            // The caller enforces its own deadline.
            Some(_) => page.await,
            None => in_time(within, page).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_page_of_a_coverage_write_is_not_retried_if_it_may_have_been_applied() {
        let node = || "node2@test".to_owned();
        for (failure, reads, writes) in [
            (Failure::PeerGone { node: node() }, true, false),
            (Failure::Unreachable { node: node() }, true, true),
            (Failure::Incomplete("busy".into()), true, true),
            (Failure::Usage("no such key".into()), false, false),
        ] {
            assert_eq!(is_retryable(&failure, false), reads, "{failure}");
            assert_eq!(is_retryable(&failure, true), writes, "{failure}");
        }
    }

    #[test]
    fn ring_resize_retries_coverage_reads_but_never_coverage_writes() {
        let moving = || {
            let partition = PartitionId::from_id(1);
            Err(Failure::Moving { partition })
        };
        assert!(after_resize(Ok(1), false).is_none());
        assert!(after_resize::<()>(moving(), false).is_none());
        assert!(matches!(after_resize(Ok(1), true), Some(Ok(1))));
        let Some(Err(failure)) = after_resize::<()>(moving(), true) else {
            panic!("the write was retried after a resize");
        };
        assert_eq!(failure.code(), "TIMEOUT");
        assert!(failure.to_string().contains("applied only in part"));
    }
}
