//! Finds and removes the *records* that messages leave behind: a receiver's receipts, and the last
//! sequence number of a sender. The node decides which of them are no longer needed.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bincode::{Decode, Encode};
use vnode_ring::PartitionId;
use vnode_store::{Page, RowKey, Scan};

use super::{LAST_SEQ_KEY, TaskId, inbox, lowest_seq, values};
use crate::rows::RowStore;
use crate::{ReplicaError, cursor, internal};

/// The row and byte limits for one step of the scan.
const STEP_ROWS: usize = 1024;
const STEP_BYTES: usize = 1024 * 1024;

/// One step of a cleanup. The order of the variants is part of the wire format.
#[doc(hidden)]
#[derive(Debug, Encode, Decode)]
pub enum CleanupStep {
    /// Lists the queues that have messages, from this task on. The answer is an
    /// `Option<`[`Outboxes`]`>`, which is `None` while the range's tasks are being indexed.
    Outboxes(Option<TaskId>),
    /// Scans the rows after a cursor. The answer is [`Records`].
    Find {
        /// The cursor; empty for the first step.
        after: Vec<u8>,
        /// Only records that were written before this time are listed.
        before_ms: u64,
    },
    /// Removes records. The answer is `()`.
    Remove {
        /// The records, without duplicates.
        records: Vec<Record>,
        /// A record stays if it has been written at this time or later.
        before_ms: u64,
    },
}

/// A page of the queues of a range that have pending messages or dead letters.
#[doc(hidden)]
#[derive(Debug, Encode, Decode)]
pub struct Outboxes {
    /// The hash of each queue's tag, and the queue's id.
    pub queues: BTreeSet<(u64, u64)>,
    /// Where the next page starts.
    pub next: Option<TaskId>,
}

/// The result of one step of the scan for records.
#[doc(hidden)]
#[derive(Debug, Default, Encode, Decode)]
pub struct Records {
    /// The records that are old enough.
    pub old: Vec<Record>,
    /// Whether the step has also seen newer records.
    pub has_newer: bool,
    /// The cursor for the next step; `None` at the end of the range.
    pub next: Option<Vec<u8>>,
}

/// The row of a record, as a cursor.
#[doc(hidden)]
#[derive(Debug, Encode, Decode)]
pub struct Record(Vec<u8>);

impl Record {
    /// The [stream](super::Ticket::stream) of a receipt; `None` for a sequence number.
    pub fn stream(&self) -> Option<u64> {
        inbox::stream_of(cursor::row(&self.0).key)
    }
}

/// Whether a row holds a record.
#[inline]
pub(crate) fn is_record(key: &[u8], object: &[u8]) -> bool {
    (key == LAST_SEQ_KEY || inbox::is_receipt(key)) && internal::is_internal(key, object)
}

/// Whether a record was last written before `before_ms`. A sequence number must also be lower than
/// any number with which its tag could start again.
fn is_old(key: &[u8], object: &[u8], before_ms: u64) -> bool {
    internal::versions(key, object).all(|version| version.hlc.millis() < before_ms)
        && (key != LAST_SEQ_KEY || values(key, object).all(|seq: u64| seq < lowest_seq(before_ms)))
}

pub(crate) fn find_records(
    store: &mut RowStore,
    (range, after): (PartitionId, &[u8]),
    before_ms: u64,
) -> Result<Records, ReplicaError> {
    let (first, to_hash) = store.ring_size().hash_range(range);
    let scan = Scan {
        from: cursor::resume(after, first),
        to_hash,
        max_rows: STEP_ROWS,
        max_bytes: STEP_BYTES,
    };
    let (mut found, mut reached) = (Records::default(), Vec::new());
    let page = store.scan_current(&scan, &mut |row, object| {
        cursor::set(&mut reached, row);
        if is_record(row.key, object) {
            match is_old(row.key, object, before_ms) {
                true => found.old.push(Record(reached.clone())),
                false => found.has_newer = true,
            }
        }
        ControlFlow::Continue(())
    })?;
    found.next = (page == Page::More).then_some(reached);
    Ok(found)
}

pub(crate) fn stage_record_removals(
    store: &mut RowStore,
    records: &[Record],
    (before_ms, now_ms): (u64, u64),
) -> Result<(), ReplicaError> {
    for Record(at) in records {
        let row @ RowKey { key, .. } = cursor::row(at);
        let object = store.get(row)?;
        if object.is_some_and(|object| is_record(key, object) && is_old(key, object, before_ms)) {
            store.update_internal(row, None, now_ms)?;
        }
    }
    Ok(())
}
