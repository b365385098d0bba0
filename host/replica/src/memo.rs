//! The first reply to a command with an idempotency token, stored in the command's own batch.

use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use vnode_store::{Batch, RowKey, Scan, StoreError};

use crate::{Replica, cursor, internal};

/// A reply is kept for at least this long, by the clocks of its range's primaries.
pub const MEMO_RETENTION: Duration = Duration::from_secs(15 * 60);
/// Every so many memos, expired ones are removed from the next [`SWEEP_ROWS`] rows.
const SWEEP_EVERY: u32 = 8;
const SWEEP_ROWS: usize = 256;

/// Where a reply is remembered.
#[derive(Clone, Debug)]
pub struct Memo {
    hash: u64,
    key: Vec<u8>,
}

impl Memo {
    /// The memo called `name`, beside the rows with this hash.
    pub fn new(hash: u64, name: u128) -> Memo {
        // In hexadecimal, the key has no braces through which a client could give it that hash.
        let key = [internal::PREFIX, format!("{name:032x}").as_bytes()].concat();
        Memo { hash, key }
    }

    fn row(&self) -> RowKey<'_> {
        RowKey {
            hash: self.hash,
            key: &self.key,
        }
    }
}

/// How far the removal of expired memos has come.
#[derive(Default)]
pub(crate) struct Sweep {
    memos: u32,
    /// The cursor of the last row seen; empty at the start of the range.
    reached: Vec<u8>,
}

impl Replica {
    /// The reply that a memo holds.
    pub fn recall(&mut self, memo: &Memo) -> Result<Option<&[u8]>, StoreError> {
        self.get_internal(memo.row())
    }

    /// Stages a memo that does not exist yet.
    pub fn stage_memo(&mut self, memo: &Memo, reply: &[u8], now_ms: u64) -> Result<(), StoreError> {
        if self.is_dry_run() {
            return Ok(());
        }
        self.sweep.memos = (self.sweep.memos + 1) % SWEEP_EVERY;
        if self.sweep.memos == 0 {
            self.stage_expiry(now_ms)?;
        }
        let stamp = (self.next_dot()?, self.tick(None, now_ms));
        self.stage_internal(memo.row(), stamp, reply)
    }

    fn stage_expiry(&mut self, now_ms: u64) -> Result<(), StoreError> {
        let (first, to_hash) = self.ring_size.hash_range(self.partition);
        let from: Bound<RowKey<'_>> = cursor::resume(&self.sweep.reached, first);
        let scan = Scan {
            from,
            to_hash,
            max_rows: SWEEP_ROWS,
            max_bytes: SWEEP_ROWS * 1024,
        };
        let (mut expired, mut reached) = (Batch::new(), Vec::new());
        let page = self.store.scan(&scan, &mut |row, object| {
            reached = cursor::encode(row.hash, row.key);
            let written = internal::version(row.key, object).map(|version| version.hlc.millis());
            let age = written.map(|written| Duration::from_millis(now_ms.saturating_sub(written)));
            if age.is_some_and(|age| age > MEMO_RETENTION) {
                expired.pass_on(row, b"");
            }
            ControlFlow::Continue(())
        })?;
        self.sweep.reached = if page == vnode_store::Page::Last {
            Vec::new()
        } else {
            reached
        };
        expired
            .changes()
            .try_for_each(|change| self.staged.remove(change.row, false))
    }
}
