//! The table of a node's cells (the slots that hold its vnodes), indexed by cell number. It covers
//! the current ring, and also the rings from before and after a resize.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vnode::{Figures, Vnode};
use vnode_ring::index::GENERATIONS;
use vnode_ring::{PartitionId, RingSize};
use vnode_wasm::Hook;

use crate::scheduler::cell::VnodeCell;

/// A snapshot of a cell, for status and metrics.
#[derive(Clone, Debug)]
pub struct CellView {
    /// The index of the cell's service.
    pub service: usize,
    /// The cell's partition.
    pub partition: PartitionId,
    /// The vnode's statistics when it last returned to the cell.
    pub figures: Figures,
    /// The number of queued commands.
    pub mailbox: usize,
    /// Whether the vnode is on the blocking pool.
    pub lent: bool,
    /// Whether the node owns the partition.
    pub owned: bool,
}

/// The maximum number of rings for which one run of a node can allocate vnode slots. Each resize
/// creates a new ring.
const RINGS_MAX: usize = 64;
/// The number of low bits in a cell number that hold the cell's offset. The higher bits hold the
/// index of its ring.
const RING_SHIFT: u32 = 24;
/// Maximum services that a node can host between restarts, so that every cell offset fits in
/// [`RING_SHIFT`] bits.
pub const SERVICE_SLOTS: usize = (1 << RING_SHIFT) / RingSize::MAX as usize;
/// A cell number that refers to no cell.
pub const NO_CELL: usize = usize::MAX;
/// A sentinel ring index, which means that no cells are allocated for a ring generation.
const NO_RING: u8 = u8::MAX;

/// The cells for one ring, grouped by service and then in partition order.
struct RingCells {
    size: RingSize,
    /// For each service, the cells that hold its vnodes and their mailboxes. They are allocated on
    /// first use.
    services: Box<[OnceLock<ServiceCells>]>,
}

type ServiceCells = Box<[Mutex<VnodeCell>]>;

/// A node's cells, indexed by cell number. There is one cell for each partition of each service,
/// plus a second set for the next ring during a resize. Cell numbers are never reused, so a message
/// meant for another ring cannot reach the wrong cell.
pub struct VnodeTable {
    services: AtomicUsize,
    /// Whether each service has been purged, by service index.
    retired: Box<[AtomicBool]>,
    rings: [OnceLock<RingCells>; RINGS_MAX],
    /// Maps each ring generation to the index in `rings` at which its cells are stored.
    by_generation: [AtomicU8; GENERATIONS as usize],
    cleared_ring: Mutex<RingSize>,
}

impl VnodeTable {
    /// Creates empty cells for each partition of `services` services.
    pub fn new(services: usize, size: RingSize) -> VnodeTable {
        let cells = VnodeTable {
            services: AtomicUsize::new(services),
            retired: std::iter::repeat_with(AtomicBool::default)
                .take(SERVICE_SLOTS)
                .collect(),
            rings: [const { OnceLock::new() }; RINGS_MAX],
            by_generation: [const { AtomicU8::new(NO_RING) }; GENERATIONS as usize],
            cleared_ring: Mutex::new(size),
        };
        cells.open(size);
        cells
    }

    /// Creates empty vnode cells for a ring of this size, unless they already exist. Returns false
    /// if there have been too many resizes since the node started.
    pub fn open(&self, size: RingSize) -> bool {
        if self.has(size) {
            return true;
        }
        let services = std::iter::repeat_with(OnceLock::new)
            .take(SERVICE_SLOTS)
            .collect();
        let mut ring = RingCells { size, services };
        for (number, place) in (0..).zip(&self.rings) {
            match place.set(ring) {
                Ok(()) => {
                    let generation = self.by_generation.get(usize::from(size.generation()));
                    if let Some(known) = generation {
                        known.store(number, Ordering::Release);
                    }
                    return true;
                }
                Err(taken) => ring = taken,
            }
        }
        false
    }

    /// Adds the cells of a new service.
    pub(crate) fn add_service(&self, service: usize) {
        self.services.fetch_max(service + 1, Ordering::Release);
    }

    /// Marks a service as purged, so that its cells are excluded from then on.
    pub(crate) fn retire_service(&self, service: usize) {
        if let Some(retired) = self.retired.get(service) {
            retired.store(true, Ordering::Release);
        }
    }

    /// Whether a cell belongs to a purged service.
    pub fn is_retired(&self, number: usize) -> bool {
        let retired = self.retired.get(self.service_of(number));
        retired.is_some_and(|retired| retired.load(Ordering::Acquire))
    }

