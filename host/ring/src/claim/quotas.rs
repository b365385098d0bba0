//! Computes how many partitions each node should own.
//!
//! Quotas are proportional to the weights, within the bounds that keep replicas on distinct nodes.
//! For `n` replicas and `N` partitions, a node that owns more than `N / n` partitions appears twice
//! in some preference list. In a cluster of fewer than `n` nodes, a node that owns fewer than
//! `N / n` is missing from some preference list. The same bounds apply to locations. To balance the
//! locations, a node may get more than its weighted share, up to a limit.

use std::cmp::{Ordering, Reverse};

use super::members::Members;

/// When partitions are balanced across locations, a node gets at most this multiple of its weighted
/// share. Otherwise the only node in a new location would store a replica of every key.
const LOCATION_LOAD_MAX: u64 = 2;

/// Returns how many partitions each node should own, indexed by node number. `owned` holds each
/// node's current partition count.
///
/// If rounding is tied, the extra partition goes to the node that is currently furthest above its
/// share, and then to the first node by name.
pub(super) fn quotas(
    members: &Members,
    partitions: usize,
    n: usize,
    owned: &[usize],
) -> Vec<usize> {
    let flat = flat_quotas(members, partitions, n, owned);
    let most_by_node = load_limits(members, partitions, n, &flat);
    let most = sums(members, &most_by_node);
    let (least, bound) = location_bounds(partitions, n, &most);
    let kept = sums(members, &flat);
    if kept.iter().all(|total| (least..=bound).contains(total)) {
        return flat;
    }
    let (node_least, _) = node_bounds(partitions, n, members.len());
    let claims: Vec<Claim> = (0..members.location_count())
        .zip(&most)
        .zip(sums(members, owned))
        .map(|((location, &most), owned)| Claim {
            weight: members
                .nodes_in(location)
                .map(|node| members.weight(node))
                .sum(),
            least: least
                .max(node_least * members.nodes_in(location).count())
                .min(most),
            most: bound.min(most),
            owned,
        })
        .collect();
    let mut quotas = vec![0; members.len()];
    for (location, total) in apportion(partitions, &claims).into_iter().enumerate() {
        let nodes: Vec<usize> = members.nodes_in(location).collect();
        let claims: Vec<Claim> = nodes
            .iter()
            .map(|&node| Claim {
                weight: members.weight(node),
                least: node_least,
                most: most_by_node.get(node).copied().unwrap_or(0),
                owned: owned.get(node).copied().unwrap_or(0),
            })
            .collect();
        for (node, quota) in nodes.into_iter().zip(apportion(total, &claims)) {
            quotas
                .get_mut(node)
                .into_iter()
                .for_each(|slot| *slot = quota);
        }
    }
    quotas
}

/// Computes each node's partition quota without balancing locations. When nodes tie for an extra
/// partition, they are chosen from each location in turn, so that one location does not get all the
/// extra partitions.
fn flat_quotas(members: &Members, partitions: usize, n: usize, owned: &[usize]) -> Vec<usize> {
    let (least, most) = node_bounds(partitions, n, members.len());
    let mut met = vec![0; members.location_count()];
    let mut order: Vec<(usize, usize)> = Vec::with_capacity(members.len());
    for node in 0..members.len() {
        let turn = met
            .get_mut(members.location(node))
            .map_or(0, |met| std::mem::replace(met, *met + 1));
        order.push((turn, node));
    }
    order.sort_unstable();
    let claims: Vec<Claim> = order
        .iter()
        .map(|&(_, node)| Claim {
            weight: members.weight(node),
            least,
            most,
            owned: owned.get(node).copied().unwrap_or(0),
        })
        .collect();
    let nodes = order.into_iter().map(|(_, node)| node);
    let mut quotas: Vec<(usize, usize)> = nodes.zip(apportion(partitions, &claims)).collect();
    quotas.sort_unstable();
    quotas.into_iter().map(|(_, quota)| quota).collect()
}

/// The maximum number of partitions that each location may own, indexed by location number.
pub(super) fn location_limits(members: &Members, partitions: usize, n: usize) -> Vec<usize> {
    let flat = flat_quotas(members, partitions, n, &vec![0; members.len()]);
    sums(members, &load_limits(members, partitions, n, &flat))
}

/// The maximum number of partitions that each node may own when locations are balanced.
fn load_limits(members: &Members, partitions: usize, n: usize, flat: &[usize]) -> Vec<usize> {
    let (_, most) = node_bounds(partitions, n, members.len());
    let weights: u64 = members.weights().sum();
    let limit = |weight: u64| {
        let share = (LOCATION_LOAD_MAX * weight * as_u64(partitions)).div_ceil(weights);
        most.min(as_usize(share))
    };
    let limits = members.weights().map(limit);
    limits
        .zip(flat)
        .map(|(limit, &flat)| limit.max(flat))
        .collect()
}

