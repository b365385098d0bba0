//! Makes a strong replica's rows equal to the primary's. Received log entries and pages overwrite
//! the local rows; nothing is merged.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use vnode_ring::strong::{self, Installed, Page, Position, Rows, Span};
use vnode_ring::{Leaves, ObjectRef, Tree};
use vnode_store::{Batch, Changes, Liveness, RowKey, Scan, StoreError};

use crate::{Replica, ReplicaError, cursor, internal};

/// The size of one page of rows, in bytes.
const PAGE_BYTES: usize = 512 * 1024;
/// The maximum number of rows that one commit removes.
const REMOVALS_MAX: usize = 4096;
/// The number of scan steps by which one request advances an incomplete hash tree.
const TREE_STEPS: usize = 16;

fn hash_span(first: u64, last: u64) -> Span {
    let until = last.checked_add(1).map(|next| cursor::encode(next, b""));
    Span {
        from: cursor::encode(first, b""),
        until,
    }
}

impl Rows for Replica {
    fn install(
        &mut self,
        batches: &[strong::Batch],
        page: &Page,
        position: Option<Position>,
    ) -> Installed {
        let installed = self.stage_overwrite(batches, page).and_then(|is_whole| {
            self.commit_at(position.filter(|_| is_whole))?;
            Ok(if is_whole {
                Installed::Done
            } else {
                Installed::Partly
            })
        });
        installed.unwrap_or_else(|error| {
            tracing::debug!(partition = %self.partition, %error, "cannot install replicated rows");
            Installed::Failed
        })
    }

    /// Encodes the range's hash tree. A range without rows needs no tree and returns no bytes.
    fn summarize(&mut self) -> Option<Vec<u8>> {
        let mut summary = Vec::new();
        if self.has_rows_in_range()? {
            self.own_leaves()?.encode(&mut summary);
        }
        Some(summary)
    }

    fn compare(&mut self, summary: &[u8]) -> Option<Vec<Span>> {
        let Ok(theirs) = Leaves::decode(summary) else {
            return Some(vec![self.whole_range()]);
        };
        let tree = Tree::new(self.ring_size, self.partition);
        let differing = self.own_leaves()?.differing(&theirs);
        let runs = differing.chunk_by(|leaf, next| leaf + 1 == *next);
        let span = |run: &[u16]| {
            Some(hash_span(
                tree.leaf_range(*run.first()?)?.0,
                tree.leaf_range(*run.last()?)?.1,
            ))
        };
        runs.map(span).collect()
    }

    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page> {
        let (mut rows, mut covered) = (Batch::new(), Vec::new());
        while let Some(span) = spans.pop() {
            let mut next = None;
            let read = self.scan_span(&span, |row, object| {
                if rows.as_bytes().len() >= PAGE_BYTES {
                    next = Some(cursor::encode(row.hash, row.key));
                    return ControlFlow::Break(());
                }
                rows.pass_on(row, object);
                ControlFlow::Continue(())
            });
            read.ok()?;
            let Some(next) = next else {
                covered.push(span);
                continue;
            };
            covered.push(Span {
                from: span.from,
                until: Some(next.clone()),
            });
            spans.push(Span {
                from: next,
                until: span.until,
            });
            break;
        }
        Some(Page {
            spans: covered,
            rows: rows.as_bytes().to_vec(),
        })
    }
}

impl Replica {
    /// A span that covers this strong replica's entire hash range.
    pub fn whole_range(&self) -> Span {
        let (first, last) = self.ring_size.hash_range(self.partition);
        hash_span(first, last)
    }