    /// The indexes of the services that are not purged.
    pub(crate) fn services(&self) -> impl Iterator<Item = usize> {
        let all = self
            .retired
            .iter()
            .take(self.services.load(Ordering::Acquire));
        all.enumerate()
            .filter_map(|(index, retired)| (!retired.load(Ordering::Acquire)).then_some(index))
    }

    /// The numbers of the cells (vnode slots) of a service, including those from before a ring
    /// resize.
    pub fn numbers_of(&self, service: usize) -> Vec<usize> {
        self.numbers()
            .filter(|number| self.service_of(*number) == service)
            .collect()
    }

    /// Retires the ring of this size, so that its partitions no longer map to cells. The cells are
    /// not freed. A later ring gets new cells, even if it reuses the generation number.
    pub fn retire(&self, size: RingSize) {
        if self.has(size)
            && let Some(known) = self.by_generation.get(usize::from(size.generation()))
        {
            known.store(NO_RING, Ordering::Release);
        }
    }

    /// The rings whose vnodes no longer accept commands. The store may still have rows under their
    /// partition ids.
    pub fn closed(&self) -> impl Iterator<Item = RingSize> {
        let known = self.by_generation.iter();
        let known = known.map(|known| usize::from(known.load(Ordering::Acquire)));
        let rings = known.filter_map(|number| Some((number, self.rings.get(number)?.get()?)));
        rings.filter_map(|(number, ring)| {
            let firsts = self
                .services()
                .map(|service| service * usize::from(ring.size.get()));
            let mut cells = firsts.filter_map(|at| self.lock(VnodeTable::number_of(number, at)));
            cells.any(|cell| cell.is_closed()).then_some(ring.size)
        })
    }

    /// A [closed](Self::closed) ring whose rows have yet to move to the ring `current`.
    #[doc(hidden)]
    pub fn closed_except(&self, current: RingSize) -> Option<RingSize> {
        self.closed().find(|ring| *ring != current)
    }

    /// The latest ring whose partition ids have been cleared of other rings' rows.
    #[doc(hidden)]
    pub fn cleared_ring(&self) -> RingSize {
        *self.cleared_ring.lock()
    }

    /// Sets the [cleared ring](Self::cleared_ring).
    #[doc(hidden)]
    pub fn set_cleared_ring(&self, size: RingSize) {
        *self.cleared_ring.lock() = size;
    }

    /// Removes the vnodes of the rings that are retired, or whose generation another ring has taken
    /// over. Returns false if one of them is in use.
    #[doc(hidden)]
    pub fn remove_unreachable(&self) -> bool {
        let rings = self.rings.iter().map_while(OnceLock::get).enumerate();
        let mut unreachable = rings.filter(|(_, ring)| !self.has(ring.size));
        unreachable.all(|(index, _)| {
            (0..self.count(index).unwrap_or(0))
                .map(|at| VnodeTable::number_of(index, at))
                .all(|number| self.remove(number).is_some() || self.is_vacant(number))
        })
    }

    /// Whether cells exist for the ring of this size.
    pub(crate) fn has(&self, size: RingSize) -> bool {
        let ring = self.ring_of(size.at(0));
        ring.is_some_and(|(_, ring)| ring.size == size)
    }

    fn ring_of(&self, partition: PartitionId) -> Option<(usize, &RingCells)> {
        let known = self
            .by_generation
            .get(usize::from(partition.generation()))?;
        let number = usize::from(known.load(Ordering::Acquire));
        Some((number, self.rings.get(number)?.get()?))
    }

    /// The number of the cell for a partition of a service, or [`NO_CELL`].
    pub(crate) fn number(&self, service: usize, partition: PartitionId) -> usize {
        let ring = self.ring_of(partition);
        let Some((number, ring)) = ring.filter(|(_, ring)| partition.number() < ring.size.get())
        else {
            return NO_CELL;
        };
        let at = service * usize::from(ring.size.get()) + usize::from(partition.number());
        VnodeTable::number_of(number, at)
    }

    /// Splits a cell number into its ring's index and its offset in that ring.
    pub(crate) fn place_of(number: usize) -> (usize, usize) {
        (number >> RING_SHIFT, number & ((1 << RING_SHIFT) - 1))
    }

    /// Builds a cell number; the inverse of [`place_of`](VnodeTable::place_of).
    pub(crate) fn number_of(ring: usize, at: usize) -> usize {
        ring << RING_SHIFT | at
    }

    /// The number of cells for a ring: one for each service and partition.
    pub(crate) fn count(&self, ring: usize) -> Option<usize> {
        let size = self.rings.get(ring)?.get()?.size;
        Some(self.services.load(Ordering::Acquire) * usize::from(size.get()))
    }

