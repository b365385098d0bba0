//! Waits for the transactions across entities that are in flight.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vnode::failure::Failure;
use vnode::history::HistoryRequest;
use vnode::service::Service;
use vnode_replica::history::BucketSpan;
use vnode_ring::backoff::Backoff;
use vnode_runtime::{Runtime, join_all};

use crate::History;

/// Longer than an intent takes to resolve by itself, unless its deciding range is down.
const RESOLVED_WITHIN: Duration = Duration::from_secs(5);
const POLL: Backoff = Backoff::from_millis(1, 50);

/// Waits until the intents that a service has now are resolved. During a hold, which admits no new
/// ones, the service then has no transaction that is applied in part.
pub async fn settle(runtime: &Runtime, service: &Service) -> Result<(), Failure> {
    let history = History::even_if_off(runtime, service);
    let ranges = BucketSpan::ALL.split(runtime.ring_size());
    let settled = join_all(ranges.map(|span| history.settle(span)).collect()).await;
    settled.into_iter().collect()
}

impl History<'_> {
    /// Like [`settle`], for the range that has these buckets.
    pub(crate) async fn settle(self, span: BucketSpan) -> Result<(), Failure> {
        if !self.service.is_strong() || !self.runtime.is_at_level_4() {
            return Ok(());
        }
        let open = self.call(span, HistoryRequest::Intents).await?;
        let deadline = Instant::now() + RESOLVED_WITHIN;
        let is_settled = self.are_resolved(span, open, deadline).await?;
        is_settled.then_some(()).ok_or_else(|| self.unresolved())
    }

    /// Waits until a range has no intent of these transactions. Returns false at the deadline.
    pub(crate) async fn are_resolved(
        self,
        span: BucketSpan,
        mut awaited: Vec<u128>,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let mut pauses = POLL.pauses();
        while !awaited.is_empty() && Instant::now() < deadline {
            sleep(pauses.after_failure()).await;
            let open: Vec<u128> = self.call(span, HistoryRequest::Intents).await?;
            awaited.retain(|id| open.contains(id));
        }
        Ok(awaited.is_empty())
    }

    pub(crate) fn unresolved(self) -> Failure {
        Failure::NotActive(format!(
            "a transaction of {} is waiting for a range that does not answer",
            self.service.name()
        ))
    }
}
