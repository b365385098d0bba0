//! Measures the round-trip time to each member, and how far its wall clock is from this node's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};
use vnode_ring::{NodeName, View};
use vnode_runtime::peer::rpc::observe::Observe;
use vnode_runtime::{Runtime, join_all};

use super::{HealthReport, Problem};
use crate::observe::ask;

const EVERY: Duration = Duration::from_secs(2);
/// Clocks that certainly differ by more are a problem.
const SKEW_MS_MAX: u64 = 1000;

/// One exchange with a member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reading {
    pub(crate) round_trip: Duration,
    /// Positive if the member's clock is ahead.
    pub(crate) skew_ms: i64,
    /// The true skew is within this distance of `skew_ms`.
    error_ms: u64,
}

impl Reading {
    /// The member read `theirs_ms` at some time between this node's `sent_ms` and `received_ms`.
    fn new(sent_ms: u64, theirs_ms: u64, received_ms: u64, round_trip: Duration) -> Reading {
        let skew = theirs_ms.checked_signed_diff(sent_ms.midpoint(received_ms));
        Reading {
            round_trip,
            skew_ms: skew.unwrap_or(i64::MAX),
            error_ms: sent_ms.abs_diff(received_ms).div_ceil(2),
        }
    }

    /// A slow answer alone never makes it so.
    fn is_skewed(&self) -> bool {
        self.skew_ms.unsigned_abs().saturating_sub(self.error_ms) > SKEW_MS_MAX
    }
}

/// The latest readings of the members that answered.
#[derive(Default)]
pub(crate) struct PeerClocks(Mutex<BTreeMap<NodeName, Reading>>);

impl PeerClocks {
    /// The readings of the members that are up.
    pub(crate) fn readings(&self, view: &View) -> BTreeMap<NodeName, Reading> {
        let mut readings = self.0.lock().clone();
        readings.retain(|node, _| view.is_seen(node));
        readings
    }

    pub(super) fn problems(&self, view: &View) -> impl Iterator<Item = Problem> + use<> {
        let readings = self.readings(view).into_iter();
        let skewed = readings.filter(|(_, reading)| reading.is_skewed());
        skewed.map(|(node, Reading { skew_ms, .. })| {
            let seconds = skew_ms.unsigned_abs() as f64 / 1000.0;
            let side = if skew_ms > 0 { "ahead of" } else { "behind" };
            Problem::new(
                "clock_skew",
                format!("the clock of {node} is {seconds:.1} s {side} this node's"),
                "synchronize the clocks with NTP: expiry, timers and last-write-wins depend on them",
            )
            .about(node.as_str())
        })
    }
}

/// Reads the members' clocks for as long as the node runs.
pub(crate) async fn compare(health: Arc<HealthReport>) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = health.runtime.view();
        let others = view.nodes().iter().filter(|node| *node != view.me());
        let readings = join_all(others.map(|node| read(&health.runtime, node)).collect()).await;
        *health.clocks.0.lock() = readings.into_iter().flatten().collect();
    }
}

async fn read(runtime: &Runtime, node: &NodeName) -> Option<(NodeName, Reading)> {
    let (sent_ms, sent) = (runtime.clock.now_ms(), Instant::now());
    let theirs_ms = ask(runtime, node, Observe::Clock).await?;
    let reading = Reading::new(sent_ms, theirs_ms, runtime.clock.now_ms(), sent.elapsed());
    Some((node.clone(), reading))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_that_no_delay_explains_is_skew() {
        for (theirs_ms, received_ms, skew_ms, is_skewed) in [
            (10_001, 10_002, 0, false),
            (13_001, 10_002, 3000, true),
            (7_001, 10_002, -3000, true),
            (10_001, 16_000, -2999, false),
        ] {
            let reading = Reading::new(10_000, theirs_ms, received_ms, Duration::ZERO);
            assert_eq!((reading.skew_ms, reading.is_skewed()), (skew_ms, is_skewed));
        }
    }
}