    fn cell(&self, number: usize) -> Option<&Mutex<VnodeCell>> {
        let (ring, at) = VnodeTable::place_of(number);
        let ring = self.rings.get(ring)?.get()?;
        // The ring size is a power of two.
        let size = usize::from(ring.size.get());
        let cells = ring.services.get(at >> size.trailing_zeros())?;
        let cells =
            cells.get_or_init(|| std::iter::repeat_with(Mutex::default).take(size).collect());
        cells.get(at & (size - 1))
    }

    /// The numbers of all cells, including those of retired rings.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> {
        let rings = (0..RINGS_MAX).map_while(|ring| Some((ring, self.count(ring)?)));
        rings.flat_map(|(ring, count)| (0..count).map(move |at| VnodeTable::number_of(ring, at)))
    }

    /// The index of the service that a cell belongs to.
    pub fn service_of(&self, number: usize) -> usize {
        let (ring, at) = VnodeTable::place_of(number);
        let ring = self.rings.get(ring).and_then(OnceLock::get);
        ring.map_or(0, |ring| at / usize::from(ring.size.get()))
    }

    /// The partition of the cell with this number; `None` if there is no such cell.
    pub fn partition_of(&self, number: usize) -> Option<PartitionId> {
        let (ring, at) = VnodeTable::place_of(number);
        let size = self.rings.get(ring).and_then(OnceLock::get)?.size;
        let number = u16::try_from(at % usize::from(size.get())).ok()?;
        Some(size.at(number))
    }

    /// Whether the cell (a vnode's storage slot) with this number has no vnode. A cell whose vnode
    /// is currently running on a thread is not vacant.
    pub fn is_vacant(&self, number: usize) -> bool {
        self.lock(number)
            .is_none_or(|cell| cell.location.is_empty())
    }

    /// Permanently removes a vnode from its cell, if it is there.
    pub fn remove(&self, number: usize) -> Option<Box<Vnode>> {
        let mut cell = self.lock(number)?;
        let vnode = cell.location.remove()?;
        cell.snapshot.figures = Figures::default();
        Some(vnode)
    }

    /// Puts a new vnode in its cell.
    pub fn place(&self, number: usize, vnode: Vnode) {
        if let Some(mut cell) = self.lock(number) {
            cell.put_back(Box::new(vnode));
        }
    }

    /// Snapshots of all cells of a ring.
    pub fn views(&self, size: RingSize) -> impl Iterator<Item = CellView> {
        let cells = self
            .services()
            .flat_map(move |service| size.partitions().map(move |partition| (service, partition)));
        cells.filter_map(|(service, partition)| {
            let cell = self.lock(self.number(service, partition))?;
            Some(CellView {
                service,
                partition,
                figures: cell.figures().clone(),
                mailbox: cell.mailbox.len(),
                lent: cell.location.is_on_pool(),
                owned: cell.is_owned(),
            })
        })
    }

    /// Whether no vnode is running or has queued work.
    pub fn idle(&self) -> bool {
        let mut cells = self.numbers().filter_map(|number| self.lock(number));
        cells.all(|cell| {
            let here = !cell.is_taken() || cell.location.is_empty();
            here && cell.mailbox.is_empty()
        })
    }

    /// Notifies a guest of its partition's [new owner](VnodeCell::set_new_owner), at most once, and
    /// then stops the guest. A later command restarts the guest. Returns false if the vnode is in
    /// use; the caller must then retry.
    #[must_use = "false means that the guest was not notified; retry the call"]
    pub fn finish_handoff(&self, number: usize, budget: Duration) -> bool {
        let cell = self.lock(number);
        let Some(mut cell) = cell.filter(|cell| cell.has_unannounced_owner()) else {
            return true;
        };
        let Some(vnode) = cell.location.take() else {
            return false;
        };
        let owner = cell.unannounced_owner.take();
        drop(cell);
        self.lend(number, vnode, |vnode| {
            let Some(owner) = owner.filter(|_| !vnode.service().is_strong()) else {
                return;
            };
            // The handoff is already done, so the hook's result is ignored.
            drop(vnode.hear(&Hook::HandoffFinished(owner.to_string()), budget));
            vnode.terminate("another node serves the partition", budget);
            vnode.rest();
        });
        true
    }

    /// Runs `act` on a vnode, bypassing its mailbox, if the vnode is in its cell. The caller must
    /// wake the cell afterwards.
    pub fn with<T>(&self, number: usize, act: impl FnOnce(&mut Vnode) -> T) -> Option<T> {
        let vnode = self.lock(number)?.location.take()?;
        Some(self.lend(number, vnode, act))
    }

    /// Like [`VnodeTable::with`], but returns `None` if the vnode is reserved for a change of guest
    /// version or a resize. Used for background work.
    pub(crate) fn with_unreserved<T>(
        &self,
        number: usize,
        act: impl FnOnce(&mut Vnode) -> T,
    ) -> Option<T> {
        let cell = self.lock(number).filter(|cell| !cell.is_reserved());
        let vnode = cell.and_then(|mut cell| cell.location.take())?;
        Some(self.lend(number, vnode, act))
    }

    fn lend<T>(
        &self,
        number: usize,
        mut vnode: Box<Vnode>,
        act: impl FnOnce(&mut Vnode) -> T,
    ) -> T {
        let done = act(&mut vnode);
        if let Some(mut cell) = self.lock(number) {
            cell.put_back(vnode);
        }
        done
    }

    /// Permanently takes a vnode from its cell, if it is there, and terminates its guest with
    /// `reason`.
    pub(crate) fn terminate(&self, number: usize, reason: &str, budget: Duration) {
        let vnode = self.lock(number).and_then(|mut cell| cell.location.take());
        if let Some(mut vnode) = vnode {
            vnode.terminate(reason, budget);
        }
    }

    /// Locks a cell. Hold the lock only briefly, and never while running a guest.
    pub fn lock(&self, number: usize) -> Option<MutexGuard<'_, VnodeCell>> {
        let cell = self.cell(number)?;
        Some(cell.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::cell::Location;

    #[test]
    fn handoff_cannot_finish_while_the_vnode_is_in_use_unless_the_sender_regains_ownership() {
        let size = RingSize::new(16).unwrap();
        let cells = VnodeTable::new(1, size);
        let number = cells.number(0, size.at(3));
        let owner = "b@test".parse().unwrap();
        let finish = || cells.finish_handoff(number, Duration::ZERO);
        cells.lock(number).unwrap().set_new_owner(&owner);
        assert!(finish(), "a vacant cell has no guest to notify");
        cells.lock(number).unwrap().location = Location::TAKEN;
        cells.lock(number).unwrap().set_new_owner(&owner);
        assert!(!finish());
        assert!(!finish(), "a failed attempt keeps the new owner");
        cells.lock(number).unwrap().own();
        assert!(finish());
    }

    #[test]
    fn vnode_table_indexes_stay_unique_across_ring_resizes() {
        let first = RingSize::new(16).unwrap();
        let second = first.next_generation(32).unwrap();
        let third = second.next_generation(16).unwrap();
        let cells = VnodeTable::new(2, first);
        assert_eq!(
            cells.number(0, second.at(1)),
            NO_CELL,
            "ring not opened yet"
        );
        assert!(cells.open(second) && cells.open(third) && cells.open(first));
        let mut numbers: Vec<usize> = Vec::new();
        for size in [first, second, third] {
            for service in 0..2 {
                for partition in size.partitions() {
                    let number = cells.number(service, partition);
                    assert!(cells.is_vacant(number) && cells.lock(number).is_some());
                    assert_eq!(cells.service_of(number), service);
                    numbers.push(number);
                }
            }
        }
        assert!(numbers.is_sorted());
        assert_eq!(numbers, cells.numbers().collect::<Vec<_>>());
        numbers.dedup();
        assert_eq!(numbers.len(), 2 * (16 + 32 + 16));
    }

    #[test]
    fn vnode_table_is_idle_unless_a_thread_has_taken_a_vnode_from_it() {
        let first = RingSize::new(8).unwrap();
        let cells = VnodeTable::new(1, first);
        assert!(cells.open(first.next_generation(16).unwrap()));
        assert!(cells.idle(), "cells without vnodes must be idle");
        cells.lock(0).unwrap().location = Location::TAKEN;
        assert!(!cells.idle(), "a taken vnode must not count as idle");
    }

    #[test]
    fn vnode_table_refuses_a_new_ring_after_the_maximum_number_of_resizes() {
        let mut size = RingSize::new(8).unwrap();
        let cells = VnodeTable::new(1, size);
        cells.retire(size);
        let mut made = 1;
        loop {
            size = size.next_generation(u32::from(24 - size.get())).unwrap();
            if !cells.open(size) {
                break;
            }
            assert!(cells.has(size));
            cells.retire(size);
            assert!(!cells.has(size));
            made += 1;
        }
        assert_eq!(made, RINGS_MAX);
    }
}
