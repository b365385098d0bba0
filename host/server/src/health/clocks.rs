//! Compares the members' clocks, adjusts this node's time, and reports clock skew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;
use vnode_cluster::worker::{self, Next};
use vnode_ring::{MemberStatus, NodeName, View};
use vnode_runtime::clock::{Clock, ClockReport};
use vnode_runtime::peer::rpc;
use vnode_runtime::{Runtime, join_all};

use super::{HealthReport, Problem};

/// How often the clocks are compared for skew reports.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// The interval between comparisons of the members' clocks in two cases: this node has not verified
/// its time yet, or it is ignoring its system clock.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Timeout for a clock RPC. A slower reply is too imprecise to use.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Skew above this limit, after subtracting the measurement error, is reported as a problem.
const SKEW_MS_MAX: u64 = 1000;
/// A monotonic clock that, unlike `Instant`, keeps advancing while the machine is suspended.
#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

vnode_runtime::rpc! {
    /// Requests the node's system clock and its verified time.
    pub(crate) GetClocks -> ClockReport, tag [250, 0], within ANSWER_WITHIN
}

vnode_runtime::rpc! {
    /// Requests the node's time, in milliseconds since 1970.
    pub(crate) GetTime -> u64, tag [22, 0], within Duration::from_secs(2)
}

/// One measurement of a member's clock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reading {
    pub(crate) round_trip: Duration,
    /// The member's clock skew: positive if its clock is ahead of this node's.
    pub(crate) skew_ms: i64,
    /// The true skew is within this distance of `skew_ms`.
    error_ms: u64,
}

impl Reading {
    /// Computes the skew from one RPC, sent at `sent_ms` and answered at `received_ms` by this
    /// node's clock. `theirs_ms` is the time that the member reported.
    fn new(sent_ms: u64, theirs_ms: u64, received_ms: u64, round_trip: Duration) -> Reading {
        let skew = theirs_ms.checked_signed_diff(sent_ms.midpoint(received_ms));
        Reading {
            round_trip,
            skew_ms: skew.unwrap_or(i64::MAX),
            error_ms: sent_ms.abs_diff(received_ms).div_ceil(2),
        }
    }

    /// Whether the skew exceeds the limit even after allowing for the round-trip time.
    fn is_skewed(&self) -> bool {
        self.skew_ms.unsigned_abs().saturating_sub(self.error_ms) > SKEW_MS_MAX
    }
}

/// The latest clock measurement of each member that responded.
#[derive(Default)]
pub(crate) struct PeerClocks(Mutex<BTreeMap<NodeName, Reading>>);

impl PeerClocks {
    /// Returns the clock measurements of the members that are up.
    pub(crate) fn readings(&self, view: &View) -> BTreeMap<NodeName, Reading> {
        let mut readings = self.0.lock().clone();
        readings.retain(|node, _| view.is_seen(node));
        readings
    }

    pub(super) fn problems(&self, view: &View) -> impl Iterator<Item = Problem> + use<> {
        let readings = self.readings(view).into_iter();
        let skewed = readings.filter(|(_, reading)| reading.is_skewed());
        skewed.map(|(node, Reading { skew_ms, .. })| {
            Problem::new(
                "clock_skew",
                format!("the clock of {node} is {} this node's", distance(skew_ms)),
                "synchronize the clocks with NTP; until then, each node uses the time on which a \
                 majority of the nodes agree",
            )
            .about(node.as_str())
        })
    }

    /// Reports a problem if no majority of the clocks confirms this node's time. Every node starts
    /// with an unconfirmed time. The problem is therefore reported only once a clock differs, or
    /// the wait for confirmation has timed out.
    pub(super) fn unverified(&self, clock: &Clock, view: &View) -> Option<Problem> {
        let is_lasting = || clock.is_trusted() || self.problems(view).next().is_some();
        (!clock.is_verified() && is_lasting()).then(|| {
            Problem::new(
                "clock_unverified",
                "the time is not confirmed by a majority of the members' clocks, so this node \
                 does not remove expired rows or tombstones",
                "synchronize the clocks with NTP and start the members that are down; the clocks \
                 of more than half of all members must agree within 2 s",
            )
        })
    }
}

