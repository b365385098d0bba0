//! The history of a strong service: for each commit, what caused it and its rows before and after.
//! See `docs/internals/history.md`.
//!
//! Records are internal rows, written in the commit that they describe. They are kept in *buckets*,
//! one for each range of the largest ring, so a bucket moves with its entities through any resize.
//!
//! - `record` defines what is stored, and `keys` where. `link` ties a transaction's records.
//! - `buckets` has the ends of a range's buckets, which its primary keeps in memory.
//! - `write` turns a commit into records.
//! - `read` pages through records, and `prune` deletes them.

mod buckets;
pub(crate) mod keys;
mod link;
pub(crate) mod prune;
mod read;
mod record;
mod write;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub(crate) use self::buckets::Buckets;
pub use self::buckets::Summary;
pub use self::keys::{BucketSpan, ChangeId};
pub use self::link::{Link, Membership};
pub(crate) use self::read::scan_without_history;
pub use self::read::{Entry, NewerPage, OlderPage, OlderQuery};
pub use self::record::{Call, Record, RowChange, Source};
pub(crate) use self::write::Calls;

/// How far record timestamps may be ahead of the node's clock. A larger lead means that a clock has
/// jumped, and resets them.
const AHEAD_MAX_MS: u64 = 60_000;

/// The era and the clock of a service's history, shared by its replicas on one node.
///
/// The time is a hybrid logical clock. It travels with messages, so a message is never received
/// before it was sent, nor removed from its outbox before it was received.
#[derive(Default)]
pub struct Timeline {
    era: AtomicU64,
    latest_ms: AtomicU64,
    has_recorded: AtomicBool,
}

impl Timeline {
    /// Identifies the period since history was last turned on; 0 while it is off.
    #[inline]
    pub fn era(&self) -> u64 {
        self.era.load(Ordering::Acquire)
    }

    /// Starts an era. Era 0 stops recording.
    pub fn set_era(&self, era: u64) {
        self.era.store(era, Ordering::Release);
    }

    /// Notes that the service has, or once had, a history.
    pub fn note_recorded(&self) {
        self.has_recorded.store(true, Ordering::Release);
    }

    /// Whether the store may have records, even of a history that has been turned off.
    pub fn may_have_records(&self) -> bool {
        self.has_recorded.load(Ordering::Acquire)
    }

    /// Makes later records no older than `time_ms`.
    pub fn observe(&self, time_ms: u64) {
        if self.latest_ms.load(Ordering::Acquire) < time_ms {
            self.latest_ms.fetch_max(time_ms, Ordering::AcqRel);
        }
    }

    /// The time of a record when the node's clock shows `now_ms`.
    pub fn time(&self, now_ms: u64) -> u64 {
        let latest_ms = self.latest_ms.load(Ordering::Acquire);
        if latest_ms > now_ms.saturating_add(AHEAD_MAX_MS) {
            self.latest_ms.store(now_ms, Ordering::Release);
            return now_ms;
        }
        self.observe(now_ms);
        latest_ms.max(now_ms)
    }
}
