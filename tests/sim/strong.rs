//! Tests a strong service under random faults, combined with a join, a leave, a resize, a rollout
//! or the service's conversion from causal to strong. In some runs, a second service runs timers
//! and messages, or transactions across entities.
//!
//! `SIM_SEEDS` and `SIM_FROM` select seeds as in [`storm`](crate::storm).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tests::checkers::{Judgement, Serial, Verdict};
use tests::dice::Dice;
use tests::nemesis::{Fault, Limits, Schedule};
use tests::resp::Reply;
use tests::workload::vaults::{Calls, VaultClient};
use tokio::time::sleep;
use vnode_config::{Consistency, GuestSource, ServiceSettings};

use crate::client::Connection;
use crate::deploys::{Goal, components};
use crate::node::{NODES, RING, Served};
use crate::transactions::Tellers;
use crate::world::World;
use crate::{couriers, for_each_seed};

const STORM_MS: u64 = 12_000;
/// The time allowed after the last fault for the cluster to reach the desired state, and for every
/// vault to answer commands.
pub(crate) const RECOVER_WITHIN: Duration = Duration::from_secs(90);
pub(crate) const CLIENTS: [&str; 6] = ["c0", "c1", "c2", "c3", "c4", "c5"];
/// The number of nodes that stay members for the whole run. Clients connect only to these nodes.
const LASTING: usize = 4;

/// Loads these guests, each with its default consistency. The default of the `vault` guest is
/// causal.
pub(crate) fn served(guests: &[&str]) -> Served {
    let files = guests
        .iter()
        .map(|name| GuestSource::File(tests::guest(name)));
    let mut served = Served::of(&files.collect::<Vec<_>>(), ServiceSettings::default());
    served.components = components();
    served
}

/// Returns a function that sends a command to one of the nodes, after a random pause.
pub(crate) fn sender(
    nodes: Vec<&str>,
    mut dice: Dice,
) -> impl AsyncFnMut(&[&str]) -> std::io::Result<Reply> {
    let mut connection: Option<Connection> = None;
    async move |words: &[&str]| {
        sleep(Duration::from_millis(dice.within(&(1..=30)))).await;
        let mut open = match connection.take().filter(|_| !dice.percent(5)) {
            Some(open) => open,
            None => Connection::open(nodes[dice.index(nodes.len())]).await?,
        };
        let reply = open.call(words).await?;
        connection = Some(open);
        Ok(reply)
    }
}

/// Runs a client until `stop` is set. The test detects that the client has exited when its `Rc` of
/// `calls` is dropped.
pub(crate) async fn work(
    mut client: VaultClient,
    (nodes, dice): (Vec<&str>, Dice),
    calls: Rc<Calls>,
    stop: Rc<Cell<bool>>,
) -> turmoil::Result {
    let mut send = sender(nodes, dice);
    while !stop.get() {
        client.turn(&calls, &mut send).await;
    }
    Ok(())
}

/// Kills all nodes at once, which drops what their disks have not synced, and starts them again.
fn lose_power(world: &mut World) {
    (1..=5).for_each(|node| world.inject(Fault::Kill { node }, true));
    world.run_for(Duration::from_millis(200));
    (1..=5).for_each(|node| world.inject(Fault::Restart { node }, true));
}

pub(crate) fn await_answers(world: &mut World, calls: &Calls) {
    let now = calls.now();
    world.until("every vault to answer", RECOVER_WITHIN, |_| {
        calls.all_answered_since(now, 2)
    });
}

/// Waits until every running node's map shows that the goal is reached.
fn await_goal(world: &mut World, goal: Goal) {
    world.until(&format!("{goal:?}"), RECOVER_WITHIN, |world| {
        let board = world.board();
        let mut maps = board.live.values().map(|node| node.runtime().view());
        maps.all(|view| goal.is_reached(view.map()))
    });
}

