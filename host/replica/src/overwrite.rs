//! Makes a strong replica's rows equal to the primary's. Received log entries and pages overwrite
//! the local rows; nothing is merged.

use std::ops::{Bound, ControlFlow};

use vnode_ring::strong::{self, Installed, Page, Position, Span};
use vnode_ring::{Leaves, ObjectRef, Tree};
use vnode_store::{Batch, Change, Changes, Liveness, RowKey, Scan, StoreError};

use crate::history::keys::is_record_of;
use crate::log::StrongLog;
use crate::rows::{Observer, RowStore};
use crate::trees::Trees;
use crate::{ReplicaError, cursor, internal};

/// The size of one page of rows, in bytes.
const PAGE_BYTES: usize = 512 * 1024;
/// The maximum number of rows that one commit removes.
pub(crate) const REMOVALS_MAX: usize = 4096;
/// The initial capacity of a request's list of changes. It is enough for a typical request.
const FEW_CHANGES: usize = 8;
/// The number of scan steps by which one request advances an incomplete hash tree.
const TREE_STEPS: usize = 16;

fn hash_span(first: u64, last: u64) -> Span {
    let until = last.checked_add(1).map(|next| cursor::encode(next, b""));
    Span {
        from: cursor::encode(first, b""),
        until,
    }
}

/// Atomically commits log entries, a page of rows, and the resulting log position. If the page
/// removes too many rows for one commit, commits only some of the removals, and clears the
/// position.
pub(crate) fn install(
    store: &mut RowStore,
    log: &mut StrongLog,
    observer: &mut impl Observer,
    batches: &[strong::Batch],
    page: &Page,
    position: Option<Position>,
) -> Installed {
    let is_in_step = log.is_followed_by(batches);
    let installed = stage(store, (batches, is_in_step), page).and_then(|is_whole| {
        log.commit_at(store, observer, position.filter(|_| is_whole))?;
        Ok(if is_whole {
            Installed::Done
        } else {
            Installed::Partly
        })
    });
    installed.unwrap_or_else(|error| {
        tracing::debug!(partition = %store.partition(), %error, "cannot install replicated rows");
        Installed::Failed
    })
}

/// Encodes the range's hash tree. The result is empty if the range has no rows.
pub(crate) fn summarize(store: &mut RowStore, trees: &mut Trees) -> Option<Vec<u8>> {
    let mut summary = Vec::new();
    if has_rows_in_range(store)? {
        own_leaves(store, trees)?.encode(&mut summary);
    }
    Some(summary)
}

/// Compares the local rows with another replica's `summary` of its hash tree leaves, and returns
/// the spans that differ.
pub(crate) fn compare(
    store: &mut RowStore,
    trees: &mut Trees,
    summary: &[u8],
) -> Option<Vec<Span>> {
    let Ok(theirs) = Leaves::decode(summary) else {
        return Some(vec![whole_range(store)]);
    };
    let tree = Tree::new(store.ring_size(), store.partition());
    let differing = own_leaves(store, trees)?.differing(&theirs);
    let runs = differing.chunk_by(|leaf, next| leaf + 1 == *next);
    let span = |run: &[u16]| {
        Some(hash_span(
            tree.leaf_range(*run.first()?)?.0,
            tree.leaf_range(*run.last()?)?.1,
        ))
    };
    runs.map(span).collect()
}

