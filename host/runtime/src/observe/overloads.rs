//! Finds the vnodes that keep refusing requests because they have too many.
//!
//! A single burst of refusals, such as the timeouts after a pause, is not an overload.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode::request::Request;
use vnode_ring::PartitionId;

/// How long a vnode must keep refusing requests to count as overloaded.
const LASTS_MIN: Duration = Duration::from_secs(3);
/// An overload ends after this long without a refusal.
const GAP_MAX: Duration = Duration::from_secs(2);

/// A vnode that keeps refusing requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overload {
    /// The index of the vnode's service.
    pub service: usize,
    /// The vnode's partition.
    pub partition: PartitionId,
    /// The number of requests that the vnode has refused during this overload.
    pub refused: u64,
}

/// A series of refusals without a long gap.
struct Series {
    first: Instant,
    last: Instant,
    refused: u64,
}

/// The recent refusals of this node's vnodes.
#[derive(Default)]
pub(crate) struct Overloads(Mutex<BTreeMap<(u16, PartitionId), Series>>);

impl Overloads {
    /// Records that a request found its mailbox full, or timed out in it.
    #[cold]
    pub(crate) fn note(&self, request: &Request) {
        let now = Instant::now();
        let new = || Series {
            first: now,
            last: now,
            refused: 0,
        };
        let mut all = self.0.lock();
        let vnode = (request.service, request.partition);
        let series = all.entry(vnode).or_insert_with(new);
        if now > series.last + GAP_MAX {
            *series = new();
        }
        (series.last, series.refused) = (now, series.refused + 1);
    }

    /// The vnodes that are overloaded now, ordered by service.
    pub(super) fn current(&self) -> Vec<Overload> {
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.retain(|_, series| now <= series.last + GAP_MAX);
        let lasting = all
            .iter()
            .filter(|(_, one)| one.last >= one.first + LASTS_MIN);
        let overloads = lasting.map(|(&(service, partition), series)| Overload {
            service: service.into(),
            partition,
            refused: series.refused,
        });
        overloads.collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::scheduler::cell::tests::request;

    #[tokio::test(start_paused = true)]
    async fn only_refusals_that_continue_are_an_overload() {
        let overloads = Overloads::default();
        let refused = || Vec::from_iter(overloads.current().iter().map(|one| one.refused));
        (0..1000).for_each(|id| overloads.note(&request(id)));
        advance(LASTS_MIN).await;
        for _ in 0..3 {
            overloads.note(&request(0));
            assert!(refused().is_empty());
            advance(Duration::from_secs(1)).await;
        }
        overloads.note(&request(0));
        assert_eq!(refused(), [4]);
        advance(2 * GAP_MAX).await;
        assert!(refused().is_empty());
    }
}
