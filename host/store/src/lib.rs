//! Ordered, durable storage for the rows of vnodes.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! A [`Store`] holds the rows of one partition of one service and belongs to one vnode. The node's
//! [`Engine`] opens stores, and owns the journal, the tables and the sync and flush threads.
//! Objects are opaque bytes here: other crates define tombstones and merging, and callers state
//! which rows are live.
//!
//! `disk.rs` describes the `disk` backend. It never loses data that it reported as durable, and
//! never returns bytes other than those written.
#![allow(
    clippy::disallowed_methods,
    reason = "the simulator does not run these stores, so they may use real clocks and threads"
)]

mod ack;
mod batch;
mod budget;
mod bulk;
mod cache;
mod catalog;
mod checkpoint;
#[doc(hidden)]
pub mod damage;
pub mod data_dir;
mod disk;
mod engine;
mod error;
mod filter;
mod flush;
mod histogram;
mod holes;
mod journal;
mod layers;
mod manifest;
mod memory;
mod memtable;
mod misses;
mod overlay;
pub mod prefetch;
mod purge;
mod reclaim;
mod recount;
mod recovery;
mod reserve;
mod row;
mod rows;
pub mod sealed;
#[cfg(feature = "sim")]
mod simulated;
mod space;
mod sync;
mod tables;
#[cfg(test)]
mod tests;
pub mod vital;

pub use ack::{Acknowledge, Verdict};
pub use batch::{Batch, Change, Changes, Liveness, Mark};
pub use budget::MemoryBudget;
pub use budget::MemoryLimits;
#[doc(hidden)]
pub use bulk::{bulk_key, is_bulk};
pub use engine::{DiskSettings, Durability, Durable, Engine, Health};
pub use error::StoreError;
pub use histogram::Histogram;
pub use misses::{Load, Misses};
pub use prefetch::prefetch;
#[doc(hidden)]
pub use purge::Purges;
#[cfg(any(test, feature = "fuzz"))]
pub use recovery::fuzz;
#[cfg(feature = "sim")]
pub use simulated::Simulated;

use std::ops::{Bound, ControlFlow};

/// Longest key in bytes.
pub const KEY_BYTES_MAX: usize = 32 * 1024 - 1;
/// Longest encoded object in bytes.
pub const OBJECT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Largest write batch in bytes, counting keys, objects and 15 bytes per row.
pub const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Identifies a row by the first 64 bits of its ring hash and by its key. Rows sort by hash, which
/// is their ring order, and then by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey<'a> {
    /// First 64 bits of the ring hash.
    pub hash: u64,
    /// The key's bytes.
    pub key: &'a [u8],
}

/// A position in the node's journal. Later commits are larger, and a commit is durable only when
/// all earlier ones are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Commit(pub u64);

impl Commit {
    /// A placeholder that sorts before all real commits and is always durable. It means that there
    /// is no commit to wait for.
    pub const NONE: Self = Self(0);
}

/// A globally unique id for one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The writer's actor id. It is random, and belongs to one partition during one run of one
    /// node.
    pub actor: u64,
    /// The write's sequence number. It increases with each write, and skips numbers after a
    /// restart.
    pub seq: u64,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of rows that are not tombstones, according to the counts that the write batches
    /// supplied.
    pub live: u64,
    /// The total size of keys and objects in bytes, including tombstones.
    ///
    /// On disk it can be off until a scrub, if a write could not read the row that it replaced. The
    /// value is 0 only if there are no rows. An empty store may then report more than 0 until the
    /// next full scan.
    pub bytes: u64,
}

/// The range and page limits of a scan.
#[derive(Clone, Copy, Debug)]
pub struct Scan<'a> {
    /// The start of the scan. To get the next page, pass `Bound::Excluded` with the last row
    /// returned.
    pub from: Bound<RowKey<'a>>,
    /// Last hash that belongs to the range.
    pub to_hash: u64,
    /// The maximum number of rows per page.
    pub max_rows: usize,
    /// The maximum bytes of keys and objects per page. The first row is included regardless of its
    /// size.
    pub max_bytes: usize,
}

impl Scan<'_> {
    fn is_whole(&self) -> bool {
        self.from == Bound::Unbounded && self.to_hash == u64::MAX
    }

    fn limits(&self) -> Limits {
        Limits {
            rows: self.max_rows,
            bytes: self.max_bytes,
            first: true,
        }
    }
}

/// The remaining capacity of a page.
struct Limits {
    rows: usize,
    bytes: usize,
    first: bool,
}

impl Limits {
    /// Counts a row against the limits, or returns false if it does not fit into the page.
    fn take(&mut self, row: RowKey<'_>, object: &[u8]) -> bool {
        let size = row.key.len() + object.len();
        if self.rows == 0 || (size > self.bytes && !self.first) {
            return false;
        }
        self.rows -= 1;
        self.bytes = self.bytes.saturating_sub(size);
        self.first = false;
        true
    }
}

