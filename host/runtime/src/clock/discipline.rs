//! Decides which time a node uses, based on the system clocks of all members. The caller passes in
//! all clock readings.
//!
//! Times are stored as *offsets* from the node's monotonic clock, so they change only when a clock
//! is adjusted.

use std::iter::once;

/// Two clocks agree if they differ by no more than this.
pub(super) const TOLERANCE_MS: u64 = 2_000;
/// The minimum and maximum delay before a node adopts a new time, after the system clocks of a
/// majority of members have jumped. Within these bounds, the delay equals how long the node had run
/// without a time change before the jump.
const STEP_DELAY_MIN_MS: u64 = 10_000;
const STEP_DELAY_MAX_MS: u64 = 300_000;
/// How long a node's time counts as provisional after startup or a clock jump. It is long enough
/// for the first NTP reply after a boot. During this period, the node follows a backward jump
/// immediately. After it, a node whose time no peer can confirm assumes that its time is right.
const PROBATION_MS: u64 = 60_000;

/// A reading of another member's clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) system: i64,
    /// The member's current time; `None` if that time is not verified.
    pub(super) time: Option<i64>,
}

/// How well a node's time has been verified, from weakest to strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Basis {
    /// The time comes from the local system clock and has not been checked.
    #[default]
    Unchecked,
    /// No majority agreed on a time before the timeout, so the node kept its own time.
    Assumed,
    /// No majority of the clocks currently agrees on a time, so the node has adopted a peer's
    /// verified time.
    Adopted,
    /// A majority of system clocks agreed on this time.
    Confirmed,
}

impl Basis {
    /// Whether the time is reliable enough for timers to fire. This eventually becomes true even on
    /// an isolated node.
    pub(super) fn is_trusted(self) -> bool {
        self >= Basis::Assumed
    }

    /// Whether a majority of clocks has confirmed the time, directly or through a peer. Only a
    /// verified time may be used to delete data or be sent to peers.
    pub(super) fn is_verified(self) -> bool {
        self >= Basis::Adopted
    }
}

#[derive(Debug, Default)]
pub(super) struct Discipline {
    time: i64,
    basis: Basis,
    /// The node's uptime when it last adopted a jump in time, or when it last changed clusters.
    since_ms: u64,
    /// The time that a majority of clocks had confirmed before the last clock jump, if any.
    previous: Option<i64>,
    /// A pending clock jump: the new time that a majority agrees on, and the uptime at which that
    /// agreement was first seen.
    step: Option<(i64, u64)>,
}

pub(super) fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

impl Discipline {
    pub(super) fn time(&self) -> i64 {
        self.time
    }

    pub(super) fn basis(&self) -> Basis {
        self.basis
    }

    /// Marks the node's time as unverified. Called when the node changes clusters, because only the
    /// previous cluster had confirmed the time.
    pub(super) fn distrust(&mut self, uptime_ms: u64) {
        *self = Discipline {
            time: self.time,
            since_ms: uptime_ms,
            ..Discipline::default()
        };
    }

    /// Adopts the system clock if its jump matches a machine suspend of `slept_ms`. The monotonic
    /// clock does not advance during a suspend.
    pub(super) fn note_sleep(&mut self, slept_ms: i64, system: i64) {
        if agree(self.time.saturating_add(slept_ms), system) {
            self.time = system;
        }
    }

    /// Updates the time from this node's system clock and the clocks of the `peers` that responded.
    /// `others` is the total number of other members.
    pub(super) fn update(&mut self, uptime_ms: u64, system: i64, peers: &[Sample], others: usize) {
        let systems = || once(system).chain(peers.iter().map(|peer| peer.system));
        let has_majority =
            |one: &i64| 2 * systems().filter(|other| agree(*one, *other)).count() > others + 1;
        let shown = systems().filter(has_majority);
        match shown.min_by_key(|shown| shown.abs_diff(self.time)) {
            Some(shown) => self.consider(shown, uptime_ms, peers, others),
            None => self.assume(uptime_ms, peers),
        }
        if agree(system, self.time) {
            self.time = system;
        }
    }

