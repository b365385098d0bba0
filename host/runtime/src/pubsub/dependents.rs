//! The live queries of this node, and the tags that each has read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::tag_index::TagIndex;

/// All live queries.
#[derive(Default)]
pub(super) struct Dependents(Mutex<State>);

#[derive(Default)]
struct State {
    queries: BTreeMap<u64, Arc<Query>>,
    /// The tags that each query has read since its last run began.
    reads: TagIndex<u64>,
    next_number: u64,
}

#[derive(Default)]
struct Query {
    /// How often a run has been requested.
    requests: AtomicU64,
    signal: Notify,
}

impl Query {
    fn request(&self) -> u64 {
        let number = self.requests.fetch_add(1, Ordering::SeqCst) + 1;
        self.signal.notify_one();
        number
    }
}

impl Dependents {
    /// Requests a run of each query that has read this tag.
    pub(super) fn on_change(&self, hash: u64) {
        let State { queries, reads, .. } = &*self.0.lock();
        for query in reads.waiters(hash).filter_map(|number| queries.get(number)) {
            query.request();
        }
    }

    /// Requests a run of every query.
    pub(super) fn recheck(&self) {
        for query in self.0.lock().queries.values() {
            query.request();
        }
    }
}

/// What one live query depends on. Requests for a run are numbered; a run that begins after a
/// request sees every change that was committed before it.
pub struct Dependencies {
    all: Arc<Dependents>,
    number: u64,
    query: Arc<Query>,
}

impl Dependencies {
    pub(super) fn new(all: &Arc<Dependents>) -> Dependencies {
        let (mut state, query) = (all.0.lock(), Arc::default());
        let number = state.next_number;
        state.next_number += 1;
        state.queries.insert(number, Arc::clone(&query));
        let all = Arc::clone(all);
        Dependencies { all, number, query }
    }

    /// Requests a run, and returns the request's number.
    pub fn request(&self) -> u64 {
        self.query.request()
    }

    /// The number of the latest request.
    pub fn requests(&self) -> u64 {
        self.query.requests.load(Ordering::SeqCst)
    }

    /// Waits for a request after the one with the number `served`.
    pub async fn requested_after(&self, served: u64) {
        while self.requests() <= served {
            self.query.signal.notified().await;
        }
    }

    /// Forgets the reads of the last run, and returns the latest request that the new one serves.
    pub fn begin_run(&self) -> u64 {
        self.all.0.lock().reads.forget(&self.number);
        self.requests()
    }

    /// Records a read before it is sent, so that no later change is missed.
    pub(crate) fn will_read(&self, hash: u64) {
        self.all.0.lock().reads.watch(&self.number, hash);
    }
}

impl Drop for Dependencies {
    fn drop(&mut self) {
        self.begin_run();
        self.all.0.lock().queries.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_requests_a_run_of_the_queries_whose_last_run_has_read_its_tag() {
        let all = Arc::default();
        let (one, other) = (Dependencies::new(&all), Dependencies::new(&all));
        one.will_read(7);
        other.will_read(8);
        all.on_change(7);
        assert_eq!((one.begin_run(), other.requests()), (1, 0));
        all.on_change(7);
        all.recheck();
        assert_eq!((one.requests(), other.requests()), (2, 1));
        drop((one, other));
        let state = all.0.lock();
        assert!(state.queries.is_empty() && state.reads == TagIndex::default());
    }
}
