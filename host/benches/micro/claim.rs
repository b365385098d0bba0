//! Benchmarks the ring claim algorithm, which assigns partitions to nodes. It measures claiming a
//! whole ring and adding one node, for up to 1000 nodes and 16384 partitions.

use std::time::Instant;

use divan::{Bencher, black_box};
use vnode_ring::{Claimer, NodeName, WEIGHT, claim, safety};

const N: u16 = 3;
/// The cluster sizes to measure, as (nodes, partitions). They range from the default ring to the
/// largest ring that the claim algorithm is designed for.
const RINGS: [(usize, usize); 4] = [(3, 64), (10, 256), (100, 4096), (1000, 16384)];

fn claimers(nodes: usize) -> Vec<Claimer> {
    let claimer = |number| Claimer {
        node: NodeName::new(&format!("node{number}")).unwrap(),
        location: None,
        weight: WEIGHT,
    };
    (0..nodes).map(claimer).collect()
}

/// The ring of a new cluster, whose first node owns every partition.
fn unclaimed(partitions: usize) -> Vec<NodeName> {
    vec![NodeName::new("node0").unwrap(); partitions]
}

#[divan::bench(args = RINGS)]
fn from_scratch(bencher: Bencher, (nodes, partitions): (usize, usize)) {
    let (owners, claimers) = (unclaimed(partitions), claimers(nodes));
    bencher.bench_local(|| claim(black_box(&owners), &claimers, N).unwrap());
}

#[divan::bench(args = RINGS)]
fn one_joins(bencher: Bencher, (nodes, partitions): (usize, usize)) {
    let owners = claim(&unclaimed(partitions), &claimers(nodes), N).unwrap();
    let more = claimers(nodes + 1);
    bencher.bench_local(|| claim(black_box(&owners), &more, N).unwrap());
}

/// Prints how long the ring claim takes when one node joins, and how many partitions it moves. The
/// moves are compared with the minimum possible, which is the new node's share of the ring.
pub(crate) fn print() {
    println!(
        "time to compute the ring claim for a new ring and for one joining node, n={N}; targets: \
         at most 1 s, and at most 1.2x the minimum number of partition moves"
    );
    println!(
        "{:>6}{:>12}{:>12}{:>12}{:>8}{:>8}{:>8}{:>8}",
        "nodes", "partitions", "scratch ms", "join ms", "moved", "least", "ratio", "unsafe"
    );
    for (nodes, partitions) in RINGS {
        let begun = Instant::now();
        let before = claim(&unclaimed(partitions), &claimers(nodes), N).unwrap();
        let scratch = begun.elapsed();
        let more = claimers(nodes + 1);
        let begun = Instant::now();
        let after = claim(&before, &more, N).unwrap();
        let join = begun.elapsed();
        let moved = before.iter().zip(&after).filter(|(a, b)| a != b).count();
        let least = partitions / (nodes + 1);
        let bad = safety(&after, &more, N).unwrap().nodes.bad.len();
        println!(
            "{nodes:>6}{partitions:>12}{:>12.1}{:>12.1}{moved:>8}{least:>8}{:>7.2}x{bad:>8}",
            scratch.as_secs_f64() * 1e3,
            join.as_secs_f64() * 1e3,
            moved as f64 / least as f64,
        );
    }
}
