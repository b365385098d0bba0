//! The publications that wait for one subscriber or peer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Channel;
use super::backlog::{Backlog, Charge};

/// Items are added to a batch until its size in bytes exceeds this limit.
const BATCH_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    has_items: Notify,
    has_overflowed: Notify,
    /// The number of queues of this node whose readers are behind.
    behind: Arc<AtomicUsize>,
}

struct State<T> {
    items: VecDeque<(T, Charge)>,
    backlog: Backlog,
    has_overflowed: bool,
}

impl<T> Queue<T> {
    pub(super) fn new(behind: &Arc<AtomicUsize>) -> Queue<T> {
        Queue {
            state: Mutex::new(State {
                items: VecDeque::new(),
                backlog: Backlog::new(Instant::now()),
                has_overflowed: false,
            }),
            has_items: Notify::new(),
            has_overflowed: Notify::new(),
            behind: Arc::clone(behind),
        }
    }

    /// Queues an item of some size and channel. Returns false, and drops the item, if the reader
    /// has stalled or the queue is full.
    pub(super) fn push(&self, item: T, size: (usize, Option<&Channel>), now: Instant) -> bool {
        let mut state = self.state.lock();
        let was_behind = state.backlog.is_behind();
        let Some(charge) = state.backlog.add(size, now) else {
            state.has_overflowed = true;
            self.has_overflowed.notify_one();
            return false;
        };
        if state.backlog.is_behind() && !was_behind {
            self.behind.fetch_add(1, Ordering::Relaxed);
        }
        state.items.push_back((item, charge));
        self.has_items.notify_one();
        true
    }

    pub(super) fn bytes(&self) -> usize {
        self.state.lock().backlog.bytes()
    }

    pub(super) fn is_congested(&self, channel: &[u8], now: Instant) -> bool {
        self.state.lock().backlog.is_congested(channel, now)
    }

    /// Waits for the next items. Cancel-safe.
    pub(super) async fn next_batch(&self) -> Vec<T> {
        loop {
            let batch = self.take_batch();
            if !batch.is_empty() {
                return batch;
            }
            self.has_items.notified().await;
        }
    }

    fn take_batch(&self) -> Vec<T> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let (mut batch, mut taken, was_behind) = (Vec::new(), 0, state.backlog.is_behind());
        while taken <= BATCH_BYTES_MAX
            && let Some((item, charge)) = state.items.pop_front()
        {
            batch.push(item);
            taken += charge.bytes;
            state.backlog.remove(charge, now);
        }
        if was_behind && !state.backlog.is_behind() {
            self.behind.fetch_sub(1, Ordering::Relaxed);
        }
        batch
    }

    /// Waits until an item has been dropped.
    pub(super) async fn overflowed(&self) {
        while !self.state.lock().has_overflowed {
            self.has_overflowed.notified().await;
        }
    }
}

impl<T> Drop for Queue<T> {
    fn drop(&mut self) {
        if self.state.get_mut().backlog.is_behind() {
            self.behind.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