/// Reads a page of rows, starting with the last span in `spans`. Removes the parts that the page
/// covers from `spans`.
pub(crate) fn read_page(store: &mut RowStore, spans: &mut Vec<Span>) -> Option<Page> {
    let (mut rows, mut covered) = (Batch::new(), Vec::new());
    while let Some(span) = spans.pop() {
        let mut next = None;
        let read = scan_span(store, &span, |row, object| {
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

/// A span that covers this strong replica's entire hash range.
pub(crate) fn whole_range(store: &RowStore) -> Span {
    let (first, last) = store.own_hashes();
    hash_span(first, last)
}

/// Stages the rows of `batches` and `page` that belong to this replica's range, and the removal of
/// all other local rows in the page's spans. If there are too many removals for one commit, stages
/// only some of the removals and returns false.
///
/// `is_in_step` means that the replica has the rows that the primary had before `batches`.
pub(crate) fn stage(
    store: &mut RowStore,
    (batches, is_in_step): (&[strong::Batch], bool),
    page: &Page,
) -> Result<bool, ReplicaError> {
    store.roll_back();
    let changed = last_changes(batches, page)?;

    let mut extra = Batch::new();
    for span in &page.spans {
        scan_span(store, span, |row, object| {
            if changed
                .binary_search_by_key(&row, |(one, _)| one.row)
                .is_err()
            {
                drop(extra.remove(row, internal::is_live(row.key, object)));
            }
            match extra.len() < REMOVALS_MAX {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
    }
    if !extra.is_empty() {
        *store.staged_mut() = extra;
    }
    if store.staged().len() >= REMOVALS_MAX {
        return Ok(false);
    }

    for (Change { row, object, .. }, is_new) in changed {
        if store.ring_size().range_of(row.hash) == store.partition() {
            stage_replacement(store, (row, is_new && is_in_step), object)?;
        }
    }
    Ok(true)
}

/// Whether a change in the log entry at `position` shows that its row had no value before.
pub(crate) fn creates_row(position: Position, change: &Change<'_>) -> bool {
    change.live.after && !change.live.before || is_record_of(change.row, position)
}

/// The last change of each row, in row order, and whether its first change [created](creates_row)
/// it. A commit may change each row only once.
fn last_changes<'a>(
    batches: &'a [strong::Batch],
    page: &'a Page,
) -> Result<Vec<(Change<'a>, bool)>, StoreError> {
    let mut all = Vec::with_capacity(FEW_CHANGES);
    let entries = batches
        .iter()
        .map(|batch| (&*batch.rows, Some(batch.position)));
    for (rows, position) in entries.chain([(page.rows.as_slice(), None)]) {
        let mut changes = Changes::new(rows);
        all.extend(
            (changes.by_ref()).map(|one| (one, position.is_some_and(|at| creates_row(at, &one)))),
        );
        if !changes.is_whole() {
            return Err(StoreError::Closed);
        }
    }
    // The sort is stable, so the changes of a row stay in their order.
    all.sort_by_key(|(change, _)| change.row);
    all.dedup_by(|(later, _), (kept, _)| {
        let is_same_row = later.row == kept.row;
        if is_same_row {
            *kept = *later;
        }
        is_same_row
    });
    Ok(all)
}

fn stage_replacement(
    store: &mut RowStore,
    (row, is_new): (RowKey<'_>, bool),
    object: Option<&[u8]>,
) -> Result<(), StoreError> {
    let old = if is_new && object.is_some() {
        None
    } else {
        store.get(row)?
    };
    if old == object {
        return Ok(());
    }
    let before = old.is_some_and(|old| internal::is_live(row.key, old));
    match object {
        Some(object) => {
            let after = internal::is_live(row.key, object);
            store
                .staged_mut()
                .put(row, object, Liveness { before, after })
        }
        None => store.staged_mut().remove(row, before),
    }
}

/// Stages values that were migrated to a new schema, unless their rows have changed since.
pub(crate) fn stage_migrated(store: &mut RowStore, rows: &[u8]) -> Result<(), ReplicaError> {
    store.roll_back();
    for change in Changes::new(rows) {
        let digest = change
            .object
            .map(ObjectRef::parse)
            .transpose()?
            .map(|new| new.digest());
        if digest == Some(store.digest(change.row)?) {
            stage_replacement(store, (change.row, false), change.object)?;
        }
    }
    Ok(())
}

/// Builds a write batch that removes rows outside this replica's range, at most `REMOVALS_MAX` of
/// them.
pub(crate) fn surplus_removals(store: &mut RowStore) -> Result<Batch, StoreError> {
    let own = whole_range(store);
    let before = Span {
        from: cursor::encode(0, b""),
        until: Some(own.from),
    };
    let after = own.until.map(|from| Span { from, until: None });
    let (mut surplus, position) = (Batch::new(), store.position_row());
    for span in [before].iter().chain(&after) {
        store.scan(&scan_of(span, u64::MAX), &mut |row, object| {
            if surplus.len() >= REMOVALS_MAX || !contains(span, row) {
                return ControlFlow::Break(());
            }
            if row != position {
                drop(surplus.remove(row, internal::is_live(row.key, object)));
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(surplus)
}

fn has_rows_in_range(store: &mut RowStore) -> Option<bool> {
    let mut found = false;
    let scanned = scan_span(store, &whole_range(store), |_, _| {
        found = true;
        ControlFlow::Break(())
    });
    scanned.ok().map(|()| found)
}

fn own_leaves<'a>(store: &mut RowStore, trees: &'a mut Trees) -> Option<&'a Leaves> {
    trees.expire_unless_used(store.backend().stats().bytes);
    for _ in 1..TREE_STEPS {
        trees.leaves(store.partition(), store.backend_mut()).ok()?;
    }
    trees.leaves(store.partition(), store.backend_mut()).ok()?
}

/// Visits the rows that are both in a span and in this replica's range.
fn scan_span(
    store: &mut RowStore,
    span: &Span,
    mut visit: impl FnMut(RowKey<'_>, &[u8]) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let (first, last) = store.own_hashes();
    let mut scan = scan_of(span, last);
    if cursor::row(&span.from).hash < first {
        scan.from = Bound::Included(RowKey {
            hash: first,
            key: b"",
        });
    }
    let scanned = store.scan(&scan, &mut |row, object| match contains(span, row) {
        true => visit(row, object),
        false => ControlFlow::Break(()),
    });
    scanned.map(drop)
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
