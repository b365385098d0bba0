//! Builds a ring from scratch, spacing each node's partitions far apart.
//!
//! A *group* is a set of nodes that may fail together. Ring positions are assigned to groups first,
//! and then to the nodes within each group. There is no search. The ring is divided into blocks,
//! which are filled row by row: one position in every block, then a second in every block, and so
//! on. If a group's partition count is at most the number of blocks, the group appears at most once
//! per block. The blocks are long enough that such a group never appears twice in a preference
//! list.

use std::cmp::Reverse;

use super::spacing::Assignment;

/// How the partitions of node groups (nodes that may fail together) are distributed around the
/// ring.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern {
    /// Divides the ring into blocks of about equal length. The number of blocks equals the
    /// partition count of the node group that has the most partitions.
    Blocks,
    /// Assigns partitions to the groups round-robin; the last round may be incomplete. This works
    /// best if the number of groups equals the replica count.
    Diagonal,
    /// Spaces each group's partitions evenly around the ring. This layout works best if there are
    /// fewer groups than replicas.
    Even,
}

/// Builds a ring on which every node owns its quota of partitions.
///
/// Each of `groups` is a set of nodes that may fail together. `apart` is the desired minimum
/// distance between two partitions of one group. Except with `Pattern::Even`, the ring is filled in
/// blocks of consecutive partitions. If the blocks are longer than `apart`, the order of the groups
/// is shuffled from block to block, so that the load of a failed group is spread over many nodes.
pub(super) fn layout(
    groups: &[Vec<usize>],
    quotas: &[usize],
    pattern: Pattern,
    apart: usize,
) -> Assignment {
    let mut totals = Vec::with_capacity(groups.len());
    let mut queues = Vec::with_capacity(groups.len());
    for nodes in groups {
        let counts: Vec<usize> = nodes
            .iter()
            .filter_map(|&node| quotas.get(node))
            .copied()
            .collect();
        let total = counts.iter().sum();
        let mut turns = arrange(&counts, Pattern::Blocks, total);
        // Rotate the group's node sequence by half its length. A node's partitions are closest
        // together where the sequence wraps around. The rotation keeps that point away from the
        // point where the ring wraps around.
        turns.rotate_left(total / 2);
        totals.push(total);
        queues.push(
            turns
                .into_iter()
                .filter_map(|turn| nodes.get(turn).copied()),
        );
    }
    let turns = arrange(&totals, pattern, apart);
    let owners = turns
        .into_iter()
        .filter_map(|group| queues.get_mut(group)?.next());
    Assignment(owners.collect())
}

/// Orders all nodes so that those of each group are evenly spaced.
pub(super) fn interleaved(groups: &[Vec<usize>]) -> impl Iterator<Item = usize> {
    let sizes: Vec<usize> = groups.iter().map(Vec::len).collect();
    let mut nodes: Vec<_> = groups.iter().map(|nodes| nodes.iter().copied()).collect();
    let turns = evenly(&sizes).into_iter();
    turns.filter_map(move |group| nodes.get_mut(group)?.next())
}

/// Assigns the positions of a circle to groups, so that each group gets `counts[group]` positions.
/// Returns the group at each position.
fn arrange(counts: &[usize], pattern: Pattern, apart: usize) -> Vec<usize> {
    let places: usize = counts.iter().sum();
    let largest = counts.iter().copied().max().unwrap_or(0);
    let blocks = match pattern {
        Pattern::Even => return evenly(counts),
        Pattern::Blocks => even_blocks(places, largest),
        Pattern::Diagonal => diagonal_blocks(places, counts.len()),
    };
    // The circle is divided into blocks, and a row is one position in every block. Place the
    // largest groups first, so that they fill whole rows. A smaller group may be split across two
    // rows. Its positions still stay far enough apart, because at least one block without the group
    // separates the two parts.
    let mut groups: Vec<(usize, usize)> = counts.iter().copied().enumerate().collect();
    groups.sort_by_key(|&(_, count)| Reverse(count));
    let takers = groups
        .into_iter()
        .flat_map(|(group, count)| std::iter::repeat_n(group, count));
    let mut arranged = vec![0; places];
    for (place, group) in by_rows(&blocks, apart).into_iter().zip(takers) {
        arranged
            .get_mut(place)
            .into_iter()
            .for_each(|slot| *slot = group);
    }
    arranged
}

/// Divides `places` positions into `count` blocks of nearly equal length. Returns the lengths,
/// longest first.
fn even_blocks(places: usize, count: usize) -> Vec<usize> {
    let longer = places.checked_rem(count).unwrap_or(0);
    (0..count)
        .map(|block| places / count + usize::from(block < longer))
        .collect()
}

/// Divides `places` positions into blocks of `length`, and returns the lengths. The last block may
/// be shorter.
fn diagonal_blocks(places: usize, length: usize) -> Vec<usize> {
    (0..places)
        .step_by(length)
        .map(|start| length.min(places - start))
        .collect()
}

/// Lists all ring positions, interleaved across the blocks. `blocks` holds the lengths of
/// consecutive blocks of positions. The list consists of rows, and each row takes one position from
/// each block.
///
/// Within each block, positions are assigned to rows in a slightly shuffled order. Two positions
/// from consecutive blocks are at least `apart` positions apart if they are in the same or adjacent
/// rows.
fn by_rows(blocks: &[usize], apart: usize) -> Vec<usize> {
    let shortest = blocks.iter().copied().min().unwrap_or(0);
    let longest = blocks.iter().copied().max().unwrap_or(0);
    let mixed = (shortest + 1).saturating_sub(apart).max(1);
    let mut rows: Vec<Vec<usize>> = vec![Vec::with_capacity(blocks.len()); longest];
    let mut start = 0;
    for (block, &length) in blocks.iter().enumerate() {
        let mut order: Vec<usize> = (0..length).collect();
        order.sort_by_key(|&row| {
            (
                row / mixed,
                if mixed > 1 { scramble(block, row) } else { row },
            )
        });
        for (row, place) in rows.iter_mut().zip(order) {
            row.push(start + place);
        }
        start += length;
    }
    rows.concat()
}

/// A deterministic pseudo-random number (the finaliser of splitmix64).
fn scramble(block: usize, row: usize) -> usize {
    let mut mixed = (block << 20 | row).wrapping_mul(0x9e37_79b9);
    mixed = (mixed ^ mixed >> 15).wrapping_mul(0x85eb_ca6b);
    mixed ^ mixed >> 13
}

/// Orders entries so that those of each group are evenly spaced around the ring. `counts` has the
/// number of entries per group. Ties are broken by group index.
fn evenly(counts: &[usize]) -> Vec<usize> {
    let mut order = Vec::new();
    for (group, &count) in counts.iter().enumerate() {
        // Divide the circle into `count` equal arcs and put one entry in the middle of each. The
        // 32-bit fixed-point scale is precise enough for any ring.
        order.extend((0..count).map(|turn| (((2 * turn + 1) << 32) / count, group)));
    }
    order.sort_unstable();
    order.into_iter().map(|(_, group)| group).collect()
}
