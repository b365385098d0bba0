//! The instances in which one guest version runs its procedures, and the bounds on those.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use vnode_access::lanes::Lanes;
use vnode_wasm::app::ProcedureInstance;

/// How many procedures may have an instance of their own at once.
const PRIVATE_MAX: usize = 8;
/// How long a procedure stays away from the shared instances after it has failed in one.
const ISOLATED_FOR: Duration = Duration::from_secs(2);
/// The memory of all unfinished procedures, as their [`Reservation`]s count it.
const BYTES_MAX: usize = 256 << 20;
/// Further memory for the clients that hold little, so that one client cannot lock the others out.
const SPARE_BYTES: usize = 32 << 20;
const LITTLE_BYTES: usize = 2 << 20;
/// Clients are counted in this many groups, by a hash of their address, which needs no lock.
const GROUPS: usize = 256;

/// See the module's description.
pub struct ProcedurePool {
    /// Two for each executor. The second is for procedures that have been concurrent: a long stream
    /// cannot be replayed, so the failures of other procedures must not discard its instance.
    slots: Vec<Mutex<Slot>>,
    private: Arc<Semaphore>,
    clients: Lanes,
    /// What is known about each procedure, by number.
    habits: Mutex<BTreeMap<u16, Habits>>,
    usage: Arc<Usage>,
}

/// The reserved bytes.
struct Usage {
    all: AtomicUsize,
    groups: [AtomicUsize; GROUPS],
}

impl Usage {
    #[expect(clippy::indexing_slicing, reason = "every `u8` is below `GROUPS`")]
    fn of(&self, group: u8) -> &AtomicUsize {
        &self.groups[usize::from(group)]
    }
}

#[derive(Clone, Copy, Default)]
struct Habits {
    /// Until when the procedure gets an instance of its own.
    isolated_until: Option<Instant>,
    is_concurrent: bool,
}

#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) instance: Option<Box<ProcedureInstance>>,
    /// The number of instances that the slot has had.
    pub(crate) generation: u64,
}

/// The memory that one procedure holds.
pub struct Reservation {
    usage: Arc<Usage>,
    group: u8,
    bytes: usize,
}

impl ProcedurePool {
    pub(crate) fn new(executors: usize) -> ProcedurePool {
        ProcedurePool {
            slots: std::iter::repeat_with(Mutex::default)
                .take(2 * executors)
                .collect(),
            private: Arc::new(Semaphore::new(PRIVATE_MAX)),
            clients: Lanes::default(),
            habits: Mutex::default(),
            usage: Arc::new(Usage {
                all: AtomicUsize::new(0),
                groups: [const { AtomicUsize::new(0) }; GROUPS],
            }),
        }
    }

    pub(crate) fn slot(&self, slot: usize) -> Option<MutexGuard<'_, Slot>> {
        self.slots.get(slot).map(Mutex::lock)
    }

    /// Gives an idle instance to a slot that has none. Starting one may take longer than an
    /// executor can wait.
    pub(crate) fn offer(&self, instance: Box<ProcedureInstance>, preferred: Option<usize>) {
        let preferred = preferred.and_then(|slot| self.slots.get(slot));
        let slots = preferred.into_iter().chain(self.slots.iter().step_by(2));
        let mut slots = slots.filter_map(Mutex::try_lock);
        if let Some(mut slot) = slots.find(|slot| slot.instance.is_none()) {
            slot.generation += 1;
            slot.instance = Some(instance);
        }
    }

    /// Waits until a procedure may have an instance of its own. Clients take turns.
    pub async fn private_permit(&self, client: &str) -> Option<OwnedSemaphorePermit> {
        let _lane = self.clients.enter(client).await;
        Arc::clone(&self.private).acquire_owned().await.ok()
    }

    /// Whether a procedure that needs an instance of its own has to wait.
    pub fn is_crowded(&self) -> bool {
        self.private.available_permits() == 0
    }

    /// Keeps a procedure away from the shared instances for a while, so that one that is slow or
    /// traps neither blocks the executors nor makes the other procedures replay.
    pub fn isolate(&self, number: u16) {
        self.habits.lock().entry(number).or_default().isolated_until =
            Some(Instant::now() + ISOLATED_FOR);
    }

    /// Records that a procedure has begun an operation.
    pub fn note_concurrent(&self, number: u16) {
        self.habits.lock().entry(number).or_default().is_concurrent = true;
    }

    /// A procedure's slot on an executor, and whether it must start in an instance of its own.
    pub fn place(&self, number: u16, executor: usize) -> (usize, bool) {
        let habits = self.habits.lock().get(&number).copied().unwrap_or_default();
        let is_isolated = habits
            .isolated_until
            .is_some_and(|until| Instant::now() < until);
        (
            2 * executor + usize::from(habits.is_concurrent),
            is_isolated,
        )
    }

    /// Whether procedures should give up the memory that they can do without.
    pub fn is_short_of_memory(&self) -> bool {
        self.usage.all.load(Relaxed) > BYTES_MAX / 4
    }

    /// An empty reservation, for a web client if it has an address.
    pub fn reserve(&self, address: Option<IpAddr>) -> Reservation {
        let [group, ..] = BuildHasherDefault::<DefaultHasher>::new()
            .hash_one(address)
            .to_le_bytes();
        Reservation {
            usage: Arc::clone(&self.usage),
            group,
            bytes: 0,
        }
    }
}

impl Reservation {
    /// An empty reservation for the same client.
    #[must_use]
    pub fn another(&self) -> Reservation {
        Reservation {
            usage: Arc::clone(&self.usage),
            group: self.group,
            bytes: 0,
        }
    }

    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds to the reservation. Returns false if the procedures now hold too much.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let own = self.usage.of(self.group).fetch_add(bytes, Relaxed) + bytes;
        let spare = if own <= LITTLE_BYTES { SPARE_BYTES } else { 0 };
        self.usage.all.fetch_add(bytes, Relaxed) + bytes <= BYTES_MAX + spare
    }

    /// Sets the reservation. Returns false if it has grown, and the procedures now hold too much.
    #[must_use]
    pub fn resize(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes {
            return self.grow(bytes - self.bytes);
        }
        self.usage
            .of(self.group)
            .fetch_sub(self.bytes - bytes, Relaxed);
        self.usage.all.fetch_sub(self.bytes - bytes, Relaxed);
        self.bytes = bytes;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.of(self.group).fetch_sub(self.bytes, Relaxed);
        self.usage.all.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_fills_the_pool_leaves_room_for_the_small_procedures_of_others() {
        let pool = ProcedurePool::new(1);
        let reserve = |host| pool.reserve(Some(IpAddr::from([192, 0, 2, host])));
        let mut large = reserve(1);
        assert!(large.grow(BYTES_MAX) && !reserve(1).grow(1));
        assert!(reserve(2).grow(LITTLE_BYTES) && !reserve(2).grow(LITTLE_BYTES + 1));
    }
}