pub(crate) fn run(seed: u64, served: &Served, is_strong: bool) -> Serial {
    let mut dice = Dice::new(seed);
    let limits = Limits {
        length_ms: STORM_MS,
        gap_ms: 200..=1_500,
        lasts_ms: 300..=5_000,
        down_max: 1 + u32::from(dice.percent(40)),
        ..Limits::new(LASTING as u32)
    };
    let joins = seed.is_multiple_of(4);
    let converts = is_strong && seed % 8 == 3;
    // Runs that resize the ring do not also start a rollout, because a resize waits until the
    // operator has finalized the rollout.
    let rolls_out = is_strong && !converts && seed % 4 != 2 && seed % 3 == 1;
    let mut served = served.for_storm(seed);
    served.consistency = (is_strong && !converts).then_some(Consistency::Strong);
    let mut world = World::formed(seed, &served, &NODES[..NODES.len() - usize::from(joins)]);
    // Pick one node whose disk stalls. In most runs that disk is also wiped, or restored from a
    // backup, once. Clients avoid a wiped node, because it forms its own cluster until it has
    // rejoined.
    let (unlucky, is_wiped) = (2 + dice.index(LASTING - 1) as u32, dice.percent(50));
    // Transactions always meet a restored disk in the runs with a join or a resize.
    let must_restore = served.has("teller") && seed.is_multiple_of(2);
    let is_wiped = is_wiped && !must_restore;
    let mut nodes = NODES[..LASTING].to_vec();
    nodes.retain(|node| !is_wiped || *node != NODES[unlucky as usize - 1]);
    let (calls, stop) = (Rc::<Calls>::default(), Rc::<Cell<bool>>::default());
    for (number, name) in (0..).zip(CLIENTS) {
        let client = VaultClient::new(Dice::of(seed, 10 + number), is_strong && number % 2 == 0);
        let targets = (nodes.clone(), Dice::of(seed, 20 + number));
        world.start_client(
            name,
            work(client, targets, Rc::clone(&calls), Rc::clone(&stop)),
        );
    }
    let settled = Rc::new(Cell::new(!served.has("courier")));
    if !settled.get() {
        let targets = (nodes.clone(), Dice::of(seed, 30));
        let courier = couriers::work(targets, Rc::clone(&stop), Rc::clone(&settled));
        world.start_client("courier", courier);
    }
    let tellers = served
        .has("teller")
        .then(|| Tellers::start(&mut world, &nodes, seed));
    await_answers(&mut world, &calls);
    if converts {
        // Convert the service to strong before injecting faults, and let its writes reach the disk.
        // While the service is causal, faults could break linearizability.
        world.set_deploy_goal(Goal::VaultConversion);
        await_goal(&mut world, Goal::VaultConversion);
        world.run_for(Duration::from_millis(100));
    }

    let (schedule, begun) = (Schedule::new(seed, &limits), world.sim.elapsed());
    let backup = (!is_wiped).then(|| world.back_up(unlucky));
    let mut replacement = (dice.percent(70) || must_restore).then_some(backup);
    let change_at = dice.index(schedule.steps.len());
    let rollout_at = dice.index(schedule.steps.len());
    for (nth, step) in schedule.steps.iter().enumerate() {
        let at = begun + Duration::from_millis(step.at_ms);
        world.run_for(at.saturating_sub(world.sim.elapsed()));
        match seed % 4 {
            _ if nth != change_at => {}
            0 => world.set_members(&NODES),
            1 => world.set_members(&NODES[..LASTING]),
            2 => world.set_ring_size([RING / 2, RING * 2][dice.index(2)]),
            _ => {}
        }
        if rolls_out && nth == rollout_at {
            world.set_deploy_goal(Goal::VaultRollout);
        }
        match step.fault {
            Fault::Pause { node } if node == unlucky => world.stall_disk(node, true),
            Fault::Resume { node } if node == unlucky => world.stall_disk(node, false),
            fault => world.inject(fault, dice.percent(50)),
        }
        // Do not wipe the node after a resize has begun. An empty node learns the new ring size
        // only through `--join`, which is not simulated.
        let has_other_ring = is_wiped && seed % 4 == 2 && nth >= change_at;
        if step.fault == (Fault::Kill { node: unlucky })
            && !has_other_ring
            && let Some(backup) = replacement.take()
        {
            world.replace_disk(unlucky, backup);
        }
    }
    if must_restore && let Some(backup) = replacement {
        world.inject(Fault::Kill { node: unlucky }, true);
        world.replace_disk(unlucky, backup);
        world.inject(Fault::Restart { node: unlucky }, true);
        await_answers(&mut world, &calls);
    }
    if seed % 4 >= 2 {
        lose_power(&mut world);
    }
    world.until(
        "the desired cluster state",
        RECOVER_WITHIN,
        World::is_settled_as_desired,
    );
    if rolls_out {
        await_goal(&mut world, Goal::VaultRollout);
    }
    await_answers(&mut world, &calls);
    stop.set(true);
    world.until("the clients to stop", RECOVER_WITHIN, |_| {
        Rc::strong_count(&calls) == 1
    });
    world.until("every timer and message", RECOVER_WITHIN, |_| settled.get());
    if let Some(tellers) = tellers {
        tellers.finish(&mut world);
    }
    let verdict = calls.check();
    println!("seed {seed}: {verdict}");
    if is_strong {
        // Check the verdict before `world` is dropped, so that a failure prints the simulation's
        // trace.
        verdict.require();
    }
    verdict
}

#[test]
fn strong_service_stays_linearizable_under_random_faults() {
    let (alone, both) = (served(&["vault"]), served(&["vault", "courier"]));
    for_each_seed(4, |seed| {
        // Only 5 of every 44 seeds add the `courier` service, because it makes a run much slower.
        // The five seeds are consecutive, so that they cover each kind of cluster change.
        run(seed, if seed % 44 <= 4 { &both } else { &alone }, true);
    });
}

#[test]
fn transactions_stay_strictly_serializable_under_random_faults() {
    let served = served(&["vault", "teller"]);
    for_each_seed(4, |seed| {
        run(seed, &served, true);
    });
}

/// Regression test: a restored voter must not help elect a leader that lacks committed map changes.
#[test]
fn restoring_a_raft_voter_from_a_backup_loses_no_committed_cluster_map_changes() {
    run(381, &served(&["vault"]), true);
}

/// Regression test: a node discards a copy during a resize, and later receives it again.
#[test]
fn a_resize_brings_no_deleted_row_back() {
    run(926, &served(&["vault", "courier"]), true);
}

#[test]
fn causal_service_is_not_linearizable_under_random_faults() {
    let served = served(&["vault"]);
    assert!((1..=4).any(|seed| run(seed, &served, false).judgement() == Judgement::Violated));
}
