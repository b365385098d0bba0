//! The live queries of this node, and the tags that each has read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// All live queries.
#[derive(Default)]
pub(super) struct Dependents(Mutex<State>);

#[derive(Default)]
struct State {
    queries: BTreeMap<u64, Query>,
    /// Pairs of a tag's hash and a query that has read it.
    reads: BTreeSet<(u64, u64)>,
    next_number: u64,
}

struct Query {
    /// The tags that it has read since its last run began.
    tags: Vec<u64>,
    /// How often a run has been requested.
    requests: u64,
    signal: Arc<Notify>,
}

impl Query {
    fn request(&mut self) -> u64 {
        self.requests += 1;
        self.signal.notify_one();
        self.requests
    }
}

impl Dependents {
    /// Requests a run of each query that has read this tag.
    pub(super) fn on_change(&self, hash: u64) {
        let State { queries, reads, .. } = &mut *self.0.lock();
        for (_, number) in reads.range((hash, 0)..=(hash, u64::MAX)) {
            queries.get_mut(number).map(Query::request);
        }
    }

    /// Requests a run of every query.
    pub(super) fn recheck(&self) {
        for query in self.0.lock().queries.values_mut() {
            query.request();
        }
    }
}

/// What one live query depends on. Requests for a run are numbered; a run that begins after a
/// request sees every change that was committed before it.
pub struct Dependencies {
    all: Arc<Dependents>,
    number: u64,
    signal: Arc<Notify>,
}

impl Dependencies {
    pub(super) fn new(all: &Arc<Dependents>) -> Dependencies {
        let (mut state, signal) = (all.0.lock(), Arc::<Notify>::default());
        let number = state.next_number;
        state.next_number += 1;
        let query = Query {
            tags: Vec::new(),
            requests: 0,
            signal: Arc::clone(&signal),
        };
        state.queries.insert(number, query);
        Dependencies {
            all: Arc::clone(all),
            number,
            signal,
        }
    }

    /// Requests a run, and returns the request's number.
    pub fn request(&self) -> u64 {
        let mut state = self.all.0.lock();
        state
            .queries
            .get_mut(&self.number)
            .map_or(0, Query::request)
    }

    /// The number of the latest request.
    pub fn requests(&self) -> u64 {
        let state = self.all.0.lock();
        state
            .queries
            .get(&self.number)
            .map_or(0, |query| query.requests)
    }

    /// Waits for a request after the one with the number `served`.
    pub async fn requested_after(&self, served: u64) {
        while self.requests() <= served {
            self.signal.notified().await;
        }
    }

    /// Forgets the reads of the last run, and returns the latest request that the new one serves.
    pub fn begin_run(&self) -> u64 {
        let State { queries, reads, .. } = &mut *self.all.0.lock();
        let Some(query) = queries.get_mut(&self.number) else {
            return 0;
        };
        for hash in query.tags.drain(..) {
            reads.remove(&(hash, self.number));
        }
        query.requests
    }

    /// Records a read before it is sent, so that no later change is missed.
    pub(crate) fn will_read(&self, hash: u64) {
        let State { queries, reads, .. } = &mut *self.all.0.lock();
        if let Some(query) = queries.get_mut(&self.number)
            && reads.insert((hash, self.number))
        {
            query.tags.push(hash);
        }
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
        assert!(state.queries.is_empty() && state.reads.is_empty());
    }
}