/// Whether a scan reached the end of its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// A limit was reached or the visitor stopped; there may be more rows.
    More,
    /// The range has no more rows.
    Last,
}

impl Page {
    fn after(visited: ControlFlow<()>) -> Page {
        match visited {
            ControlFlow::Break(()) => Page::More,
            ControlFlow::Continue(()) => Page::Last,
        }
    }
}

/// The stage of a two-stage CPU prefetch of a row. `Far` is issued well before the row is needed,
/// and `Near` shortly before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ahead {
    /// The first prefetch stage, which loads the row's index entry into the CPU cache.
    Far,
    /// The second prefetch stage, which loads the row itself into the CPU cache.
    Near,
}

/// Visits the rows of a scan in order. The object is encoded and may be a tombstone.
pub type Visit<'v> = dyn FnMut(RowKey<'_>, &[u8]) -> ControlFlow<()> + 'v;

/// Stores one vnode's rows. Only one thread uses a store at a time, but the store may move between
/// threads.
pub trait Store: Send {
    /// The encoded object of a row, tombstones included.
    ///
    /// Fails with [`StoreError::Corrupt`] or [`StoreError::Io`] when the row cannot be read; trying
    /// again is harmless.
    fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError>;

    /// Prefetches the row with this hash into the CPU cache. The caller makes one call for each
    /// stage of [`Ahead`], with other work in between. The only effect is a faster next
    /// [`get`](Store::get) or [`apply`](Store::apply).
    fn expect(&self, hash: u64, ahead: Ahead);

    /// Controls whether reads wait for the disk. `None` if reads never need the disk.
    fn misses(&mut self) -> Option<&mut Misses> {
        None
    }

    /// Whether [`get`](Store::get) can answer for a row without reading a file.
    fn is_cached(&self, _row: RowKey<'_>) -> bool {
        true
    }

    /// Checks that the store has room for a command to write a live object of the given size to the
    /// given row.
    ///
    /// Fails with [`StoreError::OutOfMemory`] or [`StoreError::DiskFull`] when the store is full
    /// and the row would grow.
    fn check_room(&self, _row: RowKey<'_>, _object_bytes: usize) -> Result<(), StoreError> {
        Ok(())
    }

    /// Applies a write batch atomically. Its changes are readable at once, and durable when
    /// [`Engine::durable`] has reached the commit.
    fn apply(&mut self, batch: &Batch) -> Result<Commit, StoreError>;

    /// Visits one page of a range in order. A row written between two pages appears if it sorts
    /// after the point where the scan resumes.
    fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError>;

    /// Like [`scan`](Store::scan), but may leave out [bulk rows](is_bulk), which are slow to read.
    #[doc(hidden)]
    fn skim(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        self.scan(scan, visit)
    }

    /// Whether another bulk row can be written without holding up other writes.
    #[doc(hidden)]
    fn takes_bulk(&self) -> bool {
        true
    }

    /// Visits the rows that have the same hash as `before` and a lower key, in descending order,
    /// until the visitor stops. The default implementation reads all these rows first.
    fn scan_back(&mut self, before: RowKey<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        let (hash, mut rows) = (before.hash, Vec::new());
        let scan = Scan {
            from: Bound::Included(RowKey { hash, key: b"" }),
            to_hash: hash,
            max_rows: usize::MAX,
            max_bytes: usize::MAX,
        };
        self.scan(&scan, &mut |row, object| {
            if row >= before {
                return ControlFlow::Break(());
            }
            rows.push((row.key.to_vec(), object.to_vec()));
            ControlFlow::Continue(())
        })?;
        let mut rows = rows.iter().rev();
        let visited = rows.try_for_each(|(key, object)| visit(RowKey { hash, key }, object));
        Ok(Page::after(visited))
    }

    /// Returns a new dot for a write. One call in 2^32 waits for the disk, to ensure that no dot is
    /// reused after a crash.
    fn next_dot(&mut self) -> Result<Dot, StoreError>;

    /// Switches to a new actor id and returns it. Call this before removing rows that other
    /// replicas keep: a causal context covers all of an actor's writes up to a sequence number, so
    /// a new write to a removed key under the old actor would supersede that key's earlier writes.
    fn change_actor(&mut self) -> Result<u64, StoreError>;

    /// The size of the store.
    fn stats(&self) -> Stats;

    /// Permanently removes up to `max_rows` rows of the partition. Call it until it returns
    /// [`Page::Last`].
    fn drop_rows(&mut self, max_rows: usize) -> Result<Page, StoreError>;
}

fn random() -> Result<u64, StoreError> {
    // Draw again if the number is zero or near `u64::MAX`. Those numbers are reserved as sentinels.
    loop {
        let number = getrandom::u64().map_err(StoreError::Random)?;
        if (1..u64::MAX - 1024).contains(&number) {
            return Ok(number);
        }
    }
}