    /// Adopts `shown`, the time that a majority of system clocks agree on, unless that time may be
    /// a transient error.
    fn consider(&mut self, shown: i64, uptime_ms: u64, peers: &[Sample], others: usize) {
        if !agree(shown, self.time) {
            let earlier = self.step.filter(|(step, _)| agree(*step, shown));
            let (_, began_ms) = *self.step.insert(earlier.unwrap_or((shown, uptime_ms)));
            let times = peers.iter().filter_map(|peer| peer.time);
            let is_confirmed = self.basis == Basis::Confirmed;
            let follows = !is_confirmed
                || 2 * times.filter(|time| agree(*time, shown)).count() > others
                || self.previous.is_some_and(|time| agree(time, shown))
                || uptime_ms.saturating_sub(began_ms) >= self.step_delay_ms(shown, began_ms);
            if !follows {
                return;
            }
            (self.previous, self.since_ms) = (is_confirmed.then_some(self.time), uptime_ms);
        }
        (self.time, self.basis, self.step) = (shown, Basis::Confirmed, None);
    }

    fn step_delay_ms(&self, shown: i64, began_ms: u64) -> u64 {
        let age_ms = began_ms.saturating_sub(self.since_ms);
        // Setting the clock back cannot expire rows. So a backward jump is applied immediately if
        // the current time was adopted less than `PROBATION_MS` ago.
        match shown < self.time && age_ms < PROBATION_MS {
            true => 0,
            false => age_ms.clamp(STEP_DELAY_MIN_MS, STEP_DELAY_MAX_MS),
        }
    }

