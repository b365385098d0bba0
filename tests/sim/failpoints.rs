//! Crashes the sender, receiver or claimant at each failpoint of a transfer or resize, under client
//! load. After the restart the change must finish, no partition may ever have two owners, and
//! nothing may be lost or counted twice.
//!
//! `SIM_SEEDS` sets the number of seeds per case, `SIM_FROM` the first seed, and `SIM_PLACE`
//! selects one failpoint.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tests::dice::Dice;

use crate::client::lossless_plans;
use crate::deaths::{Trap, Victim};
use crate::end::{RunReport, end};
use crate::node::{NODES, RING, Served};
use crate::number;
use crate::world::World;

/// The default number of seeds per case.
const SEEDS: u64 = 1;
/// How long clients write before the cluster changes, in milliseconds.
const BEFORE_MS: u64 = 1_500;
/// The time allowed for a node to reach the failpoint after the cluster change starts.
const DIE_WITHIN: Duration = Duration::from_secs(30);
/// The longest time that a crashed node stays down, in milliseconds.
const DEAD_MS_MAX: u64 = 4_000;
/// The time allowed after the restart for the change to finish.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);

/// A node's role in a join, leave or resize.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Sender,
    Receiver,
    Claimant,
    /// Any member.
    Member,
}

/// A failpoint.
#[derive(Clone, Copy)]
struct Place {
    name: &'static str,
    /// The role of the node that reaches the failpoint.
    of: Role,
    /// The maximum number of times that nodes may pass the failpoint before it triggers.
    passes: u64,
}

const fn place(name: &'static str, of: Role, passes: u64) -> Place {
    Place { name, of, passes }
}

impl Place {
    /// Whether the sender reaches this failpoint only after ownership has moved. Such failpoints
    /// are tested with a join, because a leaving sender may exit before it reaches them.
    fn is_after_flip(&self) -> bool {
        matches!(self.name, "owner-confirmed" | "rows-removed")
    }
}

/// The failpoints of a transfer.
const TRANSFER: [Place; 17] = [
    place("copy-begins", Role::Sender, 1),
    place("page-sent", Role::Sender, 3),
    place("copy-ends", Role::Sender, 1),
    place("trees-equal", Role::Sender, 1),
    place("offer-kept", Role::Sender, 0),
    place("frozen", Role::Sender, 1),
    place("rest-sent", Role::Sender, 1),
    place("flip-agreed", Role::Sender, 0),
    place("given-up", Role::Sender, 1),
    place("owner-confirmed", Role::Sender, 3),
    place("rows-removed", Role::Sender, 3),
    place("place-given", Role::Receiver, 1),
    place("page-arrived", Role::Receiver, 3),
    place("page-merged", Role::Receiver, 3),
    place("taken-over", Role::Receiver, 1),
    place("claimant-asked", Role::Claimant, 0),
    place("claimant-agreed", Role::Claimant, 0),
];

/// The failpoints of a resize.
const RESIZE: [Place; 7] = [
    place("resize-page", Role::Member, 60),
    place("resize-filled", Role::Member, 4),
    place("resize-flips", Role::Member, 0),
    place("resize-flipped", Role::Member, 4),
    place("resize-inherits", Role::Member, 4),
    place("resize-inherited", Role::Member, 4),
    place("resize-cleaned", Role::Member, 4),
];

/// Regression cases, which run unless `SIM_FROM` is set.
const KNOWN: [(&str, Role, u64); 3] = [
    // Regression: a node that had just become responsible for a range skipped that range in its
    // next anti-entropy round.
    ("offer-kept", Role::Sender, 6),
    ("resize-flips", Role::Member, 3),
    // The claimant leaves, and all transfers pass the failpoint before its successor is elected.
    ("trees-equal", Role::Claimant, 3),
];

/// The seeds to run for one failpoint and one role of the crashing node. Regression seeds run
/// unless `SIM_FROM` is set. The other seeds run only if this is a soak run, or if the crashing
/// node is the one that reaches the failpoint.
fn seeds(place: &Place, dies: Role) -> Vec<u64> {
    let (first, count) = (number("SIM_FROM", 1), number("SIM_SEEDS", SEEDS));
    let known = KNOWN.iter().filter(|(name, role, _)| {
        std::env::var("SIM_FROM").is_err() && *name == place.name && *role == dies
    });
    let known = known.map(|(_, _, seed)| *seed);
    let fresh = (first..first + count).filter(|_| crate::is_soak() || dies == place.of);
    known.chain(fresh).collect()
}

