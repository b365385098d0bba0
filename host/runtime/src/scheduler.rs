//! What the data threads share: the cells of the vnodes, and an inbox for each [`executor`].
//!
//! A vnode belongs to no thread. It stays in its [`cell`] until an executor has commands for it.
//! Other threads reach an executor through its [`inbox`], and long-running work goes to the
//! [`blocking_pool`].

pub mod blocking_pool;
pub mod cell;
pub mod executor {
    //! The executor: a thread that serves connections and runs vnodes.
    pub use crate::executor::Executor;
}
pub mod idle;
pub mod inbox;
pub mod load;
#[doc(hidden)]
pub mod partitions;
pub mod restart;
#[doc(hidden)]
pub mod ring_clashes;
pub mod row_loads;
#[doc(hidden)]
pub mod stored_rings;
pub mod vnodes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vnode::request::Request;
use vnode_ring::{PartitionId, RingSize};

use self::cell::{VnodeCell, VnodeTable};
use self::executor::Executor;
use self::inbox::{Inbox, Message};

/// How often a task checks whether a vnode is back in its cell.
pub(crate) const BACK_POLL: Duration = Duration::from_millis(1);

/// The partitions that are frozen for a handoff. The cluster view does not record this, so the
/// cells of a newly installed service read their initial frozen state from here.
#[derive(Default)]
pub struct Topology {
    frozen: BTreeSet<PartitionId>,
}

impl Topology {
    pub(crate) fn is_frozen(&self, partition: PartitionId) -> bool {
        self.frozen.contains(&partition)
    }

    /// Removes from the frozen set each partition for which `stays` returns false. Called when
    /// partitions change owner or the ring is resized, because that ends the pause of the affected
    /// vnodes.
    pub fn retain_frozen(&mut self, stays: impl Fn(PartitionId) -> bool) {
        self.frozen.retain(|partition| stays(*partition));
    }
}

/// Owns the cells of all vnodes and the inboxes of the executors.
pub struct Scheduler {
    cells: VnodeTable,
    inboxes: Vec<Arc<Inbox>>,
    topology: Mutex<Topology>,
}

impl Scheduler {
    pub(crate) fn new(services: usize, size: RingSize, executors: usize) -> Scheduler {
        Scheduler {
            cells: VnodeTable::new(services, size),
            inboxes: std::iter::repeat_with(Arc::default)
                .take(executors)
                .collect(),
            topology: Mutex::default(),
        }
    }

    /// Locks the topology. The lock is held while a view is published or a service is installed, so
    /// that these two operations never interleave.
    pub fn topology(&self) -> MutexGuard<'_, Topology> {
        self.topology.lock()
    }

    /// Waits until no thread is running the vnode with this cell index. Returns at once if there is
    /// no such vnode.
    pub async fn vnode_returned(&self, number: usize) {
        let is_taken = || self.cells.lock(number).is_some_and(|cell| cell.is_taken());
        while is_taken() && !self.cells.is_vacant(number) {
            tokio::time::sleep(BACK_POLL).await;
        }
    }

    /// The inbox of each executor.
    pub fn inboxes(&self) -> &[Arc<Inbox>] {
        &self.inboxes
    }

    /// The table of vnode slots (cells), with one for each partition of each service.
    pub fn cells(&self) -> &VnodeTable {
        &self.cells
    }

    /// The index of a vnode's cell (the slot that holds the vnode and its mailbox).
    pub fn cell(&self, service: usize, partition: PartitionId) -> usize {
        self.cells.number(service, partition)
    }

    /// Locks a vnode's cell; see [`VnodeTable::lock`].
    #[inline]
    #[doc(hidden)]
    pub fn lock_cell(
        &self,
        service: u16,
        partition: PartitionId,
    ) -> Option<MutexGuard<'_, VnodeCell>> {
        self.cells.lock(self.cell(service.into(), partition))
    }

    /// The indexes of a partition's vnode slots (cells), one for each service.
    pub fn cells_of(&self, partition: PartitionId) -> impl Iterator<Item = usize> {
        self.cells
            .services()
            .map(move |service| self.cell(service, partition))
    }

    /// The executor that is responsible for the vnode with this cell number. That executor starts
    /// and stops the vnode, and receives the messages that other threads send to it.
    pub fn executor_of(&self, cell: usize) -> usize {
        cell % self.inboxes.len().max(1)
    }

    /// The inbox of the executor that is responsible for a cell.
    pub(crate) fn inbox_of(&self, cell: usize) -> Option<&Arc<Inbox>> {
        self.inboxes.get(self.executor_of(cell))
    }

    /// Makes an executor check whether the vnode in this cell has queued work.
    pub fn wake(&self, cell: usize) {
        self.send(cell, Message::Look(cell));
    }

    /// Reroutes requests that were taken out of a cell's mailbox.
    pub fn send_all(&self, cell: usize, requests: impl IntoIterator<Item = Box<Request>>) {
        for request in requests {
            let reroute = |executor: &mut Executor| executor.dispatcher().route_again(request);
            self.send(cell, Message::Inspect(Box::new(reroute)));
        }
    }

    /// Whether this node serves a partition as its owner. No two nodes do so at once.
    pub fn serves(&self, partition: PartitionId) -> bool {
        self.any_cell(partition, VnodeCell::serves)
    }

    /// Whether a partition is still receiving rows from the old ring's partitions after a resize.
    pub fn is_filling(&self, partition: PartitionId) -> bool {
        self.any_cell(partition, VnodeCell::is_filling)
    }

    /// Whether a partition's commands wait for the outcome of a handoff.
    pub fn is_frozen(&self, partition: PartitionId) -> bool {
        self.any_cell(partition, VnodeCell::is_frozen)
    }

    /// Freezes or unfreezes a partition. While it is frozen, its commands wait in their mailboxes.
    pub fn set_frozen(&self, partition: PartitionId, frozen: bool) {
        let mut topology = self.topology();
        match frozen {
            true => topology.frozen.insert(partition),
            false => topology.frozen.remove(&partition),
        };
        for number in self.cells_of(partition) {
            if let Some(mut cell) = self.cells.lock(number) {
                cell.set_frozen(frozen);
            }
            if !frozen {
                self.wake(number);
            }
        }
    }

    fn any_cell(&self, partition: PartitionId, test: fn(&VnodeCell) -> bool) -> bool {
        let mut cells = self.cells_of(partition).filter_map(|n| self.cells.lock(n));
        cells.any(|cell| test(&cell))
    }

    pub(crate) fn send(&self, cell: usize, message: Message) {
        if let Some(inbox) = self.inbox_of(cell) {
            inbox.send(message);
        }
    }
}
