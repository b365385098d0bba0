//! Ties together the records of a transaction across entities. The order of fields is part of the
//! stored format.
//!
//! Each entity gets its record when its writes are applied, so the records are in different ranges
//! and have different times. The first one, the *lead*, is committed with the decision.

use bincode::{Decode, Encode};

/// What all records of one transaction have in common. The default stands for a transaction that
/// was decided before the history began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Link {
    /// Identifies the transaction.
    pub id: u128,
    /// When it was decided. No earlier change of its entities has a later time.
    pub time_ms: u64,
    /// The hash of the lead's entity.
    pub lead: u64,
    /// The term and the number of the deciding range's next log entry at that time.
    pub position: (u64, u64),
    /// The number of entities that have a record.
    pub entities: usize,
}

/// A record's place in its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Membership {
    /// The transaction.
    pub link: Link,
    /// In the lead, the hashes of the other entities. Empty in their own records.
    pub others: Vec<u64>,
}
