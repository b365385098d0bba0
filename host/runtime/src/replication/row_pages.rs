//! Reads all rows of a local vnode, one page at a time, between the vnode's commands.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_ring::PartitionId;

use super::replicas::local_rows;
use super::throttle::Turns;
use crate::Runtime;
use crate::scheduler::vnodes::with_vnode;

/// A walk over the rows of a local vnode. Each page counts as progress of the current worker.
pub struct RowPages<'a> {
    runtime: &'a Runtime,
    source: Source<'a>,
    /// Where the next page begins; `None` after the last page.
    pub cursor: Option<Vec<u8>>,
    turns: Turns,
    page_begun: Option<Instant>,
}

enum Source<'a> {
    Mailbox(&'a Arc<Service>, PartitionId),
    Cell(usize),
}

impl<'a> RowPages<'a> {
    /// Reads through the vnode's mailbox.
    pub fn new(runtime: &'a Runtime, service: &'a Arc<Service>, partition: PartitionId) -> Self {
        RowPages::of(runtime, Source::Mailbox(service, partition))
    }

    /// Reads from a cell directly, which also works after a resize has closed its mailbox.
    pub fn of_cell(runtime: &'a Runtime, number: usize) -> Self {
        RowPages::of(runtime, Source::Cell(number))
    }

    fn of(runtime: &'a Runtime, source: Source<'a>) -> Self {
        RowPages {
            runtime,
            source,
            cursor: Some(Vec::new()),
            turns: Turns::default(),
            page_begun: None,
        }
    }

    /// The next rows, packed as in a [`Batch`](vnode_store::Batch). A page may be empty.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let (runtime, Some(cursor)) = (self.runtime, &self.cursor) else {
            return Ok(None);
        };
        self.page_begun = Some(Instant::now());
        let (rows, next) = match self.source {
            Source::Mailbox(service, partition) => {
                local_rows(runtime, service, partition, cursor).await?
            }
            Source::Cell(number) => {
                let page = with_vnode(runtime, number, |vnode| vnode.rows_from(cursor));
                let (rows, next) = page.await??;
                (rows.as_bytes().to_vec(), next)
            }
        };
        self.cursor = (!next.is_empty()).then_some(next);
        Ok(Some(rows))
    }

    /// Like [`Self::next`], but first yields to clients for as long as the last page took.
    pub async fn next_paced(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        if self.cursor.is_some() {
            self.turns.after(self.page_time()).await;
        }
        self.next().await
    }

    /// The time spent on the current page so far, including its read.
    pub fn page_time(&self) -> Duration {
        self.page_begun.map_or(Duration::ZERO, |at| at.elapsed())
    }
}
