//! The replication protocol of strong services: a primary and its followers, configured by the
//! cluster map.
//!
//! This is PacificA (Lin et al., 2008) without leases, with Kafka's lower bound on the in-sync set.
//! `host/docs/internals/strong.md` states its rules, which comments here cite by number.
//!
//! - [`Group`] is the configuration of one range in the map, and [`Groups`] that of a service.
//! - [`Machine`] is one node's copy of one range. It performs no I/O: rows are behind [`Rows`], and
//!   messages and proposals are values.
//! - `model` checks these same types with stateright.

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

/// Identifies a state of a range: copies at equal positions have equal rows.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
pub struct Position {
    /// The term in which the last log entry was written.
    pub term: u64,
    /// The number of that log entry.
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

/// The stored rows of one copy.
pub trait Rows {
    /// Applies the log entries and then the page, and stores `position` atomically with them. The
    /// rows of a copy without a position must not be relied on.
    fn install(&mut self, batches: &[Batch], page: &Page, position: Option<Position>) -> Installed;

    /// A hash tree of the rows, or `None` while it is being built. Each call builds more.
    fn summarize(&mut self) -> Option<Vec<u8>>;

    /// The spans that may differ from the copy with this summary, or `None` while the local tree is
    /// being built.
    fn compare(&mut self, summary: &[u8]) -> Option<Vec<Span>>;

    /// Reads a page of `spans` and removes from them what it covers. `None` on a read error.
    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page>;
}

/// The outcome of [`Rows::install`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installed {
    /// Everything was applied.
    Done,
    /// The page replaces too many rows for one write batch. Some were deleted, and the position was
    /// cleared.
    Partly,
    /// Nothing was applied.
    Failed,
}

/// A rule that the model can switch off, to show that a test fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Rule 1: the map changes by compare-and-set.
    CompareAndSet,
    /// Rules 1 and 6: a restarted node takes part only in new terms.
    NewTermAfterRestart,
    /// Rule 2: a range serves only with enough members in sync.
    MinimumSet,
    /// Rule 3: a follower applies requests in order.
    InOrder,
    /// Rule 4: a reply waits for every member.
    WaitForAll,
    /// Rule 5: a read also waits until the members confirm the term.
    ConfirmReads,
    /// Rule 6: the copy with the furthest position becomes primary.
    Furthest,
    /// Rule 6: one restarted copy cannot vouch for members that do not respond.
    Evidence,
    /// Rule 6: two restarted copies do not suffice if the primary's is known to be restored.
    KnownRestore,
    /// Rule 7: replies wait for a copy that may be added to the set.
    AwaitNewcomer,
    /// Rule 8: a copy that cannot follow the log has its differing rows overwritten.
    Overwrite,
}

#[cfg(test)]
use self::model::applies;

#[cfg(not(test))]
const fn applies(_: Rule) -> bool {
    true
}
