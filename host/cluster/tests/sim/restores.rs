//! Tests in which a voter loses part or all of its disk, and the nodes then restart in every
//! possible order.
//!
//! At each step, `Board` checks that maps with equal epochs are equal. A run therefore fails if a
//! leader lacks committed changes.

use std::fs;
use std::time::Duration;

use vnode_cluster::recovery::recover;
use vnode_ring::Change;

use crate::disks::{copy, snapshot};
use crate::node::{Action, name};
use crate::recoveries::change_at;
use crate::world::World;

const ORDERS: [[&str; 3]; 6] = [
    ["n1", "n2", "n3"],
    ["n1", "n3", "n2"],
    ["n2", "n1", "n3"],
    ["n2", "n3", "n1"],
    ["n3", "n1", "n2"],
    ["n3", "n2", "n1"],
];
/// The delay between node starts. It is long enough for the running nodes to elect a leader and
/// commit a change, if they can.
const BETWEEN_STARTS: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    /// The directory is restored from a file copy. The copy is so recent that the peers cannot
    /// detect the restore by the node's progress counter.
    Copied,
    /// The directory is rolled back to a disk snapshot. Only the node's peers can detect the
    /// rollback.
    RolledBack,
    Emptied,
}

/// Builds a stopped three-node cluster in which only n1 and n2 stored the last committed change.
/// Node n2 then loses that change in the way given by `loss`.
fn after(loss: Loss, seed: u64) -> World {
    let mut world = World::formed(seed, 3);
    let (now, old) = (world.directory("n2"), world.directory("old"));
    match loss {
        Loss::Copied => copy(&now, &old),
        Loss::RolledBack => {
            snapshot(&now, &old);
            world.run_for(Duration::from_secs(12));
        }
        Loss::Emptied => fs::create_dir(&old).unwrap(),
    }
    world.crash("n3");
    world.run_for(Duration::from_secs(3));
    change_at(&mut world, "n1", "committed");
    world.crash("n1");
    world.crash("n2");
    fs::remove_dir_all(&now).unwrap();
    fs::rename(&old, &now).unwrap();
    world.board().may_go_back("n2");
    world
}

/// Starts a node, and proposes a change through it.
fn start(world: &mut World, node: &'static str) {
    world.start(node);
    world.run_for(BETWEEN_STARTS);
    world.act(
        node,
        Action::Stage("n3", Change::Location(Some(node.into()))),
    );
    world.run_for(BETWEEN_STARTS);
}

fn has_committed_change(world: &World, node: &str) -> bool {
    let staged = world.map(node).unwrap().staged();
    let is_committed = |change: &Change| *change == Change::Location(Some("committed".into()));
    staged
        .iter()
        .any(|one| one.node == name("n1") && is_committed(&one.change))
}

#[test]
fn committed_change_survives_data_loss_on_one_voter_for_any_node_restart_order() {
    for loss in [Loss::Copied, Loss::RolledBack, Loss::Emptied] {
        for (seed, order) in (1..).zip(ORDERS) {
            let mut world = after(loss, seed);
            order.into_iter().for_each(|node| start(&mut world, node));
            if loss == Loss::Emptied {
                world.act("n2", Action::Rejoin("n1"));
            }
            world.until(
                "all nodes have the committed change",
                Duration::from_secs(30),
                |world| order.iter().all(|node| has_committed_change(world, node)),
            );
            world.until("n2 votes", Duration::from_secs(30), |world| {
                let n2 = &world.board().live["n2"].cluster;
                n2.voters().contains(&name("n2")) && n2.claimant().is_some()
            });
            world.crash("n1");
            world.run_for(BETWEEN_STARTS);
            change_at(&mut world, "n2", "n2 votes again");
        }
    }
}

#[test]
fn restored_voter_stops_waiting_for_a_lost_peer_after_a_forced_recovery() {
    let mut world = after(Loss::Copied, 1);
    start(&mut world, "n2");
    start(&mut world, "n3");
    assert!(world.board().live["n2"].cluster.restores().awaits_voters());
    world.crash("n3");
    recover(&world.directory("n3"), &name("n3"), 1_700_000_100_000).unwrap();
    start(&mut world, "n3");
    world.until(
        "n2 follows the recovery",
        Duration::from_secs(30),
        |world| !world.board().live["n2"].cluster.restores().awaits_voters(),
    );
    change_at(&mut world, "n2", "after the recovery");
}

#[test]
fn majority_of_voters_resumes_raft_after_a_power_failure() {
    let mut world = World::formed(1, 3);
    world.run_for(Duration::from_secs(12));
    ORDERS[0].into_iter().for_each(|node| world.crash(node));
    start(&mut world, "n2");
    start(&mut world, "n3");
    change_at(&mut world, "n2", "without n1");
}
