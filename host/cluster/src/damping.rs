//! Flap damping: delays marking an unstable node as up. The module reads no clock; callers pass in
//! the time.
//!
//! A node that goes down is reported at once, so that fallbacks take over. Its first recovery is
//! also reported at once, but a node that keeps going down must stay up for increasingly long
//! before it is reported as up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::NodeName;

use super::peers::Verdict;

/// A node counts as flapping only if it fails repeatedly within this time window.
pub const FLAP_WINDOW: Duration = Duration::from_secs(30);

/// How long a node must stay up before it is reported as up, after its second failure within
/// `FLAP_WINDOW`. Each further failure doubles the time.
pub const STAY_UP_FIRST: Duration = Duration::from_millis(500);

/// The longest time that a flapping node must stay up before it is reported as up.
pub const STAY_UP_MAX: Duration = Duration::from_secs(8);

/// Maximum number of failures remembered per node. Further failures would not lengthen the damping
/// delay.
const DOWNS_MAX: usize = 8;

/// How long a newly known member is presumed to be up before it has been heard from. Without this
/// grace period, a restarted node would consider all other members down and serve their keys from
/// empty fallbacks.
///
/// The period rarely runs out: a live member responds sooner unless its machine is very busy, and a
/// dead member is detected by its broken link.
pub const UNHEARD_UP_FOR: Duration = Duration::from_secs(2);

/// This node's view of which nodes are up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sight {
    /// The nodes that are up, including this one.
    pub up: BTreeSet<NodeName>,
    /// When each node's current state, up or down, began. Nodes never seen up are absent.
    pub since: BTreeMap<NodeName, Instant>,
}

impl Sight {
    /// Adds the `members` that have never been seen up, and records them as down since `begun`.
    /// `begun` is the time at which this node started monitoring its peers.
    #[must_use]
    pub fn with_missing<'a>(
        mut self,
        members: impl IntoIterator<Item = &'a NodeName>,
        begun: Instant,
    ) -> Sight {
        for node in members {
            self.since.entry(node.clone()).or_insert(begun);
        }
        self
    }
}

/// Tracks when this node learned of each member, so that a new member can be presumed up during its
/// grace period.
#[derive(Debug, Default)]
pub struct Unheard {
    known: BTreeMap<NodeName, Instant>,
}

impl Unheard {
    /// Returns the `members` that are presumed up although no message has arrived from them yet.
    /// That presumption lasts for [`UNHEARD_UP_FOR`] after this node learns of a member.
    pub fn among<'a>(
        &mut self,
        members: impl IntoIterator<Item = &'a NodeName>,
        sight: &Sight,
        now: Instant,
    ) -> BTreeSet<NodeName> {
        let before = std::mem::take(&mut self.known);
        let since = |node: &NodeName| before.get(node).copied().unwrap_or(now);
        self.known = members
            .into_iter()
            .map(|node| (node.clone(), since(node)))
            .collect();
        let unheard = self.known.iter().filter(|(node, since)| {
            !sight.since.contains_key(*node) && now.duration_since(**since) < UNHEARD_UP_FOR
        });
        unheard.map(|(node, _)| node.clone()).collect()
    }
}

/// The observed and the reported state of each node.
#[derive(Debug, Default)]
pub struct Damping {
    nodes: BTreeMap<NodeName, Track>,
}

#[derive(Debug)]
struct Track {
    seen: Verdict,
    shown: Verdict,
    shown_since: Instant,
    /// When the node will be reported as up, if it stays up.
    up_at: Option<Instant>,
    downs: VecDeque<Instant>,
}

impl Damping {
    /// Records an observation of a node. Repeating the same verdict has no effect.
    pub fn saw(&mut self, node: &NodeName, verdict: Verdict, now: Instant) {
        let track = self.nodes.entry(node.clone()).or_insert_with(|| Track {
            seen: Verdict::Down,
            shown: Verdict::Down,
            shown_since: now,
            up_at: None,
            downs: VecDeque::new(),
        });
        if track.seen == verdict {
            return;
        }
        track.seen = verdict;
        match verdict {
            Verdict::Down => track.down(now),
            Verdict::Up => track.up_at = Some(now + track.must_stay_up(now)),
        }
        self.settle(now);
    }

    /// Records that a node restarted too quickly to be seen as down.
    pub fn restarted(&mut self, node: &NodeName, now: Instant) {
        if let Some(track) = self.nodes.get_mut(node) {
            track.shown_since = now;
        }
    }

    /// Marks a node as up once its flap-damping delay has elapsed.
    pub fn settle(&mut self, now: Instant) {
        for track in self.nodes.values_mut() {
            if track.up_at.is_some_and(|at| at <= now) {
                track.up_at = None;
                track.shown = Verdict::Up;
                track.shown_since = now;
            }
        }
    }

    /// The earliest time at which a node's damping delay ends, if any node is delayed.
    #[must_use]
    pub fn due(&self) -> Option<Instant> {
        self.nodes.values().filter_map(|track| track.up_at).min()
    }

    /// The failure detector's latest verdict on a node, before flap damping; `None` if there is
    /// none.
    #[must_use]
    pub fn seen(&self, node: &NodeName) -> Option<Verdict> {
        self.nodes.get(node).map(|track| track.seen)
    }

