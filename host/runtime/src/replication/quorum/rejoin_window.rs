//! Members that have come back, for as long as somebody may not know yet what was written while they were away.
//!
//! A plain `SET` does not ask what other replicas hold, since whoever runs the commands of a key has seen all of them. That is not so when a
//! node has just returned, be it this one: another one ran them meanwhile. Until the hints have come home such writes hear the other
//! replicas first, as those do that read. Else they would stand beside what they were to replace, and with clocks that differ be taken for
//! the older one.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::{NodeName, PartitionId, View};

/// Hints go home as soon as their owner is seen, and many of them take seconds.
const FOR: Duration = Duration::from_secs(15);

/// When each of them was seen to be up again.
#[derive(Debug, Default)]
pub(crate) struct Returned(BTreeMap<NodeName, Instant>);

impl Returned {
    /// A node that starts with partitions in a cluster was away itself.
    pub(crate) fn at_start(view: &View) -> Returned {
        let mut returned = Returned::default();
        let shares = view.nodes().len() > 1;
        if shares && view.ring().partitions_of(view.me()).next().is_some() {
            returned.0.insert(view.me().clone(), Instant::now());
        }
        returned
    }

    /// Takes down who is up now and was not before.
    pub(crate) fn compare(&mut self, before: &View, now: &View) {
        let back = now.nodes().iter().filter(|node| {
            let was_away = before.nodes().contains(node) && !before.is_up(node);
            was_away && now.is_up(node)
        });
        self.0
            .extend(back.map(|node| (node.clone(), Instant::now())));
    }

    /// Forgets those that have been back for long enough.
    pub(crate) fn forget_old(&mut self) {
        self.0.retain(|_, at| at.elapsed() < FOR);
    }

    /// Whether a replica of the range is among them.
    pub(crate) fn concerns(&self, view: &View, range: PartitionId, n: u16) -> bool {
        !self.0.is_empty()
            && view.holders(range, n).iter().any(|holder| {
                let node = view.nodes().get(usize::from(holder.node));
                node.is_some_and(|node| self.0.contains_key(node))
            })
    }
}
