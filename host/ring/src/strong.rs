//! The replication protocol of strong services: a primary and its followers, configured by the
//! cluster map.
//!
//! This is PacificA (Lin et al., 2008) without leases, with a minimum in-sync set size as in Kafka.
//! Comments cite the numbered rules in `host/docs/internals/strong.md`.
//!
//! - [`Group`] is the configuration of one range in the cluster map. [`Groups`] holds those of all
//!   ranges of a service.
//! - [`Machine`] is the state machine for one node's copy of one range. It performs no I/O: it
//!   accesses rows through [`Rows`], and returns messages and proposals to its caller.
//! - `model` model-checks these same types with stateright.

mod follower;
mod group;
mod groups;
mod machine;
mod message;
#[cfg(test)]
mod model;
mod primary;
mod proposal;
mod window;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::group::{Group, MemberId, Reconfiguration};
pub use self::groups::{Groups, Proposal};
pub use self::machine::{Admission, Context, Effect, Machine};
pub use self::message::{Answer, Batch, Body, Page, Report, Request, Span, decode, encode};

/// A position in a range's replication log. Copies at equal positions have equal rows.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
pub struct Position {
    /// The term in which the last log entry was written.
    pub term: u64,
    /// The number of the last log entry.
    pub number: u64,
}

impl Position {
    /// The position of the next log entry, written in `term`.
    #[must_use]
    pub fn next(self, term: u64) -> Position {
        let number = self.number + 1;
        Position { term, number }
    }
}

/// The stored rows of one replica of a strong range.
pub trait Rows {
    /// Applies the log entries in `batches`, then the rows in `page`, and stores `position` in the
    /// same atomic write. If `position` is `None`, the copy's rows must not be relied on.
    fn install(&mut self, batches: &[Batch], page: &Page, position: Option<Position>) -> Installed;

    /// The encoded hash tree of the rows, or `None` while the tree is incomplete. Each call builds
    /// more of the tree.
    fn summarize(&mut self) -> Option<Vec<u8>>;

    /// Compares the local hash tree with another copy's encoded tree, and returns the key spans
    /// that may differ. Returns `None` while the local tree is incomplete.
    fn compare(&mut self, summary: &[u8]) -> Option<Vec<Span>>;

    /// Reads one page of rows from `spans`, and shrinks `spans` to the part that is still unread.
    /// Returns `None` on a read error.
    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page>;
}

/// The outcome of [`Rows::install`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installed {
    /// All the log entries and the whole page were applied.
    Done,
    /// Only some of the old rows were deleted, because the page replaces more rows than fit in one
    /// write batch. The stored log position was cleared.
    Partly,
    /// None of the log entries or rows were applied.
    Failed,
}

/// A protocol rule that the model checker can disable, to show that the protocol is unsafe without
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Rule 1: the cluster map is changed only by compare-and-set.
    CompareAndSet,
    /// Rules 1 and 6: a restarted node takes part only in terms that began after its restart.
    NewTermAfterRestart,
    /// Rule 2: a range serves only with enough members in sync.
    MinimumSet,
    /// Rule 3: a follower applies requests in order.
    InOrder,
    /// Rule 4: the primary replies to a client only after every in-sync member has the write.
    WaitForAll,
    /// Rule 5: a read also waits until the members confirm the term.
    ConfirmReads,
    /// Rule 5: a node confirms a primary's term only if its own cluster map has the same term.
    ConfirmOwnTerm,
    /// Rule 6: the copy with the highest log position becomes primary.
    Furthest,
    /// Rule 6: if some members do not respond, a new primary does not rely on a single replica that
    /// has restarted to have every acknowledged write.
    Evidence,
    /// Rule 6: a primary that knows that its disk was restored from an old image does not trust
    /// restarted copies to have every acknowledged write, even if there are two of them.
    KnownRestore,
    /// Rule 7: client replies also wait for a replica that is about to be added to the in-sync set.
    AwaitNewcomer,
    /// Rule 8: if a copy cannot catch up from the log, its differing rows are overwritten.
    Overwrite,
}

#[cfg(test)]
use self::model::applies;

#[cfg(not(test))]
const fn applies(_: Rule) -> bool {
    true
}
