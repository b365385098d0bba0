//! A queue with a limit in bytes, whose producers never wait.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum bytes queued for one subscriber or peer.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Items are added to a batch until its size in bytes exceeds this limit.
const BATCH_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    has_items: Notify,
    has_overflowed: Notify,
}

struct State<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
    has_overflowed: bool,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Queue<T> {
        Queue {
            state: Mutex::new(State {
                items: VecDeque::new(),
                bytes: 0,
                has_overflowed: false,
            }),
            has_items: Notify::new(),
            has_overflowed: Notify::new(),
        }
    }

    /// Returns false, and drops the item, if the queue is full.
    pub(super) fn push(&self, item: T, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if state.bytes + bytes > BYTES_MAX {
            state.has_overflowed = true;
            self.has_overflowed.notify_one();
            return false;
        }
        state.bytes += bytes;
        state.items.push_back((item, bytes));
        self.has_items.notify_one();
        true
    }

    /// Waits for the next items. Cancel-safe.
    pub(super) async fn next_batch(&self) -> Vec<T> {
        loop {
            let (mut batch, mut taken) = (Vec::new(), 0);
            {
                let mut state = self.state.lock();
                while taken <= BATCH_BYTES_MAX
                    && let Some((item, bytes)) = state.items.pop_front()
                {
                    batch.push(item);
                    taken += bytes;
                }
                state.bytes -= taken;
            }
            if !batch.is_empty() {
                return batch;
            }
            self.has_items.notified().await;
        }
    }

    /// Waits until an item has been dropped because the queue was full.
    pub(super) async fn overflowed(&self) {
        while !self.state.lock().has_overflowed {
            self.has_overflowed.notified().await;
        }
    }
}
