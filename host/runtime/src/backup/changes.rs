//! Reads the rows of a service that have changed since a backup began to read it.
//!
//! With these, a backup can copy a service while its messages keep flowing, and needs to pause them
//! only for the last changes. Every range is watched at the vnodes that its rows are read from.

use bincode::{Decode, Encode};
use vnode_replica::Read;
use vnode_ring::strong::encode;
use vnode_ring::{PartitionId, View};
use vnode_store::Batch;

use super::merge::{append, merge};
use super::read::{ReadError, Source, Walk};
use crate::join_all;

/// How many ranges are read at once.
const RANGES_AT_ONCE: usize = 8;
/// Maximum bytes that decoding a [`Tracking`] may allocate.
const DECODED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The watches of a service's ranges, in the order of the ring's partitions. The client keeps this
/// between its requests.
#[derive(Encode, Decode)]
pub struct Tracking(Vec<RangeWatch>);

#[derive(Encode, Decode)]
struct RangeWatch {
    next_page: u64,
    sources: Vec<Source>,
    /// Whether the current pass has read all changes of the range.
    is_read: bool,
}

/// The id under which a range is watched. A causal vnode stores several ranges.
fn reader_of(walk: &Walk<'_>, range: PartitionId) -> u64 {
    walk.reader.unwrap_or(0).wrapping_add(range.id().into())
}

impl Tracking {
    /// Encodes the state for the client.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes the result of [`Tracking::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Tracking> {
        let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
        let (tracking, read) = bincode::decode_from_slice(bytes, config).ok()?;
        (read == bytes.len()).then_some(tracking)
    }

    /// Starts to watch every range.
    pub async fn begin(walk: &Walk<'_>) -> Result<Tracking, ReadError> {
        let view = walk.runtime.view();
        let watches = view.ring().size().partitions().map(|range| {
            Ok(RangeWatch {
                next_page: 0,
                sources: walk.sources(&view, range)?,
                is_read: false,
            })
        });
        let mut tracking = Tracking(watches.collect::<Result<_, ReadError>>()?);
        tracking.next(walk).await?;
        Ok(tracking)
    }

    /// Reads the next changed rows. An empty result ends a *pass*, in which each range has had no
    /// unread changes at some moment. The next call begins another pass.
    pub async fn next(&mut self, walk: &Walk<'_>) -> Result<Batch, ReadError> {
        let (view, mut rows) = (walk.runtime.view(), Batch::new());
        if self.0.len() != usize::from(view.ring().size().get()) {
            return Err(ReadError::Interrupted);
        }
        while rows.is_empty() {
            let ranges = view.ring().size().partitions().zip(&mut self.0);
            let unread = ranges.filter(|(_, watch)| !watch.is_read);
            let reads = unread.map(|(range, watch)| watch.read(walk, &view, range));
            let pages = join_all(reads.take(RANGES_AT_ONCE).collect()).await;
            if pages.is_empty() {
                self.0.iter_mut().for_each(|watch| watch.is_read = false);
                break;
            }
            for page in pages {
                (page?.changes()).for_each(|one| append(&mut rows, one.row, one.object));
            }
        }
        Ok(rows)
    }

    /// Stops watching.
    pub async fn end(&self, walk: &Walk<'_>) {
        let ranges = walk.runtime.ring_size().partitions().zip(&self.0);
        let requests = Vec::from_iter(
            ranges
                .map(|(range, watch)| walk.unwatch(range, &watch.sources, reader_of(walk, range))),
        );
        join_all(requests).await;
    }
}

impl RangeWatch {
    async fn read(
        &mut self,
        walk: &Walk<'_>,
        view: &View,
        range: PartitionId,
    ) -> Result<Batch, ReadError> {
        // A fallback that has got hints since the watch began has rows that no source has seen.
        let mut current = walk.sources(view, range)?.into_iter();
        if !self.sources.iter().all(|source| source.is_valid_in(view))
            || !current.all(|source| self.sources.contains(&source))
        {
            return Err(ReadError::Interrupted);
        }
        let read = Read {
            from: Vec::new(),
            to_hash: view.ring().size().hash_range(range).1,
            watch: Some((reader_of(walk, range), self.next_page)),
        };
        let pages = walk.read(view, range, &mut self.sources, &read).await?;
        self.next_page = self.next_page.saturating_add(1);
        self.is_read = pages.iter().all(|page| page.next.is_none());
        let mut rows = Batch::new();
        for (row, object) in &merge(pages.iter().map(|page| page.changed.as_slice()))? {
            append(&mut rows, *row, object.as_deref());
        }
        Ok(rows)
    }
}
