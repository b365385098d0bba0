//! Summarizes the state of the in-sync sets of strong services, using only a view.

use vnode_ring::View;

use crate::replication::state::member_number;

/// Counts of the ranges of one strong service, by state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeCounts {
    /// The total number of ranges.
    pub total: usize,
    /// The number of ranges that refuse commands, because too few of their members are up.
    pub unavailable: usize,
    /// The number of ranges that have an assigned node missing from their in-sync set.
    pub degraded: usize,
    /// The number of ranges that are being reconfigured: a node that is up is being added, a node
    /// is being removed, or the preferred primary is about to take over again.
    pub moving: usize,
    /// The number of ranges whose primary is this node.
    pub primary_here: usize,
    /// The number of ranges whose in-sync set includes this node.
    pub in_sync_here: usize,
}

/// Counts the ranges of each strong service by their replication health. Returns the counts with
/// the service names.
pub fn counts(view: &View) -> Vec<(&str, RangeCounts)> {
    let (map, down, me) = (view.map(), super::down(view), member_number(view));
    let services = map.groups().iter().map(|(name, groups)| {
        let n = map
            .services()
            .get(name)
            .map_or(1, |entry| entry.settings.replicas());
        let mut counts = RangeCounts::default();
        for (group, wanted) in groups.all().iter().zip(map.placement(n)) {
            let up = group.members.iter().filter(|id| !down.contains(id)).count();
            let is_missing = |id| !group.members.contains(id) && !down.contains(id);
            let has_extra = group.has_all(&wanted) && group.members.len() > wanted.len();
            // Check whether the primary role is about to return to the preferred node. That happens
            // only if all in-sync members are up and all of the range's assigned nodes are in sync.
            let is_returning = up == group.members.len()
                && group.has_all(&wanted)
                && group.primary() != wanted.first().copied();
            counts.total += 1;
            counts.unavailable += usize::from(!group.is_enough(up));
            counts.degraded += usize::from(!group.has_all(&wanted));
            counts.moving +=
                usize::from(wanted.iter().any(is_missing) || has_extra || is_returning);
            counts.primary_here += usize::from(me.is_some() && group.primary() == me);
            counts.in_sync_here += usize::from(me.is_some_and(|me| group.members.contains(&me)));
        }
        (name.as_str(), counts)
    });
    services.collect()
}
