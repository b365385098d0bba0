//! Coverage plans: which vnodes to query so that every key is covered exactly once.
//!
//! This module chooses the vnodes and their keyspace filters. Only owners are queried, because a
//! fallback may hold almost nothing. The caller decides which nodes are up and sends the requests.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::index::{PartitionId, RingSize};
use crate::ring::{NodeName, Ring};

/// Error messages name at most this many partitions.
const NAMED_MAX: usize = 16;

/// One vnode to query, and the ranges that it covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoverageVnode {
    /// The vnode's partition.
    pub partition: PartitionId,
    /// The partition's owner.
    pub node: NodeName,
    /// The ranges that this vnode covers, in ring order; never empty. A key is covered only if its
    /// *first replica* is on one of these partitions. [`RingSize::hash_range`] gives the hashes of
    /// each range.
    pub ranges: Vec<PartitionId>,
}

/// A coverage plan. It may be partial, omitting the ranges whose replicas are all down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoveragePlan {
    /// The vnodes to query. No vnode or range appears twice.
    pub vnodes: Vec<CoverageVnode>,
    /// The ranges whose replicas are all down, in ascending order.
    pub missing: Vec<PartitionId>,
}

/// Why no coverage plan can cover every key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoverageError {
    /// At least one range has no live replica.
    #[error(
        "all {n} replicas are down for the keys of {}; restart one of their nodes or request \
         partial results",
        Named(partitions)
    )]
    Missing {
        /// The number of replicas of each key.
        n: u16,
        /// The partitions that hold the first replica of the unavailable keys, ascending.
        partitions: Vec<PartitionId>,
    },
}

/// Plans coverage of the whole key space with as few vnodes as possible.
///
/// The vnode of partition p holds the keys whose first replica is on p or on one of the `n - 1`
/// partitions before it. Different `offset`s start at different positions on the ring, which
/// spreads the load; equal arguments give equal plans. `n` is clamped between 1 and the ring size.
///
/// # Errors
/// Lists the ranges whose owners are all down.
pub fn coverage_plan(
    ring: &Ring,
    up: &impl Fn(&NodeName) -> bool,
    n: u16,
    offset: u64,
) -> Result<Vec<CoverageVnode>, CoverageError> {
    let plan = partial_coverage_plan(ring, up, n, offset);
    if plan.missing.is_empty() {
        return Ok(plan.vnodes);
    }
    Err(CoverageError::Missing {
        n: n.clamp(1, ring.size().get()),
        partitions: plan.missing,
    })
}

/// Like [`coverage_plan`], but does not fail if some ranges cannot be covered. It lists them in the
/// plan instead.
///
/// The algorithm walks the ring and greedily picks the furthest vnode that still holds the next
/// range. The result is minimal if the walk starts at a boundary between two vnodes of an optimal
/// plan. A vnode holds only `n` ranges, so it is enough to try `n + 1` consecutive starting points
/// (Lee and Lee, "On a circle-cover minimization problem", 1984). As in riak, only owners are
/// candidates, never fallbacks.
#[must_use]
pub fn partial_coverage_plan(
    ring: &Ring,
    up: &impl Fn(&NodeName) -> bool,
    n: u16,
    offset: u64,
) -> CoveragePlan {
    let size = ring.size();
    let n = n.clamp(1, size.get());
    let available: Vec<bool> = ring.owners().iter().map(up).collect();
    let offset = u16::try_from(offset % u64::from(size.get())).unwrap_or_default();
    let first = size.at(offset);
    // Of the plans with the fewest vnodes, choose the first one found, so that different offsets
    // give different plans.
    let best = (0..=n)
        .map(|steps| Cover::from(size, &available, n, size.after(first, steps)))
        .min_by_key(|cover| cover.arcs.len())
        .unwrap_or_default();
    let vnodes = best.arcs.into_iter().map(|arc| CoverageVnode {
        partition: arc.vnode,
        node: ring.owner(arc.vnode).clone(),
        ranges: (0..arc.width)
            .map(|steps| size.after(arc.start, steps))
            .collect(),
    });
    let mut missing = best.missing;
    missing.sort_unstable();
    CoveragePlan {
        vnodes: vnodes.collect(),
        missing,
    }
}

/// A run of consecutive ranges, beginning at `start`, that one vnode covers.
struct Arc {
    vnode: PartitionId,
    start: PartitionId,
    width: u16,
}

/// A candidate coverage plan, built by one greedy traversal of the ring.
#[derive(Default)]
struct Cover {
    arcs: Vec<Arc>,
    missing: Vec<PartitionId>,
}

