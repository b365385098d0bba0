//! Active anti-entropy: repairs diverged replicas, even if the affected keys are never read.
//!
//! The owner of a range's first partition compares its replica with each of the other replicas, for
//! each range in turn. It compares the roots of the two hash trees, then their leaves, then the
//! rows of the differing leaves, as in Dynamo (§4.7) and riak_kv (`riak_kv_index_hashtree`,
//! `riak_kv_exchange_fsm`). Writes in flight make trees differ briefly, so the leaves are fetched
//! twice and only those that differ both times are repaired. Differing objects are merged in both
//! directions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, Summed, fetched, leaves, listed};
use vnode::request::Work;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_replica::{Digests, cursor};
use vnode_ring::{Holder, Leaves, PartitionId, RingSize, Tree};
use vnode_store::Batch;

use crate::replication::activity::Activity;
use crate::replication::replicas::{self, To, held_words, page_words};
use crate::replication::throttle::Turns;
use crate::replication::window::Window;
use crate::transfer::Amount;
use crate::{Runtime, join_all};

/// How long it takes to compare all ranges if nothing needs repair.
const ROUND: Duration = Duration::from_secs(15);
/// Anti-entropy compares hash tree leaves twice. This is the delay between the comparisons, which
/// lets in-flight writes arrive.
const SETTLE: Duration = Duration::from_secs(2);
/// The delay before the single retry of a failed comparison. A dead link may be noticed only when
/// it is used, and needs a moment to reconnect.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The number of ranges that are compared concurrently.
const CONCURRENT_RANGES: usize = 8;
/// How many times anti-entropy polls a replica whose hash tree is still being built. After that,
/// the comparison is postponed to the next round.
const POLLS_MAX: usize = 16_000;
/// How many times the sync of a tag polls unfinished hash trees for each page of rows. Each poll
/// advances the trees, so they are built faster than the tag is listed.
const POLLS_PER_PAGE: usize = 32;
/// Anti-entropy stops repairing a multi-page hash tree leaf after this many consecutive failures,
/// and tries again in its next round.
const PAGE_FAILURES_MAX: u32 = 3;
/// While a hash tree leaf is being repaired, the trees are compared again after this many pages, to
/// check whether the leaf still differs.
const RECHECK_PAGES: u32 = 8;

/// Runs anti-entropy for as long as the node runs: compares this node's ranges with their other
/// replicas, a few ranges at a time.
pub async fn exchange(runtime: Arc<Runtime>) {
    // The last range compared. It is not stored as a list index, since the list changes with
    // ownership.
    let mut last = None;
    let mut activity = Activity::new(Instant::now());
    tokio::time::sleep(turn_interval(&runtime, &mut activity)).await;
    worker::run((), async move || {
        let begun = Instant::now();
        if !vnode_cluster::fails("anti-entropy") {
            let mine = ranges_to_compare(&runtime, &mut activity);
            let place =
                |(service, range): &(Arc<Service>, PartitionId)| Some((service.index, *range));
            let first = mine.partition_point(|one| place(one) <= last);
            let turn = mine
                .iter()
                .cycle()
                .skip(first)
                .take(CONCURRENT_RANGES.min(mine.len()));
            let turn: Vec<_> = turn.collect();
            last = turn.last().and_then(|one| place(one));
            let compared = turn
                .into_iter()
                .map(|(service, range)| compare(&runtime, service, *range, SETTLE));
            join_all(compared.collect()).await;
        }
        // Comparisons that an unresponsive peer has slowed must not delay the later ones.
        let interval = turn_interval(&runtime, &mut activity);
        Ok(Next::After(interval.saturating_sub(begun.elapsed())))
    })
    .await;
}

/// The time from one group of comparisons to the next, so that all ranges take one `ROUND`.
fn turn_interval(runtime: &Runtime, activity: &mut Activity) -> Duration {
    let ranges = ranges_to_compare(runtime, activity).len();
    ROUND / u32::try_from(ranges.div_ceil(CONCURRENT_RANGES).max(1)).unwrap_or(u32::MAX)
}

/// Lists the ranges whose first partition this node owns, for every replicated service that is due
/// for anti-entropy.
fn ranges_to_compare(
    runtime: &Runtime,
    activity: &mut Activity,
) -> Vec<(Arc<Service>, PartitionId)> {
    let (view, now) = (runtime.view(), Instant::now());
    activity.follow(&view, now);
    let mine = |range: &PartitionId| view.owns(*range);
    let several = runtime
        .services()
        .filter(|service| service.n() > 1 && activity.is_due(service, now));
    several
        .flat_map(|service| {
            let ranges = view.ring().size().partitions().filter(mine);
            ranges.map(|range| (Arc::clone(service), range))
        })
        .collect()
}

