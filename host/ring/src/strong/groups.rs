//! The replication groups of one strong service, and their updates on membership and ring changes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Group, MemberId, Position, Reconfiguration};
use crate::index::{PartitionId, RingSize};
use crate::split::Split;

/// The replication groups of one strong service: one for each range of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups {
    /// The replication group (term, primary and in-sync set) of each range, in ring order.
    ranges: Vec<Group>,
    /// Set while nodes clean up after a resize: the epoch at which the new ring took over, and the
    /// final log position of each old range.
    resized: Option<(u64, Vec<Option<Position>>)>,
}

/// The reconfigurations that one node proposes for one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The storage name of the service.
    pub service: String,
    /// The proposed change for each range.
    pub changes: Vec<(PartitionId, Reconfiguration)>,
}

impl Groups {
    /// Creates the replication groups of a new, empty service. The first node to propose itself for
    /// a range becomes that range's primary.
    pub(crate) fn empty(size: RingSize, copies: usize) -> Groups {
        let ranges = vec![Group::new(0, Vec::new(), copies); size.get().into()];
        Groups {
            ranges,
            resized: None,
        }
    }

    /// Creates the replication groups of a service that was converted from causal to strong.
    /// `holders` yields, for each range in ring order, the member that has the range's rows.
    pub(crate) fn held_by(
        holders: impl Iterator<Item = MemberId>,
        term: u64,
        copies: usize,
    ) -> Groups {
        let ranges = holders.map(|holder| Group {
            is_provisional: copies > 1,
            ..Group::new(term, vec![holder], copies)
        });
        Groups {
            ranges: ranges.collect(),
            resized: None,
        }
    }

    /// The term, primary and in-sync set of every range, in ring order.
    #[must_use]
    pub fn all(&self) -> &[Group] {
        &self.ranges
    }

    /// The replication group (term, primary and in-sync set) of a range of the current ring.
    #[must_use]
    pub fn of(&self, range: PartitionId) -> Option<&Group> {
        self.ranges.get(usize::from(range.number()))
    }

    /// Returns this node's initial log position in a range that the last resize created.
    ///
    /// `sources` lists the old ranges that the rows come from, each with this node's log position
    /// in it. Returns `None` unless the node had reached the final position in all of them.
    #[must_use]
    pub fn inherited(&self, sources: &[(PartitionId, Option<Position>)]) -> Option<Position> {
        let (term, sealed) = self.resized.as_ref()?;
        let is_final = |(source, at): &(PartitionId, Option<Position>)| {
            at.is_some() && sealed.get(usize::from(source.number())) == Some(at)
        };
        let position = Position {
            term: *term,
            number: 0,
        };
        sources.iter().all(is_final).then_some(position)
    }

    pub(crate) fn reconfigure(&mut self, range: PartitionId, change: &Reconfiguration, term: u64) {
        if let Some(group) = self.ranges.get_mut(usize::from(range.number())) {
            group.reconfigure(change, term);
        }
    }

    /// Returns the replication groups without the nodes that have left the cluster. Also recomputes
    /// each group's minimum in-sync set size, given that the cluster can hold `copies` replicas.
    /// Returns `None` if nothing changes.
    pub(crate) fn fitted(
        &self,
        members: &BTreeSet<MemberId>,
        copies: usize,
        term: u64,
    ) -> Option<Groups> {
        let is_current = |group: &Group| group.members.iter().all(|id| members.contains(id));
        let fits = |group: &Group| is_current(group) && group.min == group.due_min(copies);
        if self.ranges.iter().all(fits) {
            return None;
        }
        let mut fitted = self.clone();
        for group in &mut fitted.ranges {
            if !is_current(group) {
                group.members.retain(|id| members.contains(id));
                group.term = term;
            }
            group.min = group.due_min(copies);
            group.is_provisional &= !group.is_enough(group.members.len());
        }
        Some(fitted)
    }

    /// Starts a new term in every range, except those that are still in term 0.
    pub(crate) fn renew(&mut self, term: u64) {
        for group in self.ranges.iter_mut().filter(|group| group.term > 0) {
            group.term = term;
        }
    }

    /// Returns the groups for the resized ring `to`. A new range's in-sync set has the nodes that
    /// were in sync for all of its source ranges.
    pub(crate) fn resized(&self, split: &Split, to: RingSize, term: u64) -> Groups {
        let successor = |range| {
            let sources = split.sources(range);
            let mut sources = sources.iter().filter_map(|source| self.of(*source));
            let mut group = sources.next().cloned().unwrap_or_default();
            for other in sources {
                group.members.retain(|id| other.members.contains(id));
            }
            Group {
                term,
                sealed: None,
                ..group
            }
        };
        let sealed = self.ranges.iter().map(|group| group.sealed).collect();
        Groups {
            ranges: to.partitions().map(successor).collect(),
            resized: Some((term, sealed)),
        }
    }

    /// Returns a copy of the groups without the cleanup state of the last resize (`resized`), or
    /// `None` if that state is not set.
    pub(crate) fn after_resize(&self) -> Option<Groups> {
        let ranges = self.resized.as_ref().map(|_| self.ranges.clone())?;
        Some(Groups {
            ranges,
            resized: None,
        })
    }
}
