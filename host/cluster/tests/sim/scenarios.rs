//! Membership scenarios, one change or fault at a time.

use std::fs;
use std::time::Duration;

use vnode_ring::{Change, PartitionId};

use crate::disks::copy;
use crate::node::{Action, RING, name};
use crate::world::World;

fn place(text: &str) -> Change {
    Change::Location(Some(text.to_owned()))
}

fn await_departure(world: &mut World, node: &'static str) {
    world.until("the node has left", Duration::from_secs(30), |world| {
        world.board().gone.contains(node)
    });
}

#[test]
fn another_node_becomes_raft_leader_when_the_leader_leaves_the_cluster() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 4);
        let claimant = world.board().live["n2"].cluster.claimant().unwrap();
        let claimant = *world
            .nodes
            .iter()
            .find(|node| **node == claimant.as_str())
            .unwrap();
        world.act(claimant, Action::Stage(claimant, Change::Leave));
        world.run_for(Duration::from_millis(200));
        world.act("n3", Action::Commit);
        await_departure(&mut world, claimant);
        world.settle();
    }
}

#[test]
fn two_node_cluster_shrinks_to_one() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 2);
        world.act("n1", Action::Stage("n1", Change::Leave));
        world.run_for(Duration::from_millis(200));
        world.act("n2", Action::Commit);
        await_departure(&mut world, "n1");
        let before = world.map("n2").unwrap().epoch();
        world.act("n2", Action::Stage("n2", place("alone")));
        world.until(
            "n2 commits a change alone",
            Duration::from_secs(5),
            |world| world.map("n2").unwrap().epoch() > before,
        );
    }
}

#[test]
fn node_removed_while_cut_off_stops_once_the_network_heals() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 4);
        let others = ["n1", "n2", "n3"];
        world.between(&["n4"], &others, |sim, one, other| sim.hold(one, other));
        world.run_for(Duration::from_secs(3));
        world.act("n2", Action::Stage("n4", Change::ForceRemove));
        world.run_for(Duration::from_secs(2));
        world.act("n2", Action::Commit);
        world.run_for(Duration::from_secs(5));
        assert!(
            !world.board().gone.contains("n4"),
            "n4 cannot know of its removal while it is cut off"
        );
        world.heal();
        await_departure(&mut world, "n4");
        world.settle();
    }
}

#[test]
fn majority_of_the_voters_can_be_force_removed_in_one_plan() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 3);
        for node in ["n1", "n3"] {
            world.act("n2", Action::Stage(node, Change::ForceRemove));
        }
        world.run_for(Duration::from_millis(300));
        world.act("n2", Action::Commit);
        for node in ["n1", "n3"] {
            await_departure(&mut world, node);
        }
        world.settle();
        assert_eq!(world.members(), ["n2"]);
    }
}

#[test]
fn leaving_node_keeps_its_partitions_while_they_have_uncopied_rows() {
    let mut world = World::formed(3, 3);
    let partitions = || (0..RING as u16).map(PartitionId::from_id);
    for partition in partitions() {
        world.act("n3", Action::Command(partition, true));
    }
    world.run_for(Duration::from_millis(100));
    let owned = world
        .newest()
        .unwrap()
        .ring()
        .partitions_of(&name("n3"))
        .count();
    world.act("n1", Action::Stage("n3", Change::Leave));
    world.run_for(Duration::from_millis(200));
    world.act("n1", Action::Commit);
    world.run_for(Duration::from_secs(10));
    let map = world.newest().unwrap();
    assert_eq!(map.ring().partitions_of(&name("n3")).count(), owned);
    for partition in partitions() {
        world.act("n3", Action::Command(partition, false));
    }
    await_departure(&mut world, "n3");
}

#[test]
fn node_that_joins_late_catches_up_from_a_raft_snapshot() {
    let mut world = World::new(5, 3);
    for count in 0..1200 {
        world.act("n1", Action::Stage("n1", place(&format!("rack {count}"))));
    }
    world.until(
        "all changes are committed",
        Duration::from_secs(60),
        |world| world.map("n1").unwrap().epoch() == 1201,
    );
    for node in ["n2", "n3"] {
        world.act(node, Action::Join("n1"));
    }
    world.until("both nodes have joined", Duration::from_secs(20), |world| {
        world.members().len() == 3
    });
    world.act("n1", Action::Commit);
    world.settle();
}

