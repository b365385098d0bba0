//! Makes rows on the nodes' disks unreadable under client load, and lets the nodes repair them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tests::checkers::Verdict;
use tests::dice::Dice;
use tests::nemesis::Fault;
use tests::workload::vaults::{Calls, VaultClient};
use vnode_config::Consistency;

use crate::client::lossless_plans;
use crate::end::end;
use crate::node::{NODES, Served};
use crate::world::World;
use crate::{number, strong};

/// How often a node is restarted before its repair counts as stuck.
const RESTARTS_MAX: usize = 20;

fn seeds() -> std::ops::Range<u64> {
    let first = number("SIM_FROM", 1);
    first..first + number("SIM_SEEDS", 1)
}

/// Damages the disks of `nodes` at once. Each serves for a while, and is then restarted until it
/// has repaired itself.
fn damage_and_repair(world: &mut World, nodes: &[u32], dice: &mut Dice) {
    for node in nodes {
        world.damage_disk(*node);
        assert!(world.is_damaged(*node));
    }
    for &node in nodes.iter().cycle().take(RESTARTS_MAX) {
        if world.is_damaged(node) {
            world.run_for(Duration::from_millis(dice.within(&(0..=300))));
            world.inject(Fault::Kill { node }, dice.percent(50));
            world.inject(Fault::Restart { node }, false);
            world.run_for(Duration::from_millis(dice.within(&(100..=1000))));
        }
    }
    assert!(!nodes.iter().any(|node| world.is_damaged(*node)));
}

#[test]
fn a_damaged_disk_loses_no_causal_write() {
    let served = Served::default();
    for seed in seeds() {
        let (mut world, mut dice) = (World::formed(seed, &served, &NODES[..3]), Dice::new(seed));
        world.start_clients(&lossless_plans());
        world.run_for(Duration::from_secs(1));
        damage_and_repair(&mut world, &[1 + dice.index(3) as u32], &mut dice);
        let healed = world.sim.elapsed();
        end(world, healed);
    }
}

#[test]
fn a_strong_service_stays_linearizable_while_two_of_three_disks_are_damaged() {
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
        for nodes in [[1, 2], [3, 1]] {
            strong::await_answers(&mut world, &calls);
            world.until("three copies", strong::RECOVER_WITHIN, has_three_copies);
            damage_and_repair(&mut world, &nodes, &mut dice);
        }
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
            node.runtime().strong.is_ready(&view) && groups.all(|group| group.members.len() == 3)
        })
    })
}