    /// Chooses the node's time when no majority of clocks agrees. If the node's time is already
    /// verified, it is kept. Otherwise the node adopts a peer's time. If no peer reports one, the
    /// node assumes after a timeout that its own time is right.
    fn assume(&mut self, uptime_ms: u64, peers: &[Sample]) {
        if self.basis.is_verified() {
            return;
        }
        if let Some(time) = peers.iter().find_map(|peer| peer.time) {
            (self.time, self.basis) = (time, Basis::Adopted);
        } else if uptime_ms.saturating_sub(self.since_ms) >= PROBATION_MS {
            self.basis = Basis::Assumed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: i64 = 365 * 86_400_000;
    const HOUR_MS: u64 = 3_600_000;

    /// Simulated nodes that can all reach each other.
    struct Cluster {
        nodes: Vec<Discipline>,
        uptime_ms: u64,
    }

    impl Cluster {
        fn start(systems: &[i64]) -> Cluster {
            let node = |&time| Discipline {
                time,
                ..Discipline::default()
            };
            Cluster {
                nodes: systems.iter().map(node).collect(),
                uptime_ms: 0,
            }
        }

        /// Simulates `for_ms` milliseconds with the given system clocks, and returns each node's
        /// time.
        fn run(&mut self, systems: &[i64], for_ms: u64) -> Vec<i64> {
            for _ in 0..for_ms / 1000 {
                self.uptime_ms += 1000;
                for (at, system) in systems.iter().enumerate() {
                    let all = self
                        .nodes
                        .iter()
                        .zip(systems)
                        .map(|(node, &system)| Sample {
                            system,
                            time: node.basis.is_verified().then_some(node.time),
                        });
                    let mut peers = Vec::from_iter(all);
                    peers.remove(at);
                    self.nodes[at].update(self.uptime_ms, *system, &peers, peers.len());
                }
            }
            self.nodes.iter().map(Discipline::time).collect()
        }
    }

    #[test]
    fn clock_jump_on_a_minority_of_nodes_is_ignored() {
        for step in [YEAR, -YEAR, 3000] {
            for systems in [&[step, 0, 0][..], &[0, step], &[step, step, 0, 0, 0]] {
                let right = vec![0; systems.len()];
                let mut cluster = Cluster::start(&right);
                cluster.run(&right, 1000);
                assert_eq!(cluster.run(systems, HOUR_MS), right);
            }
        }
    }

    #[test]
    fn node_that_starts_with_a_wrong_clock_adopts_the_time_of_the_majority() {
        for systems in [[YEAR, 0, 0], [0, 0, -YEAR]] {
            assert_eq!(Cluster::start(&systems).run(&systems, 1000), [0; 3]);
        }
    }

    #[test]
    fn new_node_adopts_the_verified_time_of_a_peer_or_waits_if_no_majority_of_clocks_agrees() {
        let mut node = Discipline::default();
        let peer = |time| [Sample { system: YEAR, time }];
        node.update(1000, 0, &peer(None), 2);
        assert_eq!(node.basis, Basis::Unchecked);
        node.update(2000, 0, &peer(Some(YEAR)), 2);
        assert_eq!((node.time(), node.basis), (YEAR, Basis::Adopted));

        node.distrust(3000);
        node.update(PROBATION_MS, 0, &[], 2);
        assert_eq!(node.basis, Basis::Unchecked);
        node.update(3000 + PROBATION_MS, 0, &[], 2);
        assert_eq!(node.basis, Basis::Assumed);
    }

    #[test]
    fn node_with_an_unverified_clock_adopts_the_verified_time_of_a_peer() {
        let mut node = Discipline::default();
        node.update(0, 0, &[], 2);
        node.update(10 * PROBATION_MS, 0, &[], 2);
        assert!(node.basis.is_trusted() && !node.basis.is_verified());

        let (system, time) = (-YEAR, Some(-YEAR));
        node.update(11 * PROBATION_MS, 0, &[Sample { system, time }], 2);
        assert_eq!((node.time(), node.basis), (-YEAR, Basis::Adopted));
    }

    #[test]
    fn clock_jump_on_all_nodes_is_accepted_after_a_delay_but_a_jump_back_is_accepted_at_once() {
        for (count, step) in [(1, YEAR), (1, -YEAR), (3, YEAR), (3, -YEAR)] {
            let (right, wrong) = (vec![0; count], vec![step; count]);
            let mut cluster = Cluster::start(&right);
            cluster.run(&right, HOUR_MS);
            for _ in 0..2 {
                assert_eq!(cluster.run(&wrong, STEP_DELAY_MAX_MS), right);
                assert_eq!(cluster.run(&right, 1000), right);
            }
            assert_eq!(cluster.run(&wrong, HOUR_MS), wrong);
            assert_eq!(cluster.run(&right, 1000), right);
        }
    }

    #[test]
    fn first_clock_correction_after_startup_is_applied_quickly() {
        for (first, within_ms) in [(YEAR, 1000), (-YEAR, STEP_DELAY_MIN_MS + 1000)] {
            let mut cluster = Cluster::start(&[first]);
            cluster.run(&[first], 5000);
            assert_eq!(cluster.run(&[0], within_ms), [0]);
        }
    }

    #[test]
    fn node_time_is_corrected_immediately_after_its_monotonic_clock_was_paused() {
        let mut cluster = Cluster::start(&[0; 3]);
        cluster.run(&[0; 3], HOUR_MS);
        cluster.nodes[0].time = -60_000;
        assert_eq!(cluster.run(&[-60_000, 0, 0], 1000), [0; 3]);
    }

    #[test]
    fn clock_advances_only_once_if_the_same_machine_suspend_is_reported_twice() {
        let mut node = Discipline::default();
        for _ in 0..2 {
            node.note_sleep(60_000, 60_000);
            assert_eq!(node.time(), 60_000);
        }
    }

    #[test]
    fn repeated_small_clock_jumps_cannot_accumulate_into_a_large_clock_error() {
        let mut cluster = Cluster::start(&[0; 3]);
        assert_eq!(cluster.run(&[1500, 0, 0], 1000), [1500, 0, 0]);
        for system in (3000..60_000).step_by(1500) {
            assert!(cluster.run(&[system, 0, 0], 1000)[0] < 5000);
        }
    }
}
