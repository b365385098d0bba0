//! Active anti-entropy: replicas that differ are brought together even if nobody reads what differs.
//!
//! The owner of a range's first partition compares its own replica with each other one, all ranges in turn: the roots of two
//! hash trees, then their leaves, then the rows of the leaves that differ, as in Dynamo (§4.7) and riak_kv (`riak_kv_index_hashtree`,
//! `riak_kv_exchange_fsm`). Writes that are under way make trees differ for a moment, so leaves are asked for a second time and
//! only those that differ both times are looked into. Differing objects are merged in both directions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, Summed, fetched, leaves, listed};
use vnode::request::{Held, Work};
use vnode::service::Service;
use vnode_replica::Digests;
use vnode_ring::{Holder, Leaves, PartitionId};
use vnode_store::{Batch, RowKey};

use crate::replication::activity::Activity;
use crate::replication::replicas::{self, To, page_words};
use crate::replication::throttle::Turns;
use crate::replication::transfer::Amount;
use crate::{Runtime, join_all};

/// How long it takes to compare all ranges, if there is nothing to mend.
const ROUND: Duration = Duration::from_secs(15);
/// Between two looks at leaves that differ: writes that were under way have arrived by then.
const SETTLE: Duration = Duration::from_secs(2);
/// A comparison that failed is tried once more after so long. That a link is dead may show only when it is used, and it takes
/// a moment until there is another one.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Ranges that are compared at the same time.
const AT_ONCE: usize = 8;
/// Looks at a tree that is being built before an exchange gives up until the next round.
const LOOKS_MAX: usize = 16_000;
/// Consecutive failures after which a leaf of several pages is left to the next round.
const PAGE_FAILURES_MAX: u32 = 3;
/// After so many pages of a leaf, the trees are asked whether it still differs.
const RECHECK_PAGES: u32 = 8;

/// Compares the ranges of this node with their other replicas, some at a time, for as long as the node runs.
pub async fn exchange(runtime: Arc<Runtime>) {
    // The range that was compared last: whose they are may change between two turns.
    let mut last = None;
    let mut due = Instant::now();
    let mut activity = Activity::new(Instant::now());
    loop {
        let turns = led(&runtime, &mut activity).len().div_ceil(AT_ONCE).max(1);
        // A turn that took long, because somebody did not answer, is made up for.
        due = (due + ROUND / u32::try_from(turns).unwrap_or(u32::MAX)).max(Instant::now());
        tokio::time::sleep_until(due).await;
        // What came to this node since the last turn is not left to the next one.
        let mine = led(&runtime, &mut activity);
        let place = |(service, range): &(Arc<Service>, PartitionId)| Some((service.index, *range));
        let first = mine.partition_point(|one| place(one) <= last);
        let turn = mine
            .iter()
            .cycle()
            .skip(first)
            .take(AT_ONCE.min(mine.len()));
        let turn: Vec<_> = turn.collect();
        last = turn.last().and_then(|one| place(one));
        let compared = turn
            .into_iter()
            .map(|(service, range)| compare(&runtime, service, *range, SETTLE));
        join_all(compared.collect()).await;
    }
}

/// The ranges that this node compares: those whose first replica it owns, of services with several
/// that are due.
fn led(runtime: &Runtime, activity: &mut Activity) -> Vec<(Arc<Service>, PartitionId)> {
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

/// Brings the replica that runs the commands of a range together with all others that are up. What cannot be compared now is
/// compared another time.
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
            tokio::time::sleep(AGAIN_AFTER).await;
            exchanged = pair.exchange(settle).await;
        }
        exchanged.unwrap_or_else(|error| {
            let service = service.name();
            tracing::debug!(service, %range, %error, "replicas were not compared");
            0
        })
    };
    let learned = join_all(pairs.iter().map(exchange).collect()).await;
    if learned.into_iter().any(|rows| rows > 0) {
        // What one of them knew alone the others lack as well, though they did not differ from the first.
        join_all(pairs.iter().map(exchange).collect()).await;
    }
}

