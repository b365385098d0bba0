//! A limit on memory that many clients share, and that no single one can exhaust.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Further memory for the clients that hold little, so that one client cannot lock the others out.
const SPARE_BYTES: usize = 32 << 20;
const LITTLE_BYTES: usize = 2 << 20;
/// Clients are counted in this many groups, by a hash of their address, which needs no lock.
const GROUPS: usize = 256;

/// The limit and its use.
pub struct MemoryBudget(Arc<Usage>);

/// The reserved bytes.
struct Usage {
    bytes_max: usize,
    all: AtomicUsize,
    groups: [AtomicUsize; GROUPS],
}

impl Usage {
    #[expect(clippy::indexing_slicing, reason = "every `u8` is below `GROUPS`")]
    fn of(&self, group: u8) -> &AtomicUsize {
        &self.groups[usize::from(group)]
    }
}

/// The memory that one procedure or value holds.
pub struct Reservation {
    usage: Arc<Usage>,
    group: u8,
    bytes: usize,
}

impl MemoryBudget {
    /// A budget of this size, plus a reserve for the clients that hold little.
    pub fn new(bytes_max: usize) -> MemoryBudget {
        MemoryBudget(Arc::new(Usage {
            bytes_max,
            all: AtomicUsize::new(0),
            groups: [const { AtomicUsize::new(0) }; GROUPS],
        }))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.all.load(Relaxed)
    }

    /// An empty reservation, for a web client if it has an address.
    pub fn reserve(&self, address: Option<IpAddr>) -> Reservation {
        let [group, ..] = BuildHasherDefault::<DefaultHasher>::new()
            .hash_one(address)
            .to_le_bytes();
        Reservation {
            usage: Arc::clone(&self.0),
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

    /// Adds to the reservation. Returns false if the budget is now exceeded.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let own = self.usage.of(self.group).fetch_add(bytes, Relaxed) + bytes;
        let spare = if own <= LITTLE_BYTES { SPARE_BYTES } else { 0 };
        self.usage.all.fetch_add(bytes, Relaxed) + bytes <= self.usage.bytes_max + spare
    }

    /// Sets the reservation. Returns false if it has grown, and the budget is now exceeded.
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
    fn an_address_that_fills_the_budget_leaves_a_little_for_each_other_one() {
        let budget = MemoryBudget::new(1 << 30);
        let reserve = |host| budget.reserve(Some(IpAddr::from([192, 0, 2, host])));
        let mut large = reserve(1);
        assert!(large.grow(1 << 30) && !reserve(1).grow(1));
        assert!(reserve(2).grow(LITTLE_BYTES) && !reserve(2).grow(LITTLE_BYTES + 1));
    }
}