/// The membership change or resize that a test case applies to the cluster.
#[derive(Clone, Copy, Debug)]
enum Change {
    Join(&'static str),
    Leave(&'static str),
    Resize(u16),
}

/// One test case: the node with role `dies` crashes when any node reaches `place`.
struct Case {
    place: Place,
    dies: Role,
    seed: u64,
}

impl Case {
    /// Picks the cluster change for this case. If the node to crash is not the node that reaches
    /// the failpoint, its role must identify it uniquely. A join has only one receiver, so it is
    /// used to crash the receiver. A leave has only one sender, so it is used to crash the sender.
    fn change(&self, dice: &mut Dice) -> Change {
        let joins = match (self.place.of, self.dies) {
            (Role::Member, _) => {
                return Change::Resize([RING / 2, RING * 2][dice.index(2)]);
            }
            (Role::Sender | Role::Claimant, Role::Receiver) => true,
            _ if self.place.is_after_flip() => true,
            (Role::Receiver | Role::Claimant, Role::Sender) => false,
            _ => dice.percent(50),
        };
        match joins {
            // `NODES[0]` is never the joining node, because the other nodes join it to form the
            // cluster.
            true => Change::Join(NODES[1 + dice.index(NODES.len() - 1)]),
            false => Change::Leave(NODES[dice.index(NODES.len())]),
        }
    }

    fn victim(&self, change: Change) -> Victim {
        match (self.dies, change) {
            (dies, _) if dies == self.place.of => Victim::Here,
            (Role::Sender | Role::Receiver, Change::Join(one) | Change::Leave(one)) => {
                Victim::Node(one)
            }
            _ => Victim::Claimant,
        }
    }

    fn run(&self, served: &Served) -> RunReport {
        let mut dice = Dice::of(self.seed, 1);
        let change = self.change(&mut dice);
        let without = |one| -> Vec<_> { NODES.into_iter().filter(|node| *node != one).collect() };
        let before = match change {
            Change::Join(one) => without(one),
            Change::Leave(_) | Change::Resize(_) => NODES.to_vec(),
        };
        let mut world = World::formed(self.seed, served, &before);
        world.start_clients(&lossless_plans());
        world.run_for(Duration::from_millis(BEFORE_MS));
        world.arm(Trap {
            place: self.place.name,
            passes: dice.within(&(0..=self.place.passes)),
            victim: self.victim(change),
        });
        match change {
            Change::Join(one) => {
                world.set_members(&NODES);
                world.until("the node to join", DIE_WITHIN, |world| world.is_member(one));
                world.run.entry_nodes.lock().unwrap().push(one);
            }
            Change::Leave(one) => world.set_members(&without(one)),
            Change::Resize(ring) => world.set_ring_size(ring),
        }
        let dies = format!("a crash at {}", self.place.name);
        world.until(&dies, DIE_WITHIN, |world| !world.died.is_empty());
        world.run_for(Duration::from_millis(dice.within(&(1..=DEAD_MS_MAX))));
        for node in std::mem::take(&mut world.died) {
            // Do not restart a node that has left the cluster.
            if world.is_member(node) {
                world.start(node);
            }
        }
        world.until(
            "the change to finish",
            SETTLE_WITHIN,
            World::is_settled_as_desired,
        );
        let settled = world.sim.elapsed();
        end(world, settled)
    }
}

/// Runs every combination of failpoint and role with its seeds.
fn run(places: &[Place], roles: &[Role], first_number: u64) {
    let only = std::env::var("SIM_PLACE").ok();
    let served = Served::default();
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let places = (first_number..).step_by(10).zip(places);
    for (first_of_place, place) in places {
        if only.as_ref().is_some_and(|only| *only != place.name) {
            continue;
        }
        for (number, dies) in (first_of_place..).zip(roles) {
            for seed in seeds(place, *dies) {
                let (place, dies, seed) = (*place, *dies, seed * 1_000 + number);
                println!("{dies:?} dies at {}, seed {seed}", place.name);
                let begun = Instant::now();
                let report = Case { place, dies, seed }.run(&served);
                println!("{:.1} s", begun.elapsed().as_secs_f64());
                for (what, count) in report.counts {
                    *counts.entry(what).or_default() += count;
                }
                *counts.entry("deaths".into()).or_default() += 1;
            }
        }
    }
    println!("{counts:#?}");
}

#[test]
fn transfer_survives_a_crash_at_any_failpoint_without_lost_or_repeated_writes() {
    run(
        &TRANSFER,
        &[Role::Sender, Role::Receiver, Role::Claimant],
        0,
    );
}

#[test]
fn resize_survives_a_crash_at_any_failpoint_without_lost_or_repeated_writes() {
    run(&RESIZE, &[Role::Member, Role::Claimant], 500);
}

/// An offer can commit for as long as its transfer has the same attempt number.
#[test]
fn a_restored_node_serves_no_partition_whose_forgotten_offer_can_still_commit() {
    let mut world = World::formed(1, &Served::default(), &NODES[..4]);
    let sender = NODES[3];
    world.run_for(Duration::from_millis(BEFORE_MS));
    let backup = world.back_up(4);
    world.arm(Trap {
        place: "rest-sent",
        passes: 0,
        victim: Victim::Node(sender),
    });
    world.set_members(&NODES[..3]);
    world.until("the offer", DIE_WITHIN, |world| !world.died.is_empty());
    world.run_for(Duration::from_millis(BEFORE_MS));
    let before = world.board().map(NODES[0]).unwrap();
    world.replace_disk(4, Some(backup));
    world.start(sender);
    let has_checked = Cell::new(false);
    world.until("the node to leave", SETTLE_WITHIN, |world| {
        if let Some(live) = world.board().live.get(sender) {
            let view = live.runtime().view();
            for (partition, transfer) in view.map().transfers() {
                if view.owns(*partition) && before.transfers().get(partition) == Some(transfer) {
                    assert!(!live.runtime().scheduler.serves(*partition), "{partition}");
                    has_checked.set(true);
                }
            }
        }
        world.is_settled_as_desired()
    });
    assert!(has_checked.get());
}