/// Synchronizes a range's coordinating replica with all other replicas that are up. Failed
/// comparisons are left to a later round.
pub(crate) async fn compare(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    settle: Duration,
) {
    let view = runtime.view();
    let Some(first) = runtime.peer_health.leader(&view, range, service.n()) else {
        return;
    };
    let others = view.holders(range, service.n()).iter();
    let is_alias = |one: &Holder| service.gaps.alias(one.partition, range).is_some();
    let others = others.filter(|other| other.is_primary() && **other != first && !is_alias(other));
    let pairs: Vec<Pair<'_>> = others
        .map(|other| Pair {
            runtime,
            service,
            range,
            first: To::Holder(first),
            other: To::Holder(*other),
        })
        .collect();
    let exchange = async |pair: &Pair<'_>| {
        let mut exchanged = pair.exchange(settle).await;
        if exchanged.is_err() {
            tokio::time::sleep(RETRY_AFTER).await;
            exchanged = pair.exchange(settle).await;
        }
        exchanged.unwrap_or_else(|error| {
            let why = format!("range {range} of {}: {error}", service.name());
            worker::note(Stop::in_view(&runtime.view(), why));
            0
        })
    };
    let learned = join_all(pairs.iter().map(exchange).collect()).await;
    if learned.into_iter().any(|rows| rows > 0) {
        // The first replica received rows in the first round, so run a second round to copy those
        // rows to the other replicas.
        join_all(pairs.iter().map(exchange).collect()).await;
    }
}

/// Two replicas of a range.
pub struct Pair<'a> {
    /// The node that runs the comparison.
    pub runtime: &'a Runtime,
    /// The service whose rows are compared.
    pub service: &'a Arc<Service>,
    /// The range that both replicas hold.
    pub range: PartitionId,
    /// The first of the two replicas to compare.
    pub first: To<'a>,
    /// The second replica of the pair.
    pub other: To<'a>,
}

