//! Tests that repeat one membership change many times, injecting a single fault at a different
//! moment each time.

use std::time::Duration;

use vnode_ring::Change;

use crate::node::{Action, name};
use crate::world::World;

#[test]
fn cluster_forms_and_every_node_owns_partitions() {
    let world = World::formed(1, 5);
    let map = world.newest().unwrap();
    assert_eq!(map.members().len(), 5);
    let owns = |node: &&str| map.ring().partitions_of(&name(node)).count() >= 3;
    assert!(world.nodes.iter().all(owns));
}

#[test]
fn join_is_atomic_when_the_joining_node_crashes() {
    for moment in (0..60).step_by(3) {
        let mut world = World::new(moment, 3);
        world.act("n2", Action::Join("n1"));
        world.act("n3", Action::Join("n1"));
        world.run_for(Duration::from_millis(moment));
        world.crash("n2");
        world.run_for(Duration::from_millis(300));
        world.act("n1", Action::Commit);
        world.run_for(Duration::from_millis(300));
        let is_listed = world.newest().unwrap().members().contains_key(&name("n2"));
        world.start("n2");
        // Check that n2 and the cluster agree on the join before calling `settle`. That call would
        // hide a disagreement by force-removing n2.
        world.until("both sides agree", Duration::from_secs(10), |world| {
            world.members().contains(&"n2") == is_listed
        });
        world.settle();
        assert_eq!(world.members().contains(&"n2"), is_listed);
        assert!(world.members().contains(&"n3"));
        assert!(!world.board().counts.contains_key("stranded"));
    }
}

#[test]
fn committing_a_ring_plan_is_atomic_when_the_raft_leader_crashes() {
    for moment in (0..60).step_by(3) {
        let mut world = World::formed(moment, 4);
        world.act("n2", Action::Stage("n3", Change::Leave));
        world.run_for(Duration::from_millis(200));
        world.act("n1", Action::Commit);
        world.run_for(Duration::from_millis(moment));
        world.crash("n1");
        world.run_for(Duration::from_secs(3));
        world.settle();
        let members = world.members();
        assert!(members.len() >= 3, "{members:?}");
    }
}

/// The proposing node always learns whether its change was committed, because it sends the proposal
/// again to the next Raft leader.
#[test]
fn map_change_is_applied_once_and_confirmed_no_matter_when_the_raft_leader_crashes() {
    let commits = |world: &World| {
        let board = world.board();
        let count = |outcome| board.counts.get(outcome).copied().unwrap_or_default();
        (count("Commit done"), count("Commit not done"))
    };
    for moment in 0..40 {
        let mut world = World::formed(moment, 5);
        world.act("n2", Action::Stage("n4", Change::Leave));
        world.run_for(Duration::from_millis(200));
        let (done, refused) = commits(&world);
        world.act("n3", Action::Commit);
        world.run_for(Duration::from_millis(moment));
        world.crash("n1");
        world.until(
            "the commit gets a response",
            Duration::from_secs(5),
            |world| commits(world) != (done, refused),
        );
        assert_eq!(commits(&world), (done + 1, refused));
        world.settle();
    }
}

#[test]
fn owner_restarted_during_a_handoff_does_not_serve_the_partitions_being_handed_off() {
    for moment in (0..60).step_by(2) {
        let mut world = World::formed(moment, 3);
        world.act("n1", Action::Stage("n3", Change::Leave));
        world.run_for(Duration::from_millis(100));
        world.act("n1", Action::Commit);
        world.run_for(Duration::from_millis(moment));
        world.crash("n3");
        world.run_for(Duration::from_millis(500));
        world.start("n3");
        // Cut n3 off, so that it cannot learn whether its partition handoffs were committed.
        world.between(&["n3"], &["n1", "n2"], |sim, one, other| {
            sim.hold(one, other)
        });
        world.run_for(Duration::from_millis(1500));
        world.settle();
        assert_eq!(world.members(), ["n1", "n2"]);
    }
}

#[test]
fn minority_commits_nothing_during_a_network_split_and_catches_up_afterwards() {
    for seed in 0..8 {
        let mut world = World::formed(seed, 5);
        let (few, many) = (["n1", "n4"], ["n2", "n3", "n5"]);
        world.between(&few, &many, |sim, one, other| match seed % 2 {
            0 => sim.partition(one, other),
            _ => sim.hold(one, other),
        });
        let before = world.map("n4").unwrap().epoch();
        let place = |text: &str| Change::Location(Some(text.into()));
        world.act("n1", Action::Stage("n1", place("few")));
        world.act("n4", Action::Stage("n4", place("few")));
        world.run_for(Duration::from_secs(4));
        world.act("n2", Action::Stage("n2", place("many")));
        world.run_for(Duration::from_secs(6));
        for node in few {
            assert_eq!(
                world.map(node).unwrap().epoch(),
                before,
                "{node} of the minority"
            );
        }
        assert!(
            world.map("n2").unwrap().epoch() > before,
            "the majority must keep committing changes"
        );
        world.settle();
        assert!(world.newest().unwrap().epoch() > before);
    }
}

#[test]
fn leaving_node_keeps_serving_its_partitions_while_cut_off_from_the_majority() {
    for seed in 0..4 {
        let mut world = World::formed(seed, 5);
        let carries = |world: &World, carries| {
            let board = world.board();
            board.live["n1"].vnodes.set_carries(carries);
        };
        carries(&world, true);
        world.act("n1", Action::Stage("n1", Change::Leave));
        world.run_for(Duration::from_millis(200));
        world.act("n2", Action::Commit);
        world.run_for(Duration::from_secs(1));
        let (few, many) = (["n1", "n4"], ["n2", "n3", "n5"]);
        world.between(&few, &many, |sim, one, other| sim.partition(one, other));
        // Wait until the minority sees the majority as down. Then let the partition copies finish,
        // including the copies to n4, which is in the minority and so still reachable.
        world.run_for(Duration::from_secs(10));
        let served = |world: &World| world.board().live["n1"].vnodes.served();
        let before = served(&world);
        assert!(!before.is_empty());
        carries(&world, false);
        for _ in 0..100 {
            world.run_for(Duration::from_millis(100));
            assert_eq!(served(&world), before, "seed {seed}");
        }
        world.heal();
        world.settle();
    }
}

#[test]
fn node_that_crashes_during_its_first_start_can_restart_and_join_a_cluster() {
    for moment in (0..700).step_by(35) {
        let mut world = World::asleep(moment, 2);
        world.run_for(Duration::from_millis(moment));
        world.crash("n2");
        world.awake();
        world.act("n2", Action::Join("n1"));
        world.run_for(Duration::from_secs(2));
        world.settle();
        assert_eq!(world.members(), ["n1", "n2"]);
    }
}

#[test]
fn cluster_converges_when_a_staged_join_is_cleared_at_any_time() {
    for moment in (0..120).step_by(6) {
        let mut world = World::formed(moment, 3);
        world.act("n3", Action::Stage("n3", Change::Leave));
        world.run_for(Duration::from_millis(100));
        world.act("n1", Action::Commit);
        world.until("n3 is gone", Duration::from_secs(20), |world| {
            world.board().gone.contains("n3")
        });
        world.start("n3");
        world.run_for(Duration::from_secs(1));
        world.act("n3", Action::Join("n2"));
        world.run_for(Duration::from_millis(moment));
        world.act("n1", Action::Clear);
        world.run_for(Duration::from_secs(6));
        world.settle();
    }
}
