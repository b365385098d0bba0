//! Reads and writes the logs of workflows. They are internal rows, so no guest sees or migrates
//! them. Their writes are buffered like a guest's, and so take part in savepoints and comparisons.

use std::ops::ControlFlow;

use vnode_replica::{Replica, cursor, is_workflow_head, workflow_key};
use vnode_ring::strong::{decode, encode};
use vnode_store::{Page, RowKey, Scan};
use vnode_workflow::{Entry, Head, Log, Snapshot};

use super::{Transaction, Write};
use crate::Refusal;

/// How many rows, and how many bytes, one page of a listing examines.
const PAGE_ROWS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 1 << 20;

impl Transaction {
    /// The head of the workflow with this id.
    pub(crate) fn workflow_head(&mut self, id: &[u8]) -> Result<Option<Head>, Refusal> {
        let head = self.workflow_row(id, None)?;
        head.map(|bytes| decode(bytes).ok_or(Refusal::BadRows))
            .transpose()
    }

    /// Reads the steps of a workflow.
    pub(crate) fn workflow_log(&mut self, head: Head) -> Result<Log, Refusal> {
        let entry = |at| {
            let entry = self.workflow_row(head.id(), Some(at))?.and_then(decode);
            entry.ok_or(Refusal::BadRows)
        };
        let entries = (0..head.steps).map(entry).collect::<Result<_, _>>()?;
        Ok(Log { head, entries })
    }

    /// Reads only the step at one position, if there is one.
    pub(crate) fn workflow_excerpt(&mut self, head: Head, at: usize) -> Result<Log, Refusal> {
        let entry = self.workflow_row(head.id(), Some(at))?.and_then(decode);
        let entries = Vec::from_iter(entry);
        Ok(Log { head, entries })
    }

    /// Whether the stored entries at these positions are those of `log`.
    pub(crate) fn has_entries(&mut self, log: &Log, positions: &[usize]) -> Result<bool, Refusal> {
        for at in positions {
            let stored = self.workflow_row(log.head.id(), Some(*at))?;
            if stored.and_then(decode::<Entry>).as_ref() != log.entries.get(*at) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes the rows in which `after` differs from `before`.
    pub(crate) fn put_workflow(&mut self, before: &Snapshot, after: &Log) -> Result<(), Refusal> {
        let id = after.head.id();
        if before.head != after.head {
            self.put_workflow_row((id, None), Some(&encode(&after.head)))?;
        }
        for (at, entry) in before.changes(after) {
            self.put_workflow_row((id, Some(at)), entry.map(encode).as_deref())?;
        }
        Ok(())
    }

    /// Deletes all rows of a workflow.
    pub(crate) fn remove_workflow(&mut self, head: &Head) -> Result<(), Refusal> {
        let mut rows = (0..head.steps).map(Some).chain([None]);
        rows.try_for_each(|step| self.put_workflow_row((head.id(), step), None))
    }

    /// Visits the heads in one page of the command's range, until `visit` returns false. Returns
    /// the cursor of the next page.
    pub(crate) fn scan_workflows(
        &mut self,
        after: &[u8],
        mut visit: impl FnMut(&mut Transaction, Head) -> Result<bool, Refusal>,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (first, to_hash) = self.replica.ring_size().hash_range(self.scope.range);
        let start = cursor::encode(first, b"");
        let scan = Scan {
            from: std::ops::Bound::Excluded(cursor::row(after.max(&start))),
            to_hash,
            max_rows: PAGE_ROWS_MAX,
            max_bytes: PAGE_BYTES_MAX,
        };
        let (mut heads, mut reached) = (Vec::new(), Vec::new());
        let page = self.replica.scan(&scan, &mut |row, object| {
            cursor::set(&mut reached, row);
            if is_workflow_head(row.key) {
                let head = Replica::internal_value(row.key, object).and_then(decode::<Head>);
                heads.extend(head.map(|head| (reached.clone(), head)));
            }
            ControlFlow::Continue(())
        })?;
        for (place, head) in heads {
            if !visit(self, head)? {
                return Ok(Some(place));
            }
        }
        Ok((page == Page::More).then_some(reached))
    }

    fn workflow_row(&mut self, id: &[u8], step: Option<usize>) -> Result<Option<&[u8]>, Refusal> {
        let (hash, key) = (self.row(id)?.hash, &workflow_key(id, step));
        let object = self
            .writes
            .get_or_stored(RowKey { hash, key }, &mut self.replica)?;
        Ok(object.and_then(|object| Replica::internal_value(key, object)))
    }

    pub(super) fn put_workflow_row(
        &mut self,
        (id, step): (&[u8], Option<usize>),
        value: Option<&[u8]>,
    ) -> Result<(), Refusal> {
        let (hash, key) = (self.row(id)?.hash, &workflow_key(id, step));
        self.put_internal(RowKey { hash, key }, value)
    }

    /// Buffers the write or the deletion of an internal row.
    pub(super) fn put_internal(
        &mut self,
        row: RowKey<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), Refusal> {
        let (pending, now_ms) = (self.writes.get(row), self.scope.now_ms);
        match self
            .replica
            .internal_successor((row, pending), value, now_ms)?
        {
            Some((object, live)) => self.buffer(row, Write { object, live }),
            None => Ok(()),
        }
    }
}
