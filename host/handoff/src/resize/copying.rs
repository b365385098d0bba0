//! Copies a vnode's rows to its resize targets on the same node, and removes the originals.

use vnode::Vnode;
use vnode::failure::Failure;
use vnode_cluster::{failpoint, fails};
use vnode_ring::strong::Page;
use vnode_ring::{PartitionId, Split};
use vnode_runtime::replication::row_pages::RowPages;
use vnode_runtime::scheduler::vnodes;
use vnode_store::{Changes, Commit};

use crate::resize::Resizer;
use crate::rows::{group_by, wait_for_disk};

/// Maximum number of pages of changes copied in one call from a vnode that still accepts writes.
/// Without a limit, a high write rate could keep the copy from ever ending.
const CHANGED_PAGES_MAX: usize = 64;

impl Resizer {
    /// Copies the rows that a vnode's resize targets lack: all rows, or the changes since the last
    /// copy.
    pub(crate) async fn copy_to_targets(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<(), Failure> {
        let copied = self.resizing().copied.contains(&number);
        if copied && self.copy_changes(number, source, split).await? {
            return Ok(());
        }
        // Mark the cell as not copied until the full copy succeeds, since a failed copy leaves the
        // resize targets incomplete.
        self.resizing().copied.remove(&number);
        vnodes::with_vnode(&self.runtime, number, Vnode::watch_changes).await?;
        self.copy_all(number, source, split).await?;
        self.resizing().copied.insert(number);
        Ok(())
    }

    pub(crate) async fn copy_all(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<Option<Commit>, Failure> {
        if self.is_strong(number) {
            return self.copy_range(number, source, split).await.map(|()| None);
        }
        let (mut pages, mut last) = (RowPages::of_cell(&self.runtime, number), None);
        while let Some(rows) = pages.next_paced().await? {
            last = self
                .merge_into_targets(number, source, split, &rows)
                .await?
                .max(last);
            failpoint("resize-page");
            let objects = Changes::new(&rows).count() as u64;
            let moved = &mut self.resizing().moved;
            moved.objects += objects;
            moved.bytes += rows.len() as u64;
        }
        Ok(last)
    }

    /// Copies the rows that have changed since the vnode was fully copied. Copies only a limited
    /// number of pages, unless the resize has already closed the vnode to commands. Returns false
    /// if the vnode was not tracking its changes.
    async fn copy_changes(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<bool, Failure> {
        let mut pages = 0;
        loop {
            let changed = vnodes::with_vnode(&self.runtime, number, Vnode::rows_changed).await??;
            let Some((rows, all)) = changed else {
                return Ok(false);
            };
            inject_failure("resize-changes", source)?;
            if !rows.is_empty() {
                self.merge_into_targets(number, source, split, rows.as_bytes())
                    .await?;
            }
            vnodes::with_vnode(&self.runtime, number, Vnode::confirm_changed).await?;
            pages += 1;
            let cell = self.runtime.scheduler.cells().lock(number);
            let is_closed = cell.is_some_and(|cell| cell.is_closed());
            if all || (pages >= CHANGED_PAGES_MAX && !is_closed) {
                return Ok(true);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Merges rows of the partition `source` into the vnodes that store them on the resized ring,
    /// and returns the last commit that those vnodes made. For a strong service, overwrites the
    /// rows instead and returns `None`.
    async fn merge_into_targets(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
        rows: &[u8],
    ) -> Result<Option<Commit>, Failure> {
        if self.is_strong(number) {
            let page = Page {
                spans: Vec::new(),
                rows: rows.to_vec(),
            };
            return self
                .pass_page(number, source, split, &page)
                .await
                .map(|()| None);
        }
        let shares = group_by(Changes::new(rows), |hash| split.target(source, hash));
        let service = self.runtime.scheduler.cells().service_of(number);
        let mut last = None;
        for (successor, share) in &shares {
            let cell = self.runtime.scheduler.cell(service, *successor);
            let taken =
                vnodes::with_vnode(&self.runtime, cell, |vnode| vnode.take_in(share)).await??;
            last = taken.max(last);
        }
        Ok(last)
    }

    /// Removes a vnode of the old ring. Each of its rows is first merged into the new ring's vnode
    /// once more, in case that vnode lacks the row.
    pub(crate) async fn remove_source(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<(), Failure> {
        inject_failure("resize-removes", source)?;
        if self.is_strong(number) {
            // No fsync is needed: the journal records the resize targets' log positions before the
            // removal of the source vnode. If the removal survives a crash, so do the positions.
            vnode_runtime::strong::retire_in_place(&self.runtime, number).await?;
            return self.remove_vnode(number, source).await;
        }
        let last = self.copy_all(number, source, split).await?;
        if let Some(commit) = last {
            wait_for_disk(&self.runtime, commit).await?;
        }
        self.remove_vnode(number, source).await
    }

    /// Permanently removes a vnode and its rows.
    pub(crate) async fn remove_vnode(
        &self,
        number: usize,
        partition: PartitionId,
    ) -> Result<(), Failure> {
        let runtime = &self.runtime;
        while !vnodes::with_vnode(runtime, number, Vnode::drop_rows).await?? {
            tokio::task::yield_now().await;
        }
        drop(runtime.scheduler.cells().remove(number));
        let service = runtime.service_at(runtime.scheduler.cells().service_of(number));
        let name = service
            .map(|service| service.storage_name())
            .unwrap_or_default();
        let forgotten = runtime.engine.forget(name, partition.id());
        forgotten.map_err(|error| Failure::of_store(&error, partition))
    }
}

pub(super) fn inject_failure(
    failpoint: &'static str,
    partition: PartitionId,
) -> Result<(), Failure> {
    if fails(failpoint) {
        let why = "failure injected by a failpoint".into();
        return Err(Failure::Store { partition, why });
    }
    Ok(())
}
