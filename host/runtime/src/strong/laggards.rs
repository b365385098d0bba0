//! Finds the followers that keep their primaries waiting, but never long enough to be removed from
//! the in-sync sets. An executor samples its unanswered requests at each tick, so that commands pay
//! nothing for this.

use std::collections::BTreeMap;
use std::time::Duration;

use vnode_ring::NodeName;

/// A follower lags if a request has waited this long for it, and this many times as long as any has
/// for another follower. On a machine or network that is busy, the others wait too.
const BEHIND_PEER: Duration = Duration::from_millis(50);
const PEER_FACTOR: u32 = 4;
/// A follower also lags if a request has waited this long while the primary's own disk is idle.
const BEHIND_DISK: Duration = Duration::from_millis(150);
/// A follower is slow if it has lagged in a third of this many samples.
const SAMPLES: u32 = 36;

/// Whether each node has lagged in the last samples. The lowest bit is the newest sample.
#[derive(Default)]
pub(crate) struct Laggards(BTreeMap<NodeName, u64>);

impl Laggards {
    /// Adds a sample, and returns the slow followers that lag in it. `waits` has the followers of
    /// the ranges that wait, each with the age of its oldest unanswered request.
    pub(crate) fn sample<'a>(
        &mut self,
        waits: &[(&'a NodeName, Duration)],
        is_disk_idle: bool,
    ) -> Vec<&'a NodeName> {
        self.0.retain(|_, history| {
            *history = (*history << 1) % (1 << SAMPLES);
            *history != 0
        });
        let shortest = waits
            .iter()
            .map(|(_, wait)| *wait)
            .min()
            .unwrap_or_default();
        let lags = |wait: Duration| {
            wait >= BEHIND_PEER.max(PEER_FACTOR * shortest) || is_disk_idle && wait >= BEHIND_DISK
        };
        let mut slow = Vec::new();
        for &(node, _) in waits.iter().filter(|(_, wait)| lags(*wait)) {
            let history = self.0.entry(node.clone()).or_default();
            *history |= 1;
            slow.extend((history.count_ones() >= SAMPLES / 3).then_some(node));
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_slow_only_if_it_keeps_lagging_behind_the_other_copies() {
        let nodes = ["one@test", "two@test"].map(|name| NodeName::new(name).unwrap());
        // The first follower's waits in turn, the second's wait, and whether the disk is idle.
        let table: [(&str, &[u64], u64, bool, bool); 6] = [
            ("stutters", &[0, 100, 200, 300], 1, false, true),
            ("both are slow", &[300], 300, true, true),
            ("all copies are busy", &[300, 500], 200, false, false),
            ("both are far away", &[80], 70, true, false),
            ("a little slower", &[20], 0, true, false),
            ("pauses now and then", &[700, 0, 0, 0], 0, true, false),
        ];
        for (name, waits, other, is_disk_idle, is_slow) in table {
            let (mut laggards, ms) = (Laggards::default(), Duration::from_millis);
            let first_report = waits.iter().cycle().take(200).position(|wait| {
                let waits = [(&nodes[0], ms(*wait)), (&nodes[1], ms(other))];
                laggards.sample(&waits, is_disk_idle).contains(&&nodes[0])
            });
            assert_eq!(first_report.is_some(), is_slow, "{name}");
            assert!(
                first_report.is_none_or(|nth| (11..24).contains(&nth)),
                "{name}"
            );
        }
    }
}
