//! One partition's rows as a replica: versioned writes, merges, hash trees and change tracking.
//!
//! A [`Replica`] owns the partition's store. Changes are staged in a write batch and applied by
//! [`Replica::commit`]. Values are opaque bytes here, so nothing in this crate needs a guest.
//!
//! - `replica` has the type, the staging of local writes and the commit.
//! - `writer` gives each local write its dot and timestamp.
//! - `merge` stages the merges and conditional removals that other replicas request.
//! - `read` answers their queries: digests, pages of rows, tombstones and tree leaves.
//! - `trees` keeps the hash trees for anti-entropy, and `changes` tracks writes during a resize.
//! - `tags` has the digests by which a quorum read covers all rows of a tag.
//! - `expiry` frees the rows whose deadlines have passed.
//! - [`tasks`] stores timers and messages, and `watch` reports changes that commands wait for.
//! - `key_counts` counts keys and deadlines for `INFO`, and `range_counters` feeds the metrics.
//! - `surplus` detects rows of ranges that the partition does not replicate.
//! - `log`, `overwrite`, `memo` and `internal` serve strong services: positions, copying without
//!   merging, stored replies for safe retries, and the rows that hold those.
//! - `backup` reads rows for a backup, and stages those of a restore.
//! - `id` and `gaps` name replicas and list those that are incomplete or aliases.

mod backup;
mod changes;
pub mod cursor;
mod error;
mod expiry;
mod gaps;
mod id;
mod internal;
mod key_counts;
mod log;
mod memo;
mod merge;
mod misses;
mod overwrite;
mod range_counters;
mod read;
mod replica;
mod restore;
mod room;
mod stamps;
mod surplus;
mod tags;
pub mod tasks;
#[cfg(test)]
mod tests;
mod trees;
mod watch;
mod writer;

pub use self::backup::{Read, RowPage};
pub use self::error::ReplicaError;
pub use self::expiry::ExpirySchedule;
pub use self::gaps::{Alias, AliasState, Gaps};
pub use self::id::{ReplicaId, position};
pub use self::internal::{is_internal, is_internal_key};
pub use self::key_counts::{KeyCount, KeyCounter};
pub use self::memo::{MEMO_RETENTION, Memo};
pub use self::merge::SchemasSeen;
pub use self::range_counters::{RangeCounters, RangeOperation, RangeTotals};
pub use self::read::{Compared, Digests};
pub use self::replica::Replica;
pub use self::stamps::Stamp;
pub use self::writer::Update;