impl Pair<'_> {
    async fn call(&self, of: To<'_>, work: Work, words: CommandArgs) -> Result<Vec<u8>, Failure> {
        replicas::request(self.runtime, self.service, self.range, of, work, words).await
    }

    /// Starts building the hash trees of both replicas. Later reads and merges keep the trees up to
    /// date, so that a later comparison need not read all rows again.
    pub async fn begin(&self) -> Result<(), Failure> {
        for of in [self.first, self.other] {
            let no_root = CommandArgs::one(Bytes::new());
            self.call(of, Work::Leaves, no_root).await?;
        }
        Ok(())
    }

    /// Prepares a one-way sync that sends `other` the rows that only `first` has.
    pub async fn push(&self) -> Result<Push<'_>, Failure> {
        let leaves = self.differing().await?.into_iter();
        Ok(Push {
            pair: self,
            leaves: leaves.map(|leaf| (leaf, Vec::new())).collect(),
            window: Window::default(),
        })
    }

    /// Runs a [push](Self::push) to its end.
    #[doc(hidden)]
    pub async fn push_all(&self) -> Result<(), Failure> {
        self.push_with(|_| async { Ok(()) }).await
    }

    /// Like [`Self::push_all`], but awaits `sent` after each page.
    #[doc(hidden)]
    pub async fn push_with<E: From<Failure>, F: Future<Output = Result<(), E>>>(
        &self,
        sent: impl Fn(Amount) -> F,
    ) -> Result<(), E> {
        let mut push = self.push().await?;
        while let Some(amount) = push.next().await? {
            sent(amount).await?;
        }
        Ok(())
    }

    /// Merges the differing rows of one tag in both directions, so that the next call is cheap.
    ///
    /// The tag's leaf is compared before each page, since it usually differs only by writes in
    /// flight.
    pub(crate) async fn repair_tag(&self, size: RingSize, hash: u64) -> Result<(), Failure> {
        let leaf = Tree::new(size, self.range).leaf_number(hash);
        let leaf = leaf.ok_or(Failure::Resized)?;
        let mut next = Some(Vec::new());
        while let Some(from) = next
            && !self.is_known_equal(leaf).await?
        {
            (_, next) = self.repair_page(leaf, &from).await?;
        }
        Ok(())
    }

    /// Whether both hash trees agree in this leaf. Builds only a part of an unfinished tree, since
    /// listing the leaf may take less time.
    async fn is_known_equal(&self, leaf: u16) -> Result<bool, Failure> {
        for _ in 0..POLLS_PER_PAGE {
            let polled = tokio::try_join!(
                self.poll_leaves(self.first, b""),
                self.poll_leaves(self.other, b""),
            )?;
            if let (Summed::Leaves(own), Summed::Leaves(other)) = polled {
                return Ok(!own.differing(&other).contains(&leaf));
            }
        }
        Ok(false)
    }

    /// Repairs the hash tree leaves that differ between the two replicas and still differ after the
    /// delay `settle`. Returns how many rows the first replica received.
    pub(crate) async fn exchange(&self, settle: Duration) -> Result<u64, Failure> {
        let mut differing = self.differing().await?;
        if differing.is_empty() {
            return Ok(0);
        }
        if !settle.is_zero() {
            tokio::time::sleep(settle).await;
            let still = self.differing().await?;
            differing.retain(|leaf| still.binary_search(leaf).is_ok());
        }
        // Unlike a push, this takes one leaf at a time. Several ranges and replicas are compared
        // concurrently, and more requests would delay clients.
        let mut learned = 0;
        for leaf in differing {
            learned += self.repair_leaf(leaf).await?;
        }
        Ok(learned)
    }

    /// The hash tree leaves in which the two replicas differ.
    async fn differing(&self) -> Result<Vec<u16>, Failure> {
        let Some(own) = self.fetch_leaves(self.first, b"").await? else {
            return Ok(Vec::new());
        };
        let root = own.root().to_le_bytes();
        let other = self.fetch_leaves(self.other, &root).await?;
        Ok(other.map_or(Vec::new(), |other| own.differing(&other)))
    }

    /// Fetches the leaves of one replica's hash tree; `None` if its root equals `root`.
    async fn fetch_leaves(&self, of: To<'_>, root: &[u8]) -> Result<Option<Leaves>, Failure> {
        let mut turns = Turns::default();
        for _ in 0..POLLS_MAX {
            let begun = Instant::now();
            match self.poll_leaves(of, root).await? {
                Summed::Leaves(leaves) => return Ok(Some(leaves)),
                Summed::Same => return Ok(None),
                // The hash tree is still being built. Poll again, since each request builds another
                // part of it.
                Summed::NotYet => turns.after(begun.elapsed()).await,
            }
        }
        Err(Failure::Unanswered(
            "a replica's hash tree is still being built".into(),
        ))
    }

    async fn poll_leaves(&self, of: To<'_>, root: &[u8]) -> Result<Summed, Failure> {
        let words = CommandArgs::copy([root]);
        let answer = self.call(of, Work::Leaves, words).await?;
        leaves(&answer).ok_or_else(|| Failure::of_answer(&answer))
    }

    /// Merges the differing rows of one leaf, in both directions. Returns how many rows the first
    /// replica received.
    ///
    /// A leaf has all rows of a tag, so it can span any number of pages.
    async fn repair_leaf(&self, leaf: u16) -> Result<u64, Failure> {
        let (mut learned, mut pages, mut failures) = (0, 0, 0);
        let (mut from, mut turns) = (Vec::new(), Turns::default());
        loop {
            let begun = Instant::now();
            match self.repair_page(leaf, &from).await {
                Ok((rows, None)) => return Ok(learned + rows),
                Ok((rows, Some(next))) => (learned, from, failures) = (learned + rows, next, 0),
                // Retry the same page. If the repair restarted from the leaf's first page after
                // each timeout, a large leaf might never be repaired.
                Err(_) if pages > 0 && failures < PAGE_FAILURES_MAX => {
                    failures += 1;
                    tokio::time::sleep(RETRY_AFTER).await;
                    continue;
                }
                Err(failure) => return Err(failure),
            }
            pages += 1;
            // Stop early if the leaf no longer differs. The difference may be repaired already, or
            // may have been caused by a write in flight.
            let is_equal = |differing: Vec<u16>| !differing.contains(&leaf);
            if pages % RECHECK_PAGES == 0 && self.differing().await.is_ok_and(is_equal) {
                return Ok(learned);
            }
            turns.after(begun.elapsed()).await;
        }
    }

    /// Repairs one page of the rows under a hash tree leaf. Returns how many rows the first replica
    /// received, and the cursor of the next page.
    async fn repair_page(&self, leaf: u16, from: &[u8]) -> Result<(u64, Option<Vec<u8>>), Failure> {
        let (own, other, next) = self.rows(leaf, from).await?;
        let (first, second) = ((self.first, &own), (self.other, &other));
        let learned = self.send(second, first).await?.objects;
        let rows = learned + self.send(first, second).await?.objects;
        if rows > 0 {
            tracing::debug!(
                service = self.service.name(),
                range = %self.range,
                rows,
                "anti-entropy repaired diverged replicas"
            );
            self.runtime.repairs.exchanged(rows);
        }
        Ok((learned, next))
    }

    /// Fetches one page of a leaf's row digests from both replicas. Also returns the cursor of the
    /// next page, if there is one.
    async fn rows(
        &self,
        number: u16,
        from: &[u8],
    ) -> Result<(Digests, Digests, Option<Vec<u8>>), Failure> {
        let words = CommandArgs::copy([from, &number.to_le_bytes()]);
        let (own, other) = tokio::try_join!(
            self.call(self.first, Work::Leaf, words.clone()),
            self.call(self.other, Work::Leaf, words),
        )?;
        let read = |answer| listed(answer).ok_or_else(|| Failure::of_answer(answer));
        let ((mut own, own_next), (mut other, other_next)) = (read(&own)?, read(&other)?);
        // The two pages may end at different rows, so compare only up to the earlier end.
        let next = [own_next, other_next].into_iter();
        let next = next.filter(|next| !next.is_empty()).min();
        if let Some(next) = next {
            own.retain(|place, _| place.as_slice() <= next);
            other.retain(|place, _| place.as_slice() <= next);
        }
        Ok((own, other, next.map(<[u8]>::to_vec)))
    }

    /// Copies rows from the replica `from` to the replica `to` if their digests differ. Returns the
    /// amount sent.
    async fn send(
        &self,
        (from, held): (To<'_>, &Digests),
        (to, has): (To<'_>, &Digests),
    ) -> Result<Amount, Failure> {
        let differing = held.iter().filter_map(|(place, own)| {
            let digest = has.get(place).copied().unwrap_or(0);
            (*own != digest).then_some((cursor::decode(place)?, digest))
        });
        let keys = Vec::from_iter(differing);
        if keys.is_empty() {
            return Ok(Amount::default());
        }
        let words = held_words(keys.iter().copied());
        let answer = self.call(from, Work::Fetch, words).await?;
        let answers = fetched(&answer, keys.len()).ok_or_else(|| Failure::of_answer(&answer))?;
        let mut rows = Batch::new();
        for ((row, _), fetched) in keys.into_iter().zip(answers) {
            if let Fetched::Object(object) = fetched {
                rows.pass_on(row, object);
            }
        }
        if !rows.is_empty() {
            self.call(to, Work::Merge, page_words(rows.as_bytes()))
                .await?;
        }
        Ok(Amount {
            objects: rows.len() as u64,
            bytes: rows.as_bytes().len() as u64,
        })
    }
}

/// A one-way sync from the first replica of a pair to the other, page by page.
pub struct Push<'a> {
    pair: &'a Pair<'a>,
    /// The hash tree leaves that remain, each with the cursor of its next page.
    leaves: VecDeque<(u16, Vec<u8>)>,
    window: Window,
}