/// The minimum and maximum number of partitions that a node may own, so that preference lists span
/// as many distinct nodes as possible.
fn node_bounds(partitions: usize, n: usize, nodes: usize) -> (usize, usize) {
    let most = if nodes < n {
        partitions
    } else {
        (partitions / n).max(partitions.div_ceil(nodes))
    };
    (least(partitions, n, nodes), most)
}

/// The minimum and maximum number of partitions that a location may own, so that preference lists
/// span as many locations as possible. `limits` has each location's capacity.
fn location_bounds(partitions: usize, n: usize, limits: &[usize]) -> (usize, usize) {
    let room = |most: usize| limits.iter().map(|&limit| limit.min(most)).sum::<usize>();
    let first = if limits.len() < n {
        partitions
    } else {
        partitions / n
    };
    let most = (first..partitions).find(|&most| room(most) >= partitions);
    (
        least(partitions, n, limits.len()),
        most.unwrap_or(partitions),
    )
}

/// The minimum number of partitions that a group (a node or a location) must own. With at most `n`
/// groups, each group has to appear in every preference list.
fn least(partitions: usize, n: usize, groups: usize) -> usize {
    match groups.cmp(&n) {
        Ordering::Less => partitions.div_ceil(n).min(partitions / groups),
        Ordering::Equal => partitions / n,
        Ordering::Greater => 0,
    }
}

/// Sums per-node counts by location.
fn sums(members: &Members, by_node: &[usize]) -> Vec<usize> {
    let mut sums = vec![0; members.location_count()];
    for (node, count) in by_node.iter().enumerate() {
        let sum = sums.get_mut(members.location(node));
        sum.into_iter().for_each(|sum| *sum += count);
    }
    sums
}

/// The inputs of `apportion` for one node or location.
#[derive(Clone, Debug)]
struct Claim {
    weight: u64,
    least: usize,
    most: usize,
    owned: usize,
}

/// Divides `total` among `claims` in proportion to their weights, rounding by the largest remainder
/// method.
///
/// A share outside its bounds is clamped, and the rest is divided again among the other claims.
/// This repeats until all shares are within bounds, as in CSS flexbox. The shares sum to `total` if
/// the bounds allow it.
fn apportion(total: usize, claims: &[Claim]) -> Vec<usize> {
    let mut held: Vec<Option<usize>> = vec![None; claims.len()];
    let (rest, weights) = loop {
        let rest = total.saturating_sub(held.iter().flatten().sum());
        let free = || claims.iter().zip(&held).filter(|(_, held)| held.is_none());
        let weights: u64 = free().map(|(claim, _)| claim.weight).sum();
        let scaled = |count: usize| as_u64(count) * weights;
        let over = |claim: &Claim| (as_u64(rest) * claim.weight).saturating_sub(scaled(claim.most));
        let under = |claim: &Claim| scaled(claim.least).saturating_sub(as_u64(rest) * claim.weight);
        let all_over: u64 = free().map(|(claim, _)| over(claim)).sum();
        let all_under: u64 = free().map(|(claim, _)| under(claim)).sum();
        if all_over == 0 && all_under == 0 {
            break (rest, weights);
        }
        for (claim, held) in claims.iter().zip(&mut held) {
            if held.is_some() {
                continue;
            }
            if all_over >= all_under && over(claim) > 0 {
                *held = Some(claim.most);
            } else if all_over < all_under && under(claim) > 0 {
                *held = Some(claim.least);
            }
        }
    };
    let mut parts = Vec::with_capacity(claims.len());
    let mut remainders = Vec::new();
    for (index, (claim, held)) in claims.iter().zip(&held).enumerate() {
        let scaled = as_u64(rest) * claim.weight;
        let part = held.unwrap_or_else(|| as_usize(scaled / weights.max(1)));
        parts.push(part);
        if held.is_none() {
            let surplus = claim.owned.saturating_sub(part);
            remainders.push((Reverse(scaled % weights.max(1)), Reverse(surplus), index));
        }
    }
    remainders.sort_unstable();
    let missing = total.saturating_sub(parts.iter().sum());
    for (_, _, index) in remainders.into_iter().take(missing) {
        parts.get_mut(index).into_iter().for_each(|part| *part += 1);
    }
    parts
}

fn as_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn as_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
