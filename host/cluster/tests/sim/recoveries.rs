//! Tests of forced recovery from one node, and of what happens when the other nodes return.

use std::fs;
use std::time::Duration;

use vnode_cluster::recovery::{Recovered, recover};
use vnode_ring::Change;

use crate::node::{Action, name};
use crate::world::World;

const LOST: [&str; 2] = ["n2", "n3"];

/// Stages a change of the node's location to `place`, and waits until the node's cluster map shows
/// it.
pub(crate) fn change_at(world: &mut World, node: &'static str, place: &str) {
    let change = Change::Location(Some(place.to_owned()));
    world.act(node, Action::Stage(node, change.clone()));
    world.until("the change is committed", Duration::from_secs(5), |world| {
        let staged = world.map(node).unwrap().staged();
        staged.iter().any(|staged| staged.change == change)
    });
}

/// Builds a stopped three-node cluster in which n1 has been force-recovered. Before that, n2 and n3
/// committed a change that n1 never saw. Also returns the recovery epoch.
fn recovered(seed: u64) -> (World, u64) {
    let mut world = World::formed(seed, 3);
    // Build a log that takes several messages to replicate.
    for rack in 0..70 {
        change_at(&mut world, "n1", &format!("rack {rack}"));
    }
    world.crash("n1");
    world.run_for(Duration::from_secs(3));
    change_at(&mut world, "n2", "given up");
    for node in LOST {
        world.crash(node);
    }
    let epoch = recover_now(&world, "n1");
    (world, epoch)
}

fn recover_now(world: &World, node: &str) -> u64 {
    let now_ms = 1_700_000_000_000 + world.board().at as u64;
    match recover(&world.directory(node), &name(node), now_ms).unwrap() {
        Recovered::Voter(voter) => voter.epoch,
        Recovered::Alone => panic!("the node should recover as a voter"),
    }
}

fn start(world: &mut World, nodes: &[&'static str]) {
    for node in nodes {
        world.start(node);
    }
    world.until("the nodes are running", Duration::from_secs(5), |world| {
        nodes.iter().all(|node| world.map(node).is_some())
    });
}

#[test]
fn nodes_with_emptied_data_directories_can_join_a_force_recovered_node() {
    let (mut world, epoch) = recovered(6);
    for node in LOST {
        fs::remove_dir_all(world.directory(node)).unwrap();
        world.board().forced.insert(node);
    }
    world.settle();
    assert_eq!(world.members(), ["n1"]);
    assert!(world.newest().unwrap().epoch() > epoch);
    for node in LOST {
        world.act(node, Action::Join("n1"));
    }
    world.run_for(Duration::from_secs(2));
    world.settle();
    assert_eq!(world.members(), ["n1", "n2", "n3"]);
}

#[test]
fn old_majority_adopts_the_state_of_a_force_recovered_node_even_if_a_node_crashes() {
    for seed in 0..12 {
        let (mut world, epoch) = recovered(seed);
        start(&mut world, &LOST);
        change_at(&mut world, "n3", "given up, too");
        start(&mut world, &["n1"]);
        world.until(
            "n2 learns of the recovery",
            Duration::from_secs(10),
            |world| world.map("n2").unwrap().epoch() >= epoch,
        );
        world.run_for(Duration::from_millis(seed / 2 * 150));
        world.crash(["n1", "n2"][seed as usize % 2]);
        world.run_for(Duration::from_secs(2));
        world.settle();
        let map = world.newest().unwrap();
        for node in LOST.map(name) {
            assert_eq!(map.members()[&node].location, None);
            assert!(map.staged().iter().all(|staged| staged.node != node));
        }
        world.until(
            "all nodes are voters again",
            Duration::from_secs(10),
            |world| world.board().live["n2"].cluster.voters().len() == 3,
        );
        world.crash("n1");
        change_at(&mut world, "n2", "without the one that went on");
    }
}

#[test]
fn nodes_removed_after_a_forced_recovery_shut_down_when_restarted() {
    for seed in 0..4 {
        let (mut world, _) = recovered(seed);
        start(&mut world, &["n1"]);
        for node in LOST {
            world.act("n1", Action::Stage(node, Change::ForceRemove));
        }
        world.run_for(Duration::from_secs(3));
        world.act("n1", Action::Commit);
        world.run_for(Duration::from_secs(3));
        let alone = world.map("n1").unwrap();
        assert_eq!(alone.members().len(), 1);
        start(&mut world, &LOST);
        world.until("the removed nodes stop", Duration::from_secs(10), |world| {
            world.board().gone == LOST.into()
        });
        assert_eq!(world.map("n1").unwrap(), alone);
        change_at(&mut world, "n1", "afterwards");
    }
}

#[test]
fn later_of_two_independent_forced_recoveries_wins() {
    for has_heard_of_first in [false, true] {
        let (mut world, first) = recovered(1);
        start(&mut world, &["n1"]);
        change_at(&mut world, "n1", "given up in turn");
        if has_heard_of_first {
            start(&mut world, &["n2"]);
            world.until(
                "n2 follows the first recovery",
                Duration::from_secs(10),
                |world| world.map("n2").unwrap().epoch() >= first,
            );
            world.crash("n2");
        }
        world.crash("n1");
        let second = recover_now(&world, "n2");
        start(&mut world, &["n2"]);
        world.settle();
        assert_eq!(world.members(), ["n1", "n2", "n3"]);
        assert!(second > first && world.map("n1").unwrap().epoch() >= second);
    }
}
