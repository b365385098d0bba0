//! A first-come, first-served queue for each key, such as a user or a client address.
//!
//! A task that holds its key's lane while it waits for a shared resource makes the keys take turns:
//! each key then has at most one task in the resource's own queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// The queues of the keys that have tasks. Each is a fair mutex.
#[derive(Default)]
pub struct Lanes(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

/// Held by the first task of a key. Dropping it lets the key's next task proceed.
pub struct Lane {
    _first: OwnedMutexGuard<()>,
}

impl Lanes {
    /// Waits until the earlier tasks of `key` have finished.
    pub async fn enter(&self, key: &str) -> Lane {
        wait(self.queue_of(key)).await
    }

    /// Like [`Lanes::enter`], but returns `None` at once if `key` already has `max` tasks.
    pub async fn try_enter(&self, key: &str, max: usize) -> Option<Lane> {
        let queue = self.queue_of(key);
        if Arc::strong_count(&queue) > max {
            return None;
        }
        Some(wait(queue).await)
    }

    fn queue_of(&self, key: &str) -> Arc<Mutex<()>> {
        let mut queues = self.0.lock();
        queues.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::default();
            queues.insert(key.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}

async fn wait(queue: Arc<Mutex<()>>) -> Lane {
    let _first = queue.lock_owned().await;
    Lane { _first }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_lane_refuses_only_its_own_key() {
        let lanes = Lanes::default();
        let first = lanes.try_enter("a", 1).await.unwrap();
        assert!(lanes.try_enter("a", 1).await.is_none());
        assert!(lanes.try_enter("b", 1).await.is_some());
        drop(first);
        assert!(lanes.try_enter("a", 1).await.is_some());
    }
}
