//! Counts the lookups and removals of a service's keys, for `INFO`.

use std::sync::atomic::{AtomicU64, Ordering};

/// Something that happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyEvent {
    /// A read-only command has found the key.
    Hit,
    /// A read-only command has not found the key.
    Miss,
    /// The guest has deleted the key to make room.
    Evicted,
    /// The guest has deleted the key at its deadline. The host counts its own removals elsewhere.
    Expired,
}

/// The counters of one service on one node.
#[derive(Debug, Default)]
pub struct KeyspaceCounters([AtomicU64; 4]);

impl KeyspaceCounters {
    /// Counts one event.
    pub fn count(&self, event: KeyEvent) {
        self.of(event).fetch_add(1, Ordering::Relaxed);
    }

    /// How often an event has happened.
    pub fn total(&self, event: KeyEvent) -> u64 {
        self.of(event).load(Ordering::Relaxed)
    }

    fn of(&self, event: KeyEvent) -> &AtomicU64 {
        let [hits, misses, evicted, expired] = &self.0;
        match event {
            KeyEvent::Hit => hits,
            KeyEvent::Miss => misses,
            KeyEvent::Evicted => evicted,
            KeyEvent::Expired => expired,
        }
    }
}