/// Reports a problem if this node is ignoring its system clock.
pub(super) fn own_problem(runtime: &Runtime) -> Option<Problem> {
    let error_ms = Some(runtime.clock.error_ms()).filter(|ms| *ms != 0)?;
    let distance = distance(error_ms);
    Some(Problem::new(
        "clock_ignored",
        format!(
            "the system clock is {distance} the time that this node uses, so the node ignores \
            the system clock"
        ),
        "correct this node's system clock; if that clock is right, correct the clocks of a \
         majority of the members and wait up to 5 minutes",
    ))
}

fn distance(ms: i64) -> String {
    let side = if ms > 0 { "ahead of" } else { "behind" };
    format!("{:.1} s {side}", ms.unsigned_abs() as f64 / 1000.0)
}

/// Compares the members' clocks whenever this node has not verified its time or is ignoring its
/// system clock. Runs until the node stops.
pub(crate) async fn keep_time(health: Arc<HealthReport>) {
    let (mut cluster, mut was_ignored) = (health.runtime.view().map().cluster(), false);
    worker::run(health.runtime.router.views(), async move || {
        let clock = &health.runtime.clock;
        let current = health.runtime.view().map().cluster();
        if std::mem::replace(&mut cluster, current) != current {
            clock.distrust();
        }
        if !clock.is_verified() || clock.error_ms() != 0 {
            check(&health).await;
        }
        let problem = own_problem(&health.runtime);
        match (
            std::mem::replace(&mut was_ignored, problem.is_some()),
            problem,
        ) {
            (false, Some(Problem { text, hint, .. })) => tracing::warn!("{text}; {hint}"),
            (true, None) => tracing::info!("this node is using its system clock again"),
            _ => {}
        }
        Ok(Next::Within(CHECK_EVERY))
    })
    .await;
}

/// Compares the clocks periodically and detects machine suspends. Not used in the simulator.
pub(crate) async fn compare(health: Arc<HealthReport>) {
    let since_boot = || Duration::try_from(clock_gettime(SINCE_BOOT)).unwrap_or_default();
    let (mut awake, mut booted) = (Instant::now(), since_boot());
    worker::run((), async move || {
        let slept = (since_boot().saturating_sub(booted)).saturating_sub(awake.elapsed());
        health.runtime.clock.note_sleep(slept);
        (awake, booted) = (Instant::now(), since_boot());
        check(&health).await;
        Ok(Next::After(COMPARE_EVERY))
    })
    .await;
}

/// Reads the members' clocks once and adjusts this node's time.
pub(crate) async fn check(health: &HealthReport) {
    let (runtime, view) = (&health.runtime, health.runtime.view());
    let members = view.map().members().iter();
    let others = members.filter(|(node, member)| {
        *node != view.me() && (member.status != MemberStatus::Down || view.is_up(node))
    });
    let others: Vec<_> = others.map(|(node, _)| node).collect();
    let up = others.iter().filter(|node| view.is_up(node));
    let answers = join_all(up.map(|node| read(runtime, node)).collect()).await;
    let (readings, reports): (_, Vec<_>) = answers.into_iter().flatten().unzip();
    if runtime.view().map().cluster() == view.map().cluster() {
        runtime.clock.adjust(&reports, others.len());
    }
    *health.clocks.0.lock() = readings;
}

async fn read(
    runtime: &Runtime,
    node: &NodeName,
) -> Option<((NodeName, Reading), (ClockReport, Instant))> {
    let (sent_ms, sent) = (runtime.clock.report().system_ms, Instant::now());
    let answer = rpc::call(runtime, node, &GetClocks {}).await;
    let report = match rpc::if_supported(answer).ok()? {
        Some(report) => report,
        // The member runs an older release, which reports only its system clock and not its
        // cluster-verified time.
        None => ClockReport {
            system_ms: rpc::call(runtime, node, &GetTime {}).await.ok()?,
            time_ms: None,
        },
    };
    let round_trip = Some(sent.elapsed()).filter(|time| *time <= ANSWER_WITHIN)?;
    let received_ms = sent_ms.saturating_add(round_trip.as_millis().try_into().ok()?);
    let reading = Reading::new(sent_ms, report.system_ms, received_ms, round_trip);
    Some(((node.clone(), reading), (report, sent + round_trip / 2)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_reported_only_if_it_exceeds_the_limit_plus_the_measurement_error() {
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
