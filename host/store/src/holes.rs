//! *Holes*: the hashes at which a partition has lost rows that nothing has replaced yet.
//!
//! A repair removes damaged blocks from the tables, after which their rows would seem never to have
//! existed. A hole keeps those reads failing. Rows that are found in a hole are current.

use std::collections::BTreeMap;

use crate::catalog::PartitionKey;

/// Inclusive ranges of hashes, in order and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hashes(Vec<(u64, u64)>);

pub(crate) type Holes = BTreeMap<PartitionKey, Hashes>;

impl Hashes {
    /// The lowest of these hashes from `first` to `last`.
    pub fn first_in(&self, (first, last): (u64, u64)) -> Option<u64> {
        let (start, _) = self
            .0
            .get(self.0.partition_point(|(_, end)| *end < first))?;
        Some(first.max(*start)).filter(|hash| *hash <= last)
    }

    pub(crate) fn ranges(&self) -> &[(u64, u64)] {
        &self.0
    }
}

impl FromIterator<(u64, u64)> for Hashes {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(ranges: I) -> Hashes {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        ranges.dedup_by(|(start, end), (_, reached)| {
            let overlaps = start <= reached;
            if overlaps {
                *reached = (*reached).max(*end);
            }
            overlaps
        });
        Hashes(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_hashes_are_joined_and_their_bounds_are_inclusive() {
        let hashes = Hashes::from_iter([(20, 30), (3, 5), (5, 9), (22, 23)]);
        assert_eq!(hashes.ranges(), [(3, 9), (20, 30)]);
        let found = [(0, 2), (0, 3), (9, 25), (10, 19), (31, 99)].map(|one| hashes.first_in(one));
        assert_eq!(found, [None, Some(3), Some(9), None, None]);
    }
}
