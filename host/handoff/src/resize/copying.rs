//! Bringing the rows of a vnode to its resize targets on another ring of the same node, and removing them where they were.

use tokio::time::Instant;
use vnode::Vnode;
use vnode::failure::Failure;
use vnode_cluster::{failpoint, fails};
use vnode_ring::strong::Page;
use vnode_ring::{PartitionId, Split};
use vnode_runtime::replication::throttle::Turns;
use vnode_runtime::replication::transfer::Amount;
use vnode_runtime::scheduler::vnodes;
use vnode_store::{Batch, Changes, Commit, Verdict};

use crate::resize::Resizer;

/// Pages of changes that are copied in one go from a vnode that takes writes, which may come faster than they are copied.
const CHANGED_PAGES_MAX: usize = 64;

impl Resizer {
    /// Copies what the resize targets of a vnode lack: everything, or what has changed since that was copied.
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
        // Until all is copied again, nothing is known of what the resize targets have.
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
        let (mut place, mut last) = (Vec::new(), None);
        let mut turns = Turns::default();
        loop {
            let begun = Instant::now();
            let page = vnodes::with_vnode(&self.runtime, number, |vnode| vnode.rows_from(&place));
            let (rows, next) = page.await??;
            last = self.bequeath(number, source, split, &rows).await?.max(last);
            failpoint("resize-page");
            let amount = Amount {
                objects: Changes::new(rows.as_bytes()).count() as u64,
                bytes: rows.as_bytes().len() as u64,
            };
            {
                let moved = &mut self.resizing().moved;
                moved.objects += amount.objects;
                moved.bytes += amount.bytes;
            }
            if next.is_empty() {
                return Ok(last);
            }
            place = next;
            turns.after(begun.elapsed()).await;
        }
    }

    /// Copies what has changed since all was copied: all of it if the vnode is closed. False if it is not known what has.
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
            if fails("resize-changes") {
                return Err(Failure::Store {
                    partition: source,
                    why: "a test has it fail".into(),
                });
            }
            if !rows.is_empty() {
                self.bequeath(number, source, split, &rows).await?;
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

    /// Has the resize targets of a partition take in rows of it. Returns the last of their commits.
    async fn bequeath(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
        rows: &Batch,
    ) -> Result<Option<Commit>, Failure> {
        if self.is_strong(number) {
            let page = Page {
                spans: Vec::new(),
                rows: rows.as_bytes().to_vec(),
            };
            return self
                .pass_page(number, source, split, &page)
                .await
                .map(|()| None);
        }
        let mut shares: Vec<(PartitionId, Batch)> = Vec::new();
        for change in Changes::new(rows.as_bytes()) {
            let Some(object) = change.object else {
                continue;
            };
            let successor = split.heir(source, change.row.hash);
            // Rows come by their hashes, so most are for the same resize target as the one before.
            match shares.iter_mut().find(|(other, _)| *other == successor) {
                Some((_, share)) => share.pass_on(change.row, object),
                None => {
                    let mut share = Batch::new();
                    share.pass_on(change.row, object);
                    shares.push((successor, share));
                }
            }
        }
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

    /// Removes the rows of a vnode of the ring before. Each is merged with what its resize target has first, which finds it there or brings it.
    pub(crate) async fn remove_source(
        &self,
        number: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<(), Failure> {
        if self.is_strong(number) {
            // Its targets have their positions, and those are earlier in the journal.
            vnode_runtime::strong::retire_in_place(&self.runtime, number).await?;
            return self.remove_vnode(number, source).await;
        }
        let last = self.copy_all(number, source, split).await?;
        if let Some(commit) = last {
            self.wait_for_disk(commit).await?;
        }
        self.remove_vnode(number, source).await
    }

    /// Removes a vnode for good, with its rows.
    pub(crate) async fn remove_vnode(
        &self,
        number: usize,
        partition: PartitionId,
    ) -> Result<(), Failure> {
        while !vnodes::with_vnode(&self.runtime, number, Vnode::drop_rows).await?? {
            tokio::task::yield_now().await;
        }
        drop(self.runtime.scheduler.cells().remove(number));
        let service = self
            .runtime
            .service_at(self.runtime.scheduler.cells().service_of(number));
        let name = service
            .map(|service| service.storage_name())
            .unwrap_or_default();
        let forgotten = self.runtime.engine.forget(name, partition.id());
        forgotten.map_err(|error| Failure::of_store(&error, partition))
    }

    async fn wait_for_disk(&self, commit: Commit) -> Result<(), Failure> {
        let mut disk = self.runtime.acknowledge.clone();
        loop {
            match disk.verdict_for(commit, true) {
                Verdict::Now => return Ok(()),
                Verdict::Failed => return Err(Failure::NotDurable),
                Verdict::Wait => {
                    disk.hurry();
                    disk.disk_changed().await;
                }
            }
        }
    }
}
