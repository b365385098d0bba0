//! Simulator tests of how the cluster's feature level rises. `make upgrade-test` tests the same
//! behaviour with the binary of an earlier release.

use std::fs;
use std::time::Duration;

use vnode_cluster::FeatureLevel;

use crate::node::{Action, READ_ONLY};
use crate::world::World;

const LIMIT: Duration = Duration::from_secs(30);

fn all_at(world: &World, level: FeatureLevel) -> bool {
    let board = world.board();
    board
        .live
        .values()
        .all(|live| live.cluster.feature_level() == level)
}

#[test]
fn new_cluster_keeps_the_latest_feature_level_when_one_node_restarts_without_its_peers() {
    let mut world = World::formed(1, 3);
    assert!(all_at(&world, FeatureLevel::LATEST));
    for node in world.nodes.clone() {
        world.crash(node);
    }
    world.start("n3");
    world.until("n3 is running", LIMIT, |world| world.map("n3").is_some());
    assert!(all_at(&world, FeatureLevel::LATEST));
}

#[test]
fn feature_level_does_not_rise_while_a_member_is_down_or_cannot_persist_the_new_level() {
    let mut world = World::formed(2, 3);
    for node in world.nodes.clone() {
        world.crash(node);
        // Remove the feature level file, so that the directory looks like one written by host
        // 0.1.0.
        fs::remove_file(world.directory(node).join("features")).unwrap();
    }
    world.start("n1");
    world.start("n2");
    world.act("n1", Action::Down("n3"));
    world.run_for(Duration::from_secs(8));
    assert!(world.board().live["n1"].cluster.claimant().is_some());
    assert!(all_at(&world, FeatureLevel::V1));

    let read_only = world.directory("n3").join(READ_ONLY);
    fs::write(&read_only, "").unwrap();
    world.settle();
    world.run_for(Duration::from_secs(3));
    assert!(all_at(&world, FeatureLevel::V1));

    fs::remove_file(read_only).unwrap();
    world.until("the level rises", LIMIT, |world| {
        all_at(world, FeatureLevel::LATEST)
    });
}
