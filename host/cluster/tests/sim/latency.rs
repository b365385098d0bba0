//! Tests clusters with high latency between their members.

use std::time::Duration;

use vnode_ring::Change;

use crate::node::Action;
use crate::world::World;

const LIMIT: Duration = Duration::from_secs(60);

/// The claimant, if all running nodes agree on one and it is running.
fn claimant(world: &World) -> Option<&'static str> {
    let board = world.board();
    let mut named = board.live.values().map(|live| live.cluster.claimant());
    let first = named.next()??;
    let node = board.live.keys().find(|node| **node == first.as_str())?;
    named
        .all(|other| other.as_ref() == Some(&first))
        .then_some(*node)
}

fn all_see(world: &World, up: usize) -> bool {
    let board = world.board();
    board
        .live
        .values()
        .all(|live| live.sight.borrow().up.len() == up)
}

/// Forms a cluster, checks that it stays stable, and crashes its claimant.
fn form_and_fail_over(seed: u64, count: usize, round_trip: Duration, failover_max: Duration) {
    let mut world = World::new(seed, count);
    let nodes = world.nodes.clone();
    world.between(&nodes, &nodes, |sim, one, other| {
        sim.set_link_latency(one, other, round_trip / 2);
        sim.set_link_max_message_latency(one, other, round_trip * 11 / 20);
    });
    for node in &nodes[1..] {
        world.act(node, Action::Join("n1"));
    }
    world.until("all nodes have joined", LIMIT, |world| {
        world.members().len() == count
    });
    world.act("n2", Action::Commit);
    world.until("all nodes vote and own their partitions", LIMIT, |world| {
        let voters = world.board().live["n2"].cluster.voters().len();
        voters == count && world.newest().unwrap().transfers().is_empty() && all_see(world, count)
    });

    let first = claimant(&world).unwrap();
    for _ in 0..200 {
        world.run_for(Duration::from_millis(50));
        assert_eq!(claimant(&world), Some(first), "a needless election");
        assert!(all_see(&world, count), "a running node is reported as down");
    }

    world.crash(first);
    let crashed_at = world.board().at;
    world.until("another node leads", failover_max, |world| {
        claimant(world).is_some()
    });
    let took = world.board().at - crashed_at;
    println!("{count} nodes, round trip {round_trip:?}: failover in {took} ms");
    world.until("the crash is detected", LIMIT, |world| {
        all_see(world, count - 1)
    });

    let mut members = world.members().into_iter();
    let follower = members.find(|node| claimant(&world) != Some(node)).unwrap();
    world.act(follower, Action::Stage(follower, Change::Weight(50)));
    world.until("a change is committed", LIMIT, |world| {
        !world.map(follower).unwrap().staged().is_empty()
    });
}

fn for_each_seed(round_trip: Duration, failover_max: Duration) {
    for seed in 0..crate::number("SIM_SEEDS", 2) {
        let count = if seed % 2 == 0 { 3 } else { 5 };
        form_and_fail_over(seed, count, round_trip, failover_max);
    }
}

#[test]
fn a_cluster_forms_and_fails_over_without_flapping_when_round_trips_take_300_ms() {
    for_each_seed(Duration::from_millis(300), Duration::from_secs(5));
}

#[test]
fn failover_on_a_lan_takes_under_two_seconds() {
    for_each_seed(Duration::from_millis(2), Duration::from_secs(2));
}
