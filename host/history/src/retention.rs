//! Deletes the records that exceed a service's retention period or size budget.
//!
//! One node does this for the whole cluster, so that all ranges lose their records up to the same
//! time. Two nodes doing it at once would do no harm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vnode::failure::Failure;
use vnode::history::HistoryRequest;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_replica::history::{BucketSpan, Summary};
use vnode_ring::map::history::Retention;
use vnode_runtime::{Runtime, join_all};

use crate::History;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A record may outlive its retention period by this fraction, so that deletions are batched.
const SLACK_SHARE: u64 = 32;
const SLACK_MAX_MS: u64 = 60_000;
/// While a store is full, each check deletes this fraction of the history.
const YIELDED_SHARE: u64 = 8;

/// Keeps the history of every service within its limits, for as long as the node runs.
pub async fn run(runtime: Arc<Runtime>) {
    // For each service, the era whose predecessors this node has finished deleting.
    let mut swept = BTreeMap::new();
    worker::run(runtime.router.views(), async move || {
        let view = runtime.view();
        let is_in_charge = view.nodes().iter().find(|node| view.is_up(node)) == Some(view.me());
        let (mut has_work, mut is_behind) = (false, false);
        for service in runtime
            .services()
            .filter(|one| is_in_charge && !one.is_retired())
        {
            let Some(retention) = view.map().retention(service.name()) else {
                continue;
            };
            runtime.clock.verified().await;
            let history = History::even_if_off(&runtime, service);
            let note = |failure: &Failure| {
                let why = format!("{}: {failure}", service.name());
                worker::note(Stop::in_view(&view, why));
            };
            if swept.get(&service.index) != Some(&history.era) {
                let has_more = history.sweep().await.inspect_err(note);
                if matches!(has_more, Ok(false)) {
                    swept.insert(service.index, history.era);
                }
                (has_work, is_behind) = (true, is_behind || has_more.unwrap_or(false));
            }
            if history.era != 0 && retention.keep_ms > 0 {
                let has_more = history.prune(retention).await.inspect_err(note);
                (has_work, is_behind) = (true, is_behind || has_more.unwrap_or(false));
            }
        }
        Ok(match is_behind {
            true => Next::Again,
            false => Next::poll_if(has_work, CHECK_EVERY),
        })
    })
    .await;
}

impl History<'_> {
    /// Deletes some rows of other eras in each range. Returns whether more may be left.
    async fn sweep(self) -> Result<bool, Failure> {
        let ranges = BucketSpan::ALL.split(self.runtime.ring_size());
        let requests = ranges.map(|span| self.call(span, HistoryRequest::Sweep));
        any(join_all(requests.collect()).await)
    }

    /// Deletes some of the oldest records in each range. Returns whether more should go at once.
    async fn prune(self, retention: Retention) -> Result<bool, Failure> {
        let mut ranges = self.summaries().await?;
        let summaries = Vec::from_iter(ranges.iter().map(|(_, summary)| *summary));
        let Some((before_ms, bytes)) = excess(&summaries, retention, self.runtime.clock.now_ms())
        else {
            return Ok(false);
        };
        ranges.retain(|(_, one)| one.oldest_ms.is_some_and(|oldest_ms| oldest_ms < before_ms));
        // The time is an estimate, so each range frees no more than its share.
        let total: u64 = ranges.iter().map(|(_, one)| one.bytes).sum();
        let prune = |(span, one): (BucketSpan, Summary)| {
            let share = (u128::from(bytes) * u128::from(one.bytes)).div_ceil(total.max(1).into());
            self.call(
                span,
                HistoryRequest::Prune(before_ms, share.try_into().unwrap_or(bytes)),
            )
        };
        let has_more = any(join_all(ranges.into_iter().map(prune).collect()).await)?;
        // The cutoff time is an estimate, so check the size again.
        Ok(has_more || bytes > retention.bytes_max / SLACK_SHARE && bytes < u64::MAX)
    }
}

fn any(answers: Vec<Result<bool, Failure>>) -> Result<bool, Failure> {
    answers
        .into_iter()
        .try_fold(false, |any, one| Ok(one? || any))
}

/// The records to delete next: those before a time, and at most this many bytes.
fn excess(ranges: &[Summary], retention: Retention, now_ms: u64) -> Option<(u64, u64)> {
    let oldest_ms = ranges.iter().filter_map(|one| one.oldest_ms).min()?;
    let expired_ms = now_ms.saturating_sub(retention.keep_ms);
    if oldest_ms.saturating_add(SLACK_MAX_MS.min(retention.keep_ms / SLACK_SHARE)) < expired_ms {
        return Some((expired_ms, u64::MAX));
    }
    let total: u64 = ranges.iter().map(|one| one.bytes).sum();
    // Deleting a key adds a record, so only the history itself can make room in a full store.
    let bytes_max = match ranges.iter().any(|one| one.is_full) {
        true => retention
            .bytes_max
            .min(total - total.div_ceil(YIELDED_SHARE)),
        false => retention.bytes_max,
    };
    let bytes = total.checked_sub(bytes_max).filter(|bytes| *bytes > 0)?;
    // Assume that the records are spread evenly over their time.
    let latest_ms = ranges.iter().map(|one| one.latest_ms).max()?;
    let period_ms = u128::from(latest_ms.saturating_sub(oldest_ms));
    let share_ms = u64::try_from(period_ms * u128::from(bytes) / u128::from(total)).ok()?;
    Some((oldest_ms + share_ms + 1, bytes))
}

#[cfg(test)]
mod tests {
    use vnode_replica::history::ChangeId;

    use super::*;

    #[test]
    fn the_oldest_records_go_first_and_only_when_a_limit_is_exceeded() {
        let range = |oldest_ms, bytes| Summary {
            bytes,
            since_ms: 0,
            oldest_ms,
            latest_ms: 10_000,
            is_full: false,
            last: ChangeId::default(),
        };
        let retention = Retention {
            keep_ms: 3200,
            bytes_max: 1000,
            began: 0,
        };
        let excess = |ranges: &[Summary]| excess(ranges, retention, 10_000);
        assert_eq!(excess(&[range(None, 0)]), None);
        assert_eq!(
            excess(&[range(Some(6700), 500), range(Some(9000), 500)]),
            None
        );
        assert_eq!(excess(&[range(Some(6699), 1)]), Some((6800, u64::MAX)));
        let full = [range(Some(8000), 1000), range(Some(9990), 1000)];
        assert_eq!(excess(&full), Some((9001, 1000)));
        assert_eq!(excess(&[range(Some(20_000), 1001)]), Some((20_001, 1)));
        let burst = Summary {
            latest_ms: 8100,
            ..range(Some(8000), 2000)
        };
        assert_eq!(excess(&[burst]), Some((8051, 1000)));
        let without_room = Summary {
            is_full: true,
            ..range(Some(9200), 800)
        };
        assert_eq!(excess(&[without_room]), Some((9301, 100)));
    }
}
