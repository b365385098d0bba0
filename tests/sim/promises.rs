//! What some settings promise and others do not, while nodes fail and the ring stays as it is.

use tests::checkers::{History, Judgement, Linearizable, Sessions, Verdict, require};
use tests::workload::{Kind, Plan};
use vnode_config::{Demands, ServiceSettings};

use crate::client::kept;
use crate::node::Served;
use crate::{number, storm};

/// Runs without a number in the environment.
const SEEDS: u64 = 2;

/// What clients saw in a storm, who read more often than elsewhere.
fn seen(seed: u64, served: &Served) -> History {
    let mut plans = kept().map(|plan| plan.reading(5)).to_vec();
    plans.push(Plan::new(Kind::Register));
    watched(seed, served, &plans)
}

fn watched(seed: u64, served: &Served, plans: &[Plan]) -> History {
    let (mut world, _) = storm::weathered(seed, served, plans, Vec::new());
    world.stop_clients();
    world.run.recorder.history(format!("seed {seed}"))
}

#[test]
fn clients_of_primaries_see_their_own_writes_and_never_less_than_before() {
    let demands = Demands {
        pr: 2,
        pw: 2,
        ..Demands::default()
    };
    let primaries = Served::new(ServiceSettings {
        demands,
        ..ServiceSettings::default()
    });
    let first = number("SIM_FROM", 1);
    for seed in first..first + number("SIM_SEEDS", SEEDS) {
        let history = seen(seed, &primaries);
        let sessions = Sessions::check(&history);
        println!("seed {seed}: {sessions}");
        require(&history, &[&sessions]);
    }
    // The same storms are felt where anybody may answer.
    let anybody = Served::default();
    let misses = |seed| {
        let sessions = Sessions::check(&seen(seed, &anybody));
        println!("seed {seed}, anybody: {sessions}");
        sessions.judgement() == Judgement::Violated
    };
    assert!((1..=SEEDS).any(misses));
}

/// The proof that the faults bite.
#[test]
fn where_the_last_write_wins_a_register_is_seen_not_to_be_one_copy() {
    let lossy = Served::new(ServiceSettings {
        last_write_wins: true,
        ..ServiceSettings::default()
    });
    let history = watched(1, &lossy, &[Plan::new(Kind::Register)]);
    let verdict = Linearizable::check(&history);
    println!("{verdict}");
    assert_eq!(verdict.judgement(), Judgement::Violated);
}