#[test]
fn rejoining_node_does_not_serve_its_former_partitions() {
    let mut world = World::formed(8, 2);
    for count in 0..100 {
        world.act("n1", Action::Stage("n1", place(&format!("rack {count}"))));
    }
    world.act("n1", Action::Stage("n2", Change::Leave));
    world.run_for(Duration::from_secs(2));
    world.act("n1", Action::Commit);
    await_departure(&mut world, "n2");
    world.start("n2");
    world.run_for(Duration::from_secs(1));
    world.act("n2", Action::Join("n1"));
    world.run_for(Duration::from_secs(2));
    world.settle();
    assert_eq!(world.members(), ["n1", "n2"]);
}

#[test]
fn a_node_that_is_told_to_join_two_clusters_at_once_joins_one() {
    for seed in 0..8 {
        let mut world = World::new(seed, 3);
        let (one, other) = if seed % 2 == 0 {
            ("n1", "n3")
        } else {
            ("n3", "n1")
        };
        world.act("n2", Action::Join(one));
        world.act("n2", Action::Join(other));
        world.act("n2", Action::Join(one));
        world.run_for(Duration::from_secs(3));
        let in_them = |node: &&&str| world.map(node).unwrap().members().contains_key(&name("n2"));
        assert_eq!(["n1", "n3"].iter().filter(in_them).count(), 1);
        assert_eq!(world.map("n2"), world.map(one));
    }
}

#[test]
fn nodes_that_join_each_other_concurrently_all_end_up_with_a_raft_leader() {
    for moment in 0..30 {
        let mut world = World::new(moment, 3);
        world.act("n3", Action::Join("n1"));
        world.run_for(Duration::from_millis(moment));
        world.act("n1", Action::Join("n2"));
        world.act("n2", Action::Join("n1"));
        world.run_for(Duration::from_secs(5));
        for (node, live) in &world.board().live {
            assert!(live.cluster.claimant().is_some(), "{node} at {moment}");
        }
    }
}

#[test]
fn node_restored_from_an_old_directory_catches_up_without_undoing_changes() {
    let mut world = World::formed(7, 3);
    let (now, old) = (world.directory("n3"), world.directory("old"));
    world.crash("n3");
    copy(&now, &old);
    world.start("n3");
    world.settle();
    for count in 0..20 {
        world.act("n1", Action::Stage("n2", place(&format!("rack {count}"))));
        world.run_for(Duration::from_millis(50));
    }
    let epoch = world.newest().unwrap().epoch();
    world.crash("n3");
    fs::remove_dir_all(&now).unwrap();
    copy(&old, &now);
    world.board().may_go_back("n3");
    world.start("n3");
    world.settle();
    let map = world.map("n3").unwrap();
    assert!(map.epoch() >= epoch);
    assert_eq!(
        map.members()[&name("n2")].location.as_deref(),
        Some("rack 19")
    );
}

#[test]
fn node_that_left_after_several_restarts_can_rejoin_and_is_seen_as_up() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 3);
        for _ in 0..3 {
            world.crash("n3");
            world.run_for(Duration::from_secs(1));
            world.start("n3");
            world.settle();
        }
        world.act("n1", Action::Stage("n3", Change::Leave));
        world.run_for(Duration::from_millis(200));
        world.act("n1", Action::Commit);
        await_departure(&mut world, "n3");
        world.start("n3");
        world.run_for(Duration::from_secs(1));
        world.act("n3", Action::Join("n1"));
        world.until(
            "n3 has joined and is seen as up",
            Duration::from_secs(5),
            |world| {
                let sees = |node: &str| world.board().live[node].sight.borrow().up.len() == 3;
                world.members().len() == 3 && world.nodes.iter().all(|node| sees(node))
            },
        );
    }
}
