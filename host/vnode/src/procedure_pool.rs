//! The instances in which one guest version runs its procedures, and the bounds on those.

use std::collections::BTreeMap;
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

/// See the module's description.
pub struct ProcedurePool {
    /// One for each executor.
    slots: Vec<Mutex<Slot>>,
    private: Arc<Semaphore>,
    clients: Lanes,
    /// Until when each procedure, by number, gets an instance of its own.
    isolated: Mutex<BTreeMap<u16, Instant>>,
    bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) instance: Option<Box<ProcedureInstance>>,
    /// The number of instances that the slot has had.
    pub(crate) generation: u64,
}

/// The memory that one procedure holds.
pub struct Reservation {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl ProcedurePool {
    pub(crate) fn new(executors: usize) -> ProcedurePool {
        ProcedurePool {
            slots: std::iter::repeat_with(Mutex::default)
                .take(executors)
                .collect(),
            private: Arc::new(Semaphore::new(PRIVATE_MAX)),
            clients: Lanes::default(),
            isolated: Mutex::default(),
            bytes: Arc::default(),
        }
    }

    pub(crate) fn slot(&self, executor: usize) -> Option<MutexGuard<'_, Slot>> {
        self.slots.get(executor).map(Mutex::lock)
    }

    /// Gives an idle instance to an executor that has none. Starting one may take longer than an
    /// executor can wait.
    pub(crate) fn offer(&self, instance: Box<ProcedureInstance>) {
        let mut slots = self.slots.iter().filter_map(Mutex::try_lock);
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

    /// Keeps a procedure away from the shared instances for a while, so that one that is slow or
    /// traps neither blocks the executors nor makes the other procedures replay.
    pub fn isolate(&self, number: u16) {
        self.isolated
            .lock()
            .insert(number, Instant::now() + ISOLATED_FOR);
    }

    /// Whether a procedure must run in an instance of its own.
    pub fn is_isolated(&self, number: u16) -> bool {
        let isolated = self.isolated.lock();
        isolated
            .get(&number)
            .is_some_and(|until| Instant::now() < *until)
    }

    /// An empty reservation.
    pub fn reserve(&self) -> Reservation {
        Reservation {
            all: Arc::clone(&self.bytes),
            bytes: 0,
        }
    }
}

impl Reservation {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds to the reservation. Returns false if the procedures now hold too much.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        self.all.fetch_add(bytes, Relaxed) + bytes <= BYTES_MAX
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Relaxed);
    }
}