impl Push<'_> {
    /// Sends the next page of one leaf, or of several small ones. Returns the amount sent, or
    /// `None` when all pages are done. After an error or a cancellation, the next call sends the
    /// unfinished pages again.
    pub async fn next(&mut self) -> Result<Option<Amount>, Failure> {
        if self.leaves.is_empty() {
            return Ok(None);
        }
        let (pair, count) = (self.pair, self.window.leaves().min(self.leaves.len()));
        let pages = self.leaves.range(..count).map(|(leaf, from)| async move {
            let (own, other, next) = pair.rows(*leaf, from).await?;
            let sent = pair.send((pair.first, &own), (pair.other, &other)).await?;
            Ok::<_, Failure>((own.len() + other.len(), sent, next))
        });
        let pages = join_all(pages.collect()).await;
        let (mut listed, mut total, mut failure) = (0, Amount::default(), None);
        let taken = Vec::from_iter(self.leaves.drain(..count));
        for ((leaf, from), page) in taken.into_iter().zip(pages) {
            let rest = match page {
                Ok((rows, sent, next)) => {
                    listed += rows;
                    total += sent;
                    next
                }
                Err(error) => {
                    failure = Some(error);
                    Some(from)
                }
            };
            if let Some(rest) = rest {
                self.leaves.push_front((leaf, rest));
            }
        }
        match failure {
            None => self.window.fit(count, listed, total.bytes),
            Some(failure) if count == 1 => return Err(failure),
            Some(_) => self.window.narrow(),
        }
        Ok(Some(total))
    }
}
