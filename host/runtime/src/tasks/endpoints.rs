//! Shares a service's slots for HTTP requests among its endpoints, so that an endpoint that hangs
//! delays only its own requests. This module does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of requests in progress to one endpoint.
const ENDPOINT_SLOTS: usize = 32;
/// The maximum number of requests in progress across all endpoints of one service. An endpoint with
/// no request in progress may start one even at this limit.
const SHARED_SLOTS: usize = 128;

/// An allowed URL prefix.
pub(super) type Endpoint = Arc<str>;

struct Queue<K> {
    running: usize,
    waiting: VecDeque<K>,
}

/// What happens to a request that is [added](Endpoints::add).
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Added {
    /// The request may start now. It holds a concurrency slot until [`Endpoints::finish`] is
    /// called.
    Started,
    /// The request waits until [`Endpoints::start_next`] returns it.
    Queued,
    /// The request is already waiting or in progress.
    Known,
}

/// The requests of one service that are in progress or wait for a slot, identified by `K`.
pub(super) struct Endpoints<K, T> {
    queues: BTreeMap<Endpoint, Queue<K>>,
    /// The requests that wait or are in progress, each with the data that it was last added with.
    known: BTreeMap<K, T>,
    running: usize,
}

impl<K, T> Default for Endpoints<K, T> {
    fn default() -> Self {
        Endpoints {
            queues: BTreeMap::new(),
            known: BTreeMap::new(),
            running: 0,
        }
    }
}

/// Whether an HTTP endpoint may start another request. `own` is the number of request slots that it
/// holds, and `all` is the number that all endpoints hold. An endpoint must hold fewer than
/// `ENDPOINT_SLOTS`, and fewer slots than are free, so that one that hangs leaves slots for the
/// others. It may always take its first slot.
fn may_start(own: usize, all: usize) -> bool {
    own == 0 || own < ENDPOINT_SLOTS.min(SHARED_SLOTS.saturating_sub(all))
}

impl<K: Copy + Ord, T: Copy> Endpoints<K, T> {
    /// Adds a request. If the request is already known, only replaces its `item`.
    pub(super) fn add(&mut self, endpoint: &Endpoint, key: K, item: T) -> Added {
        if self.known.insert(key, item).is_some() {
            return Added::Known;
        }
        let queue = self.queues.entry(Arc::clone(endpoint)).or_insert(Queue {
            running: 0,
            waiting: VecDeque::new(),
        });
        if queue.waiting.is_empty() && may_start(queue.running, self.running) {
            queue.running += 1;
            self.running += 1;
            return Added::Started;
        }
        queue.waiting.push_back(key);
        Added::Queued
    }

    /// Starts the oldest waiting request of the endpoint that has the fewest requests in progress,
    /// if the concurrency limit allows it.
    pub(super) fn start_next(&mut self) -> Option<(Endpoint, K, T)> {
        let waiting = (self.queues.iter_mut()).filter(|(_, queue)| !queue.waiting.is_empty());
        let (endpoint, queue) = waiting.min_by_key(|(_, queue)| queue.running)?;
        let has_slot = may_start(queue.running, self.running);
        let key = queue.waiting.pop_front_if(|_| has_slot)?;
        let item = *self.known.get(&key)?;
        queue.running += 1;
        self.running += 1;
        Some((Arc::clone(endpoint), key, item))
    }

    /// Frees the slot of a request.
    pub(super) fn finish(&mut self, endpoint: &Endpoint, key: K) {
        self.known.remove(&key);
        self.running -= 1;
        if let Some(queue) = self.queues.get_mut(endpoint) {
            queue.running -= 1;
            if queue.running == 0 && queue.waiting.is_empty() {
                self.queues.remove(endpoint);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    #[test]
    fn request_to_a_healthy_endpoint_starts_at_once_however_many_endpoints_hang() {
        let mut endpoints = Endpoints::default();
        for hung in 0..31 {
            for nth in 0..100 {
                endpoints.add(&hung.to_string().into(), (hung, nth), ());
            }
            let healthy = "healthy".into();
            assert_eq!(endpoints.add(&healthy, (99, 0), ()), Added::Started);
            assert_eq!(endpoints.add(&healthy, (99, 0), ()), Added::Known);
            endpoints.finish(&healthy, (99, 0));
        }
        assert!(endpoints.running < SHARED_SLOTS + 31);
    }

    proptest! {
        #[test]
        fn requests_to_each_endpoint_start_exactly_once_and_in_the_order_they_were_queued(
            steps in prop::collection::vec((0..8_usize, prop::option::weighted(0.3, any::<Index>())), 0..600),
        ) {
            let mut endpoints = Endpoints::default();
            let (mut running, mut started) = (Vec::new(), BTreeMap::<Endpoint, Vec<usize>>::new());
            let mut steps = steps.into_iter().enumerate();
            let mut added = 0;
            loop {
                let (mut begun, mut finished) = (Vec::new(), Some(0));
                if let Some((key, (endpoint, finishes))) = steps.next() {
                    let endpoint = endpoint.to_string().into();
                    if endpoints.add(&endpoint, key, ()) == Added::Started {
                        begun.push((endpoint, key, ()));
                    }
                    added += 1;
                    finished = finishes.map(|nth| nth.index(running.len().max(1)));
                } else if running.is_empty() {
                    break;
                }
                if let Some(nth) = finished.filter(|_| !running.is_empty()) {
                    let (endpoint, key) = running.swap_remove(nth);
                    endpoints.finish(&endpoint, key);
                    begun.extend(std::iter::from_fn(|| endpoints.start_next()));
                }
                for (endpoint, key, ()) in begun {
                    started.entry(Arc::clone(&endpoint)).or_default().push(key);
                    running.push((endpoint, key));
                }
                prop_assert!(endpoints.queues.values().all(|one| one.running <= ENDPOINT_SLOTS));
            }
            prop_assert!(started.values().all(|keys| keys.is_sorted_by(|a, b| a < b)));
            prop_assert_eq!(started.values().map(Vec::len).sum::<usize>(), added);
            prop_assert!(endpoints.queues.is_empty() && endpoints.known.is_empty());
        }
    }
}