/// Two replicas of a range.
pub struct Pair<'a> {
    /// The node that compares.
    pub runtime: &'a Runtime,
    /// The service whose rows are compared.
    pub service: &'a Arc<Service>,
    /// The range that both replicas hold.
    pub range: PartitionId,
    /// One replica.
    pub first: To<'a>,
    /// The other replica.
    pub other: To<'a>,
}

impl Pair<'_> {
    async fn ask(&self, of: To<'_>, work: Work, words: CommandArgs) -> Result<Vec<u8>, Failure> {
        replicas::request(self.runtime, self.service, self.range, of, work, words).await
    }

    /// Has both begin their trees. They are kept up to date with what is read and merged from then on, so that not all rows have to
    /// be read again when they are asked for.
    pub async fn begin(&self) -> Result<(), Failure> {
        for of in [self.first, self.other] {
            let no_root = CommandArgs::one(Bytes::new());
            self.ask(of, Work::Leaves, no_root).await?;
        }
        Ok(())
    }

    /// Finds what the first one holds and the other one does not, to send it there.
    pub async fn push(&self) -> Result<Push<'_>, Failure> {
        Ok(Push {
            pair: self,
            leaves: self.differing().await?.into_iter(),
            place: None,
        })
    }

    /// Mends the leaves that differ now and still do when writes have had that time to settle. Returns how many rows the first one
    /// got.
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
        let mut learned = 0;
        for leaf in differing {
            learned += self.repair_leaf(leaf).await?;
        }
        Ok(learned)
    }

    /// The leaves in which the two differ.
    async fn differing(&self) -> Result<Vec<u16>, Failure> {
        let Some(own) = self.summed(self.first, b"").await? else {
            return Ok(Vec::new());
        };
        let root = own.root().to_le_bytes();
        let other = self.summed(self.other, &root).await?;
        Ok(other.map_or(Vec::new(), |other| own.differing(&other)))
    }

    /// The leaves of one of the two, unless its root is that one.
    async fn summed(&self, of: To<'_>, root: &[u8]) -> Result<Option<Leaves>, Failure> {
        let mut turns = Turns::default();
        for _ in 0..LOOKS_MAX {
            let begun = Instant::now();
            let answer = self
                .ask(of, Work::Leaves, CommandArgs::copy([root]))
                .await?;
            match leaves(&answer) {
                Some(Summed::Leaves(leaves)) => return Ok(Some(leaves)),
                Some(Summed::Same) => return Ok(None),
                // Each look takes its tree further.
                Some(Summed::NotYet) => turns.after(begun.elapsed()).await,
                None => return Err(Failure::of_answer(&answer)),
            }
        }
        Err(Failure::Unanswered(
            "a hash tree is still being built".into(),
        ))
    }

    /// Merges what differs in one leaf, in both directions. Returns how many rows the first one got.
    ///
    /// A leaf has all rows of a tag, and so any number of pages.
    async fn repair_leaf(&self, leaf: u16) -> Result<u64, Failure> {
        let (mut learned, mut pages, mut failures) = (0, 0, 0);
        let (mut from, mut turns) = (Vec::new(), Turns::default());
        loop {
            let begun = Instant::now();
            match self.repair_page(leaf, &from).await {
                Ok((rows, None)) => return Ok(learned + rows),
                Ok((rows, Some(next))) => (learned, from, failures) = (learned + rows, next, 0),
                // Starting over after each timeout might never reach the end of a large leaf.
                Err(_) if pages > 0 && failures < PAGE_FAILURES_MAX => {
                    failures += 1;
                    tokio::time::sleep(AGAIN_AFTER).await;
                    continue;
                }
                Err(failure) => return Err(failure),
            }
            pages += 1;
            // The difference may be repaired already, or have been a write on its way.
            let is_equal = |differing: Vec<u16>| !differing.contains(&leaf);
            if pages % RECHECK_PAGES == 0 && self.differing().await.is_ok_and(is_equal) {
                return Ok(learned);
            }
            turns.after(begun.elapsed()).await;
        }
    }

    /// The same for one page. Also returns where the next one begins.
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
                "replicas differed and were brought together"
            );
            self.runtime.repairs.exchanged(rows);
        }
        Ok((learned, next))
    }

    /// The next rows of one leaf as the two have them, and where to go on; none after the last.
    async fn rows(
        &self,
        number: u16,
        from: &[u8],
    ) -> Result<(Digests, Digests, Option<Vec<u8>>), Failure> {
        let words = CommandArgs::copy([from, &number.to_le_bytes()]);
        let (own, other) = tokio::try_join!(
            self.ask(self.first, Work::Leaf, words.clone()),
            self.ask(self.other, Work::Leaf, words),
        )?;
        let read = |answer| listed(answer).ok_or_else(|| Failure::of_answer(answer));
        let ((mut own, own_next), (mut other, other_next)) = (read(&own)?, read(&other)?);
        // One may have come further than the other, and says nothing yet of what is there.
        let next = [own_next, other_next].into_iter();
        let next = next.filter(|next| !next.is_empty()).min();
        if let Some(next) = next {
            own.retain(|place, _| place.as_slice() <= next);
            other.retain(|place, _| place.as_slice() <= next);
        }
        Ok((own, other, next.map(<[u8]>::to_vec)))
    }

    /// Sends what `from` holds in these rows to `to` where that `has` something else. Returns how much.
    async fn send(
        &self,
        (from, held): (To<'_>, &Digests),
        (to, has): (To<'_>, &Digests),
    ) -> Result<Amount, Failure> {
        let mut words: Vec<Vec<u8>> = Vec::new();
        let mut keys = Vec::new();
        for (place, own) in held {
            let digest = has.get(place).copied().unwrap_or(0);
            if let Some((hash, key)) = place.split_first_chunk::<8>()
                && *own != digest
            {
                let hash = u64::from_be_bytes(*hash);
                words.push(key.to_vec());
                words.push(Held { hash, digest }.to_bytes().to_vec());
                keys.push((hash, key));
            }
        }
        if keys.is_empty() {
            return Ok(Amount::default());
        }
        let words = CommandArgs::copy(words.iter().map(Vec::as_slice));
        let answer = self.ask(from, Work::Fetch, words).await?;
        let said = fetched(&answer, keys.len()).ok_or_else(|| Failure::of_answer(&answer))?;
        let mut rows = Batch::new();
        for ((hash, key), said) in keys.into_iter().zip(said) {
            if let Fetched::Object(object) = said {
                rows.pass_on(RowKey { hash, key }, object);
            }
        }
        if !rows.is_empty() {
            self.ask(to, Work::Merge, page_words(rows.as_bytes()))
                .await?;
        }
        Ok(Amount {
            objects: rows.len() as u64,
            bytes: rows.as_bytes().len() as u64,
        })
    }
}

/// What one of two replicas sends the other, page by page; nothing comes back.
pub struct Push<'a> {
    pair: &'a Pair<'a>,
    leaves: std::vec::IntoIter<u16>,
    /// Where a leaf goes on of which a page has gone.
    place: Option<(u16, Vec<u8>)>,
}

impl Push<'_> {
    /// Sends the next page. Returns how much arrived; none when there are no more.
    pub async fn next(&mut self) -> Result<Option<Amount>, Failure> {
        let begin = |leaf| (leaf, Vec::new());
        let Some((leaf, from)) = self.place.take().or_else(|| self.leaves.next().map(begin)) else {
            return Ok(None);
        };
        let pair = self.pair;
        let (own, other, next) = pair.rows(leaf, &from).await?;
        let sent = pair.send((pair.first, &own), (pair.other, &other)).await?;
        self.place = next.map(|next| (leaf, next));
        Ok(Some(sent))
    }
}