    /// Stages the rows of `batches` and `page` that belong to this replica's range. If the page
    /// would remove too many rows for one commit, stages only some of the removals and returns
    /// false.
    pub fn stage_overwrite(
        &mut self,
        batches: &[strong::Batch],
        page: &Page,
    ) -> Result<bool, ReplicaError> {
        self.roll_back();
        // A commit may change each row only once, so keep only the last change of each row.
        let mut changed = BTreeMap::new();
        for rows in batches
            .iter()
            .map(|batch| &*batch.rows)
            .chain([page.rows.as_slice()])
        {
            let mut changes = Changes::new(rows);
            changed.extend(changes.by_ref().map(|change| (change.row, change.object)));
            if !changes.is_whole() {
                return Err(StoreError::Closed.into());
            }
        }

        let mut extra = Batch::new();
        for span in &page.spans {
            self.scan_span(span, |row, object| {
                if !changed.contains_key(&row) {
                    drop(extra.remove(row, internal::is_live(row.key, object)));
                }
                match extra.len() < REMOVALS_MAX {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })?;
        }
        if !extra.is_empty() {
            self.staged = extra;
        }
        if self.staged.len() >= REMOVALS_MAX {
            return Ok(false);
        }

        for (row, object) in changed {
            if self.ring_size.range_of(row.hash) == self.partition {
                self.stage_replacement(row, object)?;
            }
        }
        Ok(true)
    }

    fn stage_replacement(
        &mut self,
        row: RowKey<'_>,
        object: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let old = self.store.get(row)?;
        if old == object {
            return Ok(());
        }
        let before = old.is_some_and(|old| internal::is_live(row.key, old));
        match object {
            Some(object) => {
                let after = internal::is_live(row.key, object);
                self.staged.put(row, object, Liveness { before, after })
            }
            None => self.staged.remove(row, before),
        }
    }

    /// Stores values that were migrated to a new schema, skipping rows that have changed since they
    /// were read. Migration changes no digest or log position, so each copy migrates independently.
    pub fn rewrite(&mut self, rows: &[u8]) -> Result<(), ReplicaError> {
        self.roll_back();
        for change in Changes::new(rows) {
            let digest = change
                .object
                .map(ObjectRef::parse)
                .transpose()?
                .map(|new| new.digest());
            if digest == Some(self.digest(change.row)?) {
                self.stage_replacement(change.row, change.object)?;
            }
        }
        Ok(self.commit_locally().map(drop)?)
    }

    /// Removes one batch of rows from a copy that this node no longer needs. Returns whether the
    /// copy is now empty.
    pub fn discard_copy(&mut self) -> Result<bool, StoreError> {
        if self.log.as_ref().is_some_and(|log| log.position.is_some()) {
            self.roll_back();
            self.commit_at(None)?;
        }
        Ok(self.store.stats().bytes == 0
            || self.drop_rows(REMOVALS_MAX)? == vnode_store::Page::Last)
    }

    /// Removes one batch of rows that lie outside this replica's range. Such rows are left over
    /// from when the service was causal.
    pub fn discard_surplus(&mut self) -> Result<(), StoreError> {
        let own = self.whole_range();
        let before = Span {
            from: cursor::encode(0, b""),
            until: Some(own.from),
        };
        let after = own.until.map(|from| Span { from, until: None });
        let (mut surplus, position) = (Batch::new(), self.position_row());
        for span in [before].iter().chain(&after) {
            self.scan(&scan_of(span, u64::MAX), &mut |row, object| {
                if surplus.len() >= REMOVALS_MAX || !contains(span, row) {
                    return ControlFlow::Break(());
                }
                if row != position {
                    drop(surplus.remove(row, internal::is_live(row.key, object)));
                }
                ControlFlow::Continue(())
            })?;
        }
        self.staged = surplus;
        self.commit_locally()?;
        self.check_surplus();
        Ok(())
    }

    fn has_rows_in_range(&mut self) -> Option<bool> {
        let mut found = false;
        let scanned = self.scan_span(&self.whole_range(), |_, _| {
            found = true;
            ControlFlow::Break(())
        });
        scanned.ok().map(|()| found)
    }

    fn own_leaves(&mut self) -> Option<&Leaves> {
        for _ in 1..TREE_STEPS {
            self.leaves(self.partition).ok()?;
        }
        self.leaves(self.partition).ok()?
    }

    /// Visits the rows that are both in a span and in this replica's range.
    fn scan_span(
        &mut self,
        span: &Span,
        mut visit: impl FnMut(RowKey<'_>, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let (first, last) = self.ring_size.hash_range(self.partition);
        let mut scan = scan_of(span, last);
        if cursor::row(&span.from).hash < first {
            scan.from = Bound::Included(RowKey {
                hash: first,
                key: b"",
            });
        }
        let scanned = self
            .store
            .scan(&scan, &mut |row, object| match contains(span, row) {
                true => visit(row, object),
                false => ControlFlow::Break(()),
            });
        scanned.map(drop)
    }
}

fn scan_of(span: &Span, to_hash: u64) -> Scan<'_> {
    Scan {
        from: Bound::Included(cursor::row(&span.from)),
        to_hash,
        max_rows: usize::MAX,
        max_bytes: usize::MAX,
    }
}

/// Whether `row` lies in `span`. Only the upper bound is checked, so the row must not be before the
/// span's start.
fn contains(span: &Span, row: RowKey<'_>) -> bool {
    span.until
        .as_ref()
        .is_none_or(|until| row < cursor::row(until))
}
