//! Counts the preference lists whose replicas span fewer nodes or locations than they could. Such
//! lists are called *unsafe* or *bad*.
//!
//! A preference list is a window of consecutive partitions. Changing one partition's owner affects
//! only the few windows that contain it, so a search evaluates only those.

use super::members::Members;

/// Placeholder owner of an unassigned partition. Each occurrence counts as a distinct node and
/// location.
pub(super) const NOBODY: usize = usize::MAX;

/// The node number of each partition's owner, in ring order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment(pub(super) Vec<usize>);

impl Assignment {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The owner of a partition. An index past the end of the ring wraps around, but must be less
    /// than twice the ring size.
    pub(super) fn owner(&self, partition: usize) -> usize {
        let wrapped = partition.checked_sub(self.len()).unwrap_or(partition);
        self.0.get(wrapped).copied().unwrap_or(NOBODY)
    }

    pub(super) fn give(&mut self, partition: usize, node: usize) {
        if let Some(owner) = self.0.get_mut(partition) {
            *owner = node;
        }
    }

    pub(super) fn swap(&mut self, one: usize, other: usize) {
        self.0.swap(one, other);
    }

    /// The number of partitions whose owner differs from their owner in `before`.
    pub(super) fn moves_from(&self, before: &Assignment) -> usize {
        let pairs = self.0.iter().zip(&before.0);
        pairs.filter(|(now, before)| now != before).count()
    }
}

/// How many preference lists span too few nodes or locations. The fields are in order of
/// importance. The counts are signed, so that the type can also express a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Badness {
    /// The number of preference lists that span too few nodes.
    pub(super) nodes: i64,
    /// The number of preference lists that span too few locations.
    pub(super) locations: i64,
    /// The number of preference lists that would span too few nodes or locations after one failure,
    /// assuming that the next partition's owner is the fallback.
    pub(super) after_loss: i64,
}

impl Badness {
    /// Returns `(nodes, locations)`: the counts of unsafe preference lists while all nodes are up.
    pub(super) fn now(self) -> (i64, i64) {
        (self.nodes, self.locations)
    }

    pub(super) fn plus(self, other: Badness) -> Badness {
        Badness {
            nodes: self.nodes + other.nodes,
            locations: self.locations + other.locations,
            after_loss: self.after_loss + other.after_loss,
        }
    }

    pub(super) fn minus(self, other: Badness) -> Badness {
        Badness {
            nodes: self.nodes - other.nodes,
            locations: self.locations - other.locations,
            after_loss: self.after_loss - other.after_loss,
        }
    }
}

/// Checks whether preference lists span as many nodes and locations as the cluster allows.
#[derive(Clone, Debug)]
pub(super) struct Spacing<'m> {
    members: &'m Members,
    /// The number of partitions in a preference list.
    pub(super) list: usize,
    /// The number of partitions in a preference list plus its first fallback partition.
    pub(super) extended: usize,
}

impl<'m> Spacing<'m> {
    pub(super) fn new(members: &'m Members, partitions: usize, list: usize) -> Spacing<'m> {
        Spacing {
            members,
            list,
            extended: (list + 1).min(partitions),
        }
    }

    /// Whether the `width` partitions starting at `first` have too few distinct owners. The target
    /// is `width`, or the number of nodes if that is smaller.
    pub(super) fn few_nodes(&self, ring: &Assignment, first: usize, width: usize) -> bool {
        let wanted = width.min(self.members.len());
        distinct(width, |step| ring.owner(first + step)) < wanted
    }

    /// Whether the `width` partitions starting at `first` span too few locations. The target is
    /// `width`, or the number of locations if that is smaller.
    pub(super) fn few_locations(&self, ring: &Assignment, first: usize, width: usize) -> bool {
        let wanted = width.min(self.members.location_count());
        let location = |step| self.members.location(ring.owner(first + step));
        distinct(width, location) < wanted
    }

    fn window(&self, ring: &Assignment, first: usize) -> (bool, bool) {
        let nodes = self.few_nodes(ring, first, self.list);
        let locations = match self.members.share_locations() {
            true => self.few_locations(ring, first, self.list),
            false => nodes,
        };
        (nodes, locations)
    }

    fn extended_window(&self, ring: &Assignment, first: usize) -> i64 {
        let nodes = self.few_nodes(ring, first, self.extended);
        let locations =
            self.members.share_locations() && self.few_locations(ring, first, self.extended);
        i64::from(nodes) + i64::from(locations)
    }

    /// Counts the preference lists in the whole ring that span too few nodes or locations.
    pub(super) fn badness(&self, ring: &Assignment) -> Badness {
        self.sum(ring, 0..ring.len(), 0..ring.len())
    }

    /// Counts the preference lists that contain `partition` and span too few nodes or locations.
    pub(super) fn badness_at(&self, ring: &Assignment, partition: usize) -> Badness {
        let first = |width| partition + ring.len() + 1 - width;
        let last = partition + ring.len();
        self.sum(
            ring,
            first(self.list)..last + 1,
            first(self.extended)..last + 1,
        )
    }

    fn sum(
        &self,
        ring: &Assignment,
        lists: std::ops::Range<usize>,
        extended: std::ops::Range<usize>,
    ) -> Badness {
        let wrap = |first: usize| first.checked_sub(ring.len()).unwrap_or(first);
        let mut badness = Badness::default();
        for (nodes, locations) in lists.map(|first| self.window(ring, wrap(first))) {
            badness.nodes += i64::from(nodes);
            badness.locations += i64::from(locations);
        }
        badness.after_loss = extended
            .map(|first| self.extended_window(ring, wrap(first)))
            .sum();
        badness
    }
}

/// Counts the distinct values of `group(0..width)`.
pub(super) fn distinct(width: usize, group: impl Fn(usize) -> usize) -> usize {
    (0..width)
        .filter(|&step| {
            let this = group(step);
            this == NOBODY || (0..step).all(|earlier| group(earlier) != this)
        })
        .count()
}
