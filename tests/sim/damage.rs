//! Makes rows on the nodes' disks unreadable under client load, and lets the nodes repair them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tests::checkers::Verdict;
use tests::dice::Dice;
use tests::nemesis::{Limits, Schedule};
use tests::workload::vaults::{Calls, VaultClient};
use vnode_config::Consistency;
use vnode_ring::{ClusterMap, Resize};

use crate::client::lossless_plans;
use crate::end::end;
use crate::node::{NODES, RING, Served};
use crate::world::World;
use crate::{number, strong};

/// How long other faults accompany the damage, in milliseconds.
const STORM_MS: u64 = 4_000;

fn seeds() -> std::ops::Range<u64> {
    let first = number("SIM_FROM", 1);
    first..first + number("SIM_SEEDS", 1)
}

/// Damages the disks of `nodes` at once, and waits until the nodes have repaired them.
fn damage_and_repair(world: &mut World, nodes: &[u32]) {
    for node in nodes {
        world.damage_disk(*node);
        assert!(world.is_damaged(*node));
    }
    await_repairs(world);
}

/// Damages one disk at a random step of a schedule of kills, pauses, cuts and clock jumps.
fn damage_in_a_storm(world: &mut World, dice: &mut Dice) {
    let limits = Limits {
        length_ms: STORM_MS,
        gap_ms: 200..=800,
        lasts_ms: 300..=2_000,
        down_max: 1,
        ..Limits::new(3)
    };
    let (schedule, begun) = (Schedule::new(world.seed, &limits), world.sim.elapsed());
    let damage_at = dice.index(schedule.steps.len());
    for (nth, step) in schedule.steps.iter().enumerate() {
        let at = begun + Duration::from_millis(step.at_ms);
        world.run_for(at.saturating_sub(world.sim.elapsed()));
        if nth == damage_at {
            world.damage_disk(1 + dice.index(3) as u32);
        }
        world.inject(step.fault, dice.percent(50));
    }
    await_repairs(world);
}

/// Damages a sender and a receiver of partitions, and a member in each stage of a resize.
fn damage_during_moves(world: &mut World) {
    let moving: fn(&ClusterMap) -> bool = |map| !map.transfers().is_empty();
    let filling: fn(&ClusterMap) -> bool = |map| map.resize().is_some_and(Resize::is_filling);
    let flipped: fn(&ClusterMap) -> bool = |map| map.resize().is_some_and(|one| !one.is_filling());
    for (members, ring, is_due, node) in [
        (4, RING, moving, 1),
        (3, RING, moving, 2),
        (3, RING * 2, filling, 3),
        (3, RING, flipped, 2),
    ] {
        world.until("three copies", strong::RECOVER_WITHIN, has_three_copies);
        world.set_members(&NODES[..members]);
        world.set_ring_size(ring);
        world.until("the move to begin", strong::RECOVER_WITHIN, |world| {
            let map = world.board().map(NODES[node as usize - 1]);
            map.is_some_and(|map| is_due(&map))
        });
        damage_and_repair(world, &[node]);
        world.until(
            "the move to end",
            strong::RECOVER_WITHIN,
            World::is_settled_as_desired,
        );
    }
}

fn await_repairs(world: &mut World) {
    world.until("the repairs", strong::RECOVER_WITHIN, |world| {
        !(1..=3).any(|node| world.is_damaged(node))
    });
}

#[test]
fn a_damaged_disk_loses_no_causal_write() {
    let served = Served::default();
    for seed in seeds() {
        let (mut world, mut dice) = (World::formed(seed, &served, &NODES[..3]), Dice::new(seed));
        world.start_clients(&lossless_plans());
        world.run_for(Duration::from_secs(1));
        damage_and_repair(&mut world, &[1 + dice.index(3) as u32]);
        damage_during_moves(&mut world);
        let healed = world.sim.elapsed();
        end(world, healed);
    }
}

#[test]
fn a_strong_service_stays_linearizable_with_damage_on_two_disks_in_a_storm_and_during_moves() {
    let mut served = strong::served(&["vault"]);
    served.consistency = Some(Consistency::Strong);
    for seed in seeds() {
        let (mut world, mut dice) = (World::formed(seed, &served, &NODES[..3]), Dice::new(seed));
        let (calls, stop) = (Rc::<Calls>::default(), Rc::<Cell<bool>>::default());
        for (number, name) in (0..).zip(strong::CLIENTS) {
            let client = VaultClient::new(Dice::of(seed, 10 + number), number % 2 == 0);
            let targets = (NODES[..3].to_vec(), Dice::of(seed, 20 + number));
            world.start_client(
                name,
                strong::work(client, targets, Rc::clone(&calls), Rc::clone(&stop)),
            );
        }
        for is_stormy in [false, true] {
            strong::await_answers(&mut world, &calls);
            world.until("three copies", strong::RECOVER_WITHIN, has_three_copies);
            match is_stormy {
                true => damage_in_a_storm(&mut world, &mut dice),
                false => damage_and_repair(&mut world, &[1, 2]),
            }
        }
        damage_during_moves(&mut world);
        strong::await_answers(&mut world, &calls);
        stop.set(true);
        world.until("the clients to stop", strong::RECOVER_WITHIN, |_| {
            Rc::strong_count(&calls) == 1
        });
        calls.check().require();
    }
}

fn has_three_copies(world: &World) -> bool {
    let board = world.board();
    NODES[..3].iter().all(|node| {
        board.live.get(node).is_some_and(|node| {
            let view = node.runtime().view();
            let mut groups = view.map().groups().values().flat_map(|all| all.all());
            node.runtime().replica_state.incomplete().is_empty()
                && node.runtime().strong.is_ready(&view)
                && groups.all(|group| group.members.len() == 3)
        })
    })
}