    /// Returns the state of each node in `of` after flap damping, and when that state began.
    #[must_use]
    pub fn sight(&self, of: &BTreeSet<NodeName>) -> Sight {
        let mut sight = Sight {
            up: BTreeSet::new(),
            since: BTreeMap::new(),
        };
        for (node, track) in self.nodes.iter().filter(|(node, _)| of.contains(*node)) {
            sight.since.insert(node.clone(), track.shown_since);
            if track.shown == Verdict::Up {
                sight.up.insert(node.clone());
            }
        }
        sight
    }
}

impl Track {
    fn down(&mut self, now: Instant) {
        self.up_at = None;
        self.downs.push_back(now);
        if self.downs.len() > DOWNS_MAX {
            self.downs.pop_front();
        }
        if self.shown == Verdict::Up {
            self.shown = Verdict::Down;
            self.shown_since = now;
        }
    }

    fn must_stay_up(&self, now: Instant) -> Duration {
        let recent = self
            .downs
            .iter()
            .filter(|&&down| now.duration_since(down) < FLAP_WINDOW)
            .count();
        match u32::try_from(recent).unwrap_or(u32::MAX) {
            0 | 1 => Duration::ZERO,
            more => STAY_UP_FIRST
                .saturating_mul(1 << (more - 2).min(16))
                .min(STAY_UP_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> NodeName {
        "b".parse().unwrap()
    }

    fn is_shown(damping: &Damping) -> bool {
        damping
            .sight(&BTreeSet::from([node()]))
            .up
            .contains(&node())
    }

    /// Marks the node as up at `now`, and returns how long flap damping waits before it reports the
    /// node as up.
    fn hidden_for(damping: &mut Damping, now: Instant) -> Duration {
        damping.saw(&node(), Verdict::Up, now);
        let due = damping.due().unwrap_or(now);
        assert_eq!(is_shown(damping), due == now);
        damping.settle(due);
        assert!(is_shown(damping));
        due - now
    }

    #[test]
    fn failure_detector_reports_a_node_as_up_immediately_unless_the_node_is_flapping() {
        let mut damping = Damping::default();
        let mut now = Instant::now();
        let mut hidden = Vec::new();
        for _ in 0..8 {
            hidden.push(hidden_for(&mut damping, now).as_millis());
            now += Duration::from_millis(100);
            damping.saw(&node(), Verdict::Down, now);
            assert!(!is_shown(&damping));
        }
        assert_eq!(hidden, [0, 0, 500, 1000, 2000, 4000, 8000, 8000]);
        now += FLAP_WINDOW;
        assert_eq!(hidden_for(&mut damping, now), Duration::ZERO);
    }

    #[test]
    fn flapping_node_keeps_its_original_down_time_if_it_fails_again_before_being_declared_up() {
        let mut damping = Damping::default();
        let start = Instant::now();
        for verdict in [
            Verdict::Up,
            Verdict::Down,
            Verdict::Up,
            Verdict::Down,
            Verdict::Up,
        ] {
            damping.saw(&node(), verdict, start);
        }
        let later = start + Duration::from_millis(100);
        damping.saw(&node(), Verdict::Down, later);
        assert_eq!(damping.due(), None);
        assert_eq!(
            damping.sight(&BTreeSet::from([node()])).since.get(&node()),
            Some(&start)
        );
    }

    #[test]
    fn new_member_is_presumed_up_until_observed_or_the_grace_period_ends() {
        let (start, mut unheard) = (Instant::now(), Unheard::default());
        let mut damping = Damping::default();
        let members = BTreeSet::from([node(), "c".parse().unwrap()]);
        let mut among = |damping: &Damping, members: &BTreeSet<NodeName>, after: Duration| {
            let unheard = unheard.among(members, &damping.sight(members), start + after);
            unheard.iter().map(NodeName::to_string).collect::<String>()
        };
        let short = UNHEARD_UP_FOR / 2;
        assert_eq!(among(&damping, &members, Duration::ZERO), "bc");
        damping.saw(&node(), Verdict::Down, start);
        assert_eq!(among(&damping, &members, short), "c");
        assert_eq!(among(&damping, &members, UNHEARD_UP_FOR), "");
        // A member that leaves and rejoins is presumed up again.
        among(&damping, &BTreeSet::from([node()]), UNHEARD_UP_FOR);
        assert_eq!(among(&damping, &members, UNHEARD_UP_FOR + short), "c");
    }

    #[test]
    fn member_counts_as_down_from_the_start_of_monitoring_if_it_was_never_up() {
        let (begun, mut damping) = (Instant::now(), Damping::default());
        let seen = begun + Duration::from_secs(1);
        damping.saw(&node(), Verdict::Up, seen);
        let members = BTreeSet::from([node(), "c".parse().unwrap()]);
        let sight = damping.sight(&members).with_missing(&members, begun);
        let since: Vec<Instant> = sight.since.into_values().collect();
        assert_eq!(since, [seen, begun]);
        assert_eq!(sight.up, BTreeSet::from([node()]));
    }

    #[test]
    fn failure_detector_reports_the_state_of_only_the_requested_nodes() {
        let mut damping = Damping::default();
        damping.saw(&node(), Verdict::Up, Instant::now());
        assert!(damping.sight(&BTreeSet::new()).since.is_empty());
    }
}
