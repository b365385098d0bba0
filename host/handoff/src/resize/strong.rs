//! Resizes the ranges of strong services. Each strong vnode stores one range. Copied pages
//! overwrite the rows in the new ring's partition instead of being merged.
//!
//! Every range is sealed against writes before the switch to the new ring. A node's replica of a
//! new range gets an initial log position only if the node's replicas of the old ranges have
//! applied all entries up to the seal. Otherwise the new replica has no log position, and is
//! overwritten if needed.

use std::collections::BTreeSet;

use tokio::time::Instant;
use vnode::Vnode;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode::strong::Event;
use vnode::strong::coordination::Identity;
use vnode_cluster::failpoint;
use vnode_ring::strong::Page;
use vnode_ring::{PartitionId, RingSize, Split};
use vnode_runtime::replication::throttle::Turns;
use vnode_runtime::scheduler::vnodes::with_vnode;
use vnode_runtime::strong;

use super::{Resizer, placement};

impl Resizer {
    pub(super) fn is_strong(&self, cell: usize) -> bool {
        let service = self
            .runtime
            .service_at(self.runtime.scheduler.cells().service_of(cell));
        service.is_some_and(|service| service.is_strong())
    }

    /// Copies all rows of a vnode to their partitions in the resized ring.
    pub(super) async fn copy_range(
        &self,
        cell: usize,
        source: PartitionId,
        split: &Split,
    ) -> Result<(), Failure> {
        let (mut rest, mut turns) = (None, Turns::default());
        while rest.as_ref().is_none_or(|spans: &Vec<_>| !spans.is_empty()) {
            let begun = Instant::now();
            let page =
                with_vnode(&self.runtime, cell, |vnode| vnode.next_page(&mut rest)).await??;
            self.pass_page(cell, source, split, &page).await?;
            failpoint("resize-page");
            turns.after(begun.elapsed()).await;
        }
        Ok(())
    }

    /// Copies one page of a vnode's rows to each vnode that takes over from it in the resized ring.
    pub(super) async fn pass_page(
        &self,
        cell: usize,
        source: PartitionId,
        split: &Split,
        page: &Page,
    ) -> Result<(), Failure> {
        let service = self.runtime.scheduler.cells().service_of(cell);
        for target in split.of_single_ranges().targets(source) {
            let target = self.runtime.scheduler.cell(service, target);
            while !with_vnode(&self.runtime, target, |vnode| vnode.inherit_page(page)).await?? {}
        }
        Ok(())
    }

    /// Copies the remaining rows into a range of the new ring, and then lets the range serve
    /// commands. `done` lists the source cells that have already been copied.
    pub(super) async fn inherit_range(
        &self,
        service: &Service,
        (from, to): (RingSize, RingSize),
        range: PartitionId,
        done: &mut BTreeSet<usize>,
    ) -> Result<(), Failure> {
        let (runtime, view) = (&*self.runtime, self.runtime.view());
        let cell_of = |partition| runtime.scheduler.cell(service.index.into(), partition);
        // Copy rows only for this cluster's current resize. Rows left over from the ring of a
        // previous cluster are ignored.
        let is_resize = view
            .map()
            .resize()
            .is_some_and(|resize| (resize.from, resize.to) == (from, to));
        if let Some(split) = Split::of_ranges(from, to).filter(|_| is_resize) {
            let (cluster, mut sources) = (Identity::cluster_of(view.map()), Vec::new());
            for source in split.sources(range) {
                let (cell, mut position) = (cell_of(source), None);
                if !runtime.scheduler.cells().is_vacant(cell) {
                    if done.insert(cell) {
                        self.copy_to_targets(cell, source, &split).await?;
                        with_vnode(runtime, cell, Vnode::mark_copied).await??;
                    }
                    position = with_vnode(runtime, cell, |vnode| vnode.position(cluster)).await??;
                }
                sources.push((source, position));
            }
            let groups = view.map().groups().get(service.name());
            let position = groups.and_then(|groups| groups.inherited(&sources));
            with_vnode(runtime, cell_of(range), |vnode| {
                vnode.inherit_position(cluster, position)
            })
            .await??;
        }
        placement::start_serving(runtime, cell_of(range));
        strong::notify(runtime, service, range, &Event::Changed);
        Ok(())
    }
}