impl Cover {
    /// Builds a cover by walking once around the ring from `first`. For each uncovered range it
    /// picks the last replica that is up, since that vnode covers the most following ranges.
    fn from(size: RingSize, available: &[bool], n: u16, first: PartitionId) -> Cover {
        let is_up = |partition: PartitionId| {
            let up = available.get(usize::from(partition.number()));
            up.copied().unwrap_or_default()
        };
        let mut cover = Cover::default();
        let mut done = 0;
        while done < size.get() {
            let start = size.after(first, done);
            let furthest = (0..n).rev().find(|&ahead| is_up(size.after(start, ahead)));
            done += match furthest {
                Some(ahead) => {
                    // Stop after one full circle: the last vnode may also hold ranges that the
                    // plan's first vnode already covers.
                    let width = (ahead + 1).min(size.get() - done);
                    let vnode = size.after(start, ahead);
                    cover.arcs.push(Arc {
                        vnode,
                        start,
                        width,
                    });
                    width
                }
                None => {
                    cover.missing.push(start);
                    1
                }
            };
        }
        cover
    }
}

/// Formats a list of partitions: `partitions 3, 4 and 20 more`.
struct Named<'a>(&'a [PartitionId]);

impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.len() == 1 {
            "partition "
        } else {
            "partitions "
        })?;
        for (at, partition) in self.0.iter().take(NAMED_MAX).enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{partition}")?;
        }
        match self.0.len().checked_sub(NAMED_MAX) {
            Some(more @ 1..) => write!(f, " and {more} more"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::HashId;

    fn ring(partitions: u32, names: &str) -> Ring {
        let size = RingSize::new(partitions).unwrap();
        let nodes: Vec<NodeName> = names
            .chars()
            .map(|c| NodeName::new(&c.to_string()).unwrap())
            .collect();
        let owners = nodes.iter().cycle().take(partitions as usize).cloned();
        Ring::new(size, HashId::V1, owners.collect(), 1).unwrap()
    }

    /// The plan as text, such as `2c:0,1,2`.
    fn planned(ring: &Ring, up: &str, n: u16, offset: u64) -> Result<String, CoverageError> {
        let plan = coverage_plan(ring, &|node| up.contains(node.as_str()), n, offset)?;
        let vnodes = plan.iter().map(|vnode| {
            let ranges: Vec<String> = vnode.ranges.iter().map(PartitionId::to_string).collect();
            format!("{}{}:{}", vnode.partition, vnode.node, ranges.join(","))
        });
        Ok(vnodes.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn coverage_plan_uses_the_fewest_vnodes_and_varies_with_the_start_offset() {
        let ring = ring(8, "abcd");
        let table = [
            (0, "2c:0,1,2 5b:3,4,5 0a:6,7"),
            (1, "3d:1,2,3 6c:4,5,6 1b:7,0"),
            (8, "2c:0,1,2 5b:3,4,5 0a:6,7"),
            (u64::MAX, "1b:7,0,1 4a:2,3,4 7d:5,6"),
        ];
        for (offset, expected) in table {
            assert_eq!(planned(&ring, "abcd", 3, offset).unwrap(), expected);
        }
    }

    #[test]
    fn coverage_plan_queries_other_replicas_for_the_ranges_of_a_down_node() {
        let ring = ring(8, "abcd");
        assert_eq!(
            planned(&ring, "bd", 3, 0).unwrap(),
            "1b:0,1 3d:2,3 5b:4,5 7d:6,7"
        );
    }

    #[test]
    fn coverage_error_lists_the_ranges_without_a_live_replica() {
        let ring = ring(8, "abcd");
        let error = planned(&ring, "d", 3, 5).unwrap_err();
        assert_eq!(
            error.to_string(),
            "all 3 replicas are down for the keys of partitions 0, 4; restart one of their nodes \
             or request partial results"
        );
        let plan = partial_coverage_plan(&ring, &|node| node.as_str() == "d", 3, 5);
        assert_eq!(
            plan.missing,
            [PartitionId::from_id(0), PartitionId::from_id(4)]
        );
        assert_eq!(plan.vnodes.len(), 2);
    }

    #[test]
    fn long_partition_lists_are_truncated_in_error_messages() {
        let partitions: Vec<PartitionId> = (0..64).map(PartitionId::from_id).collect();
        assert!(Named(&partitions).to_string().ends_with(", 15 and 48 more"));
        assert_eq!(Named(&partitions[..1]).to_string(), "partition 0");
        assert!(Named(&partitions[..16]).to_string().ends_with("14, 15"));
    }

    #[test]
    fn coverage_plan_queries_a_single_vnode_if_every_vnode_holds_all_ranges() {
        assert_eq!(
            planned(&ring(8, "ab"), "ab", 300, 3).unwrap(),
            "2a:3,4,5,6,7,0,1,2"
        );
        assert_eq!(
            planned(&ring(8, "abcdefgh"), "d", 8, 0).unwrap(),
            "3d:4,5,6,7,0,1,2,3"
        );
    }
}
