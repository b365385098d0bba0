//! One partition's rows as a replica: versioned writes, merges, hash trees and change tracking.
//!
//! A [`Replica`] owns the partition's store. Changes are staged in a write batch and applied by
//! [`Replica::commit`]. Values are opaque bytes here, so nothing in this crate needs a guest.
//!
//! - `replica` defines [`Replica`], and stages and commits local writes.
//! - `writer` gives each local write its dot and timestamp.
//! - `merge` stages the merges and conditional removals that other replicas request.
//! - `read` answers other replicas' queries: digests, pages of rows, tombstones and tree leaves.
//! - `trees` keeps the hash trees for anti-entropy, and `changes` tracks writes during a resize.
//! - `tags` computes digests over all rows of a tag, which quorum reads compare.
//! - `expiry` frees the rows whose deadlines have passed.
//! - [`tasks`] stores timers and messages, and `watch` reports changes that commands wait for.
//! - `key_counts` counts keys and deadlines for `INFO`, and `range_counters` feeds the metrics.
//! - `surplus` detects rows of ranges that the partition does not replicate.
//! - `log` tracks a strong service's log position, and `overwrite` copies its rows without merging.
//! - `memo` stores replies, so that retries in a strong service are safe.
//! - `internal` implements the hidden rows that hold log positions and stored replies.
//! - `backup` reads rows for a backup, and stages the rows of a restore.
//! - `id` identifies replicas, and `gaps` lists those that are incomplete or are aliases.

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
