//! Tests which consistency guarantees hold under which settings. The runs inject faults but do not
//! change the ring.

use tests::checkers::{History, Judgement, Linearizable, Sessions, Verdict, require};
use tests::workload::{Kind, Plan};
use vnode_config::{Demands, ServiceSettings};

use crate::client::lossless_plans;
use crate::node::Served;
use crate::{number, storm};

/// The default number of seeds.
const SEEDS: u64 = 2;

/// The history of a run with random faults and a higher share of reads than usual.
fn read_heavy_history(seed: u64, served: &Served) -> History {
    let mut plans = lossless_plans().map(|plan| plan.reading(5)).to_vec();
    plans.push(Plan::new(Kind::Register));
    history_of(seed, served, &plans)
}

fn history_of(seed: u64, served: &Served, plans: &[Plan]) -> History {
    let (mut world, _) = storm::run_faults(seed, served, plans, Vec::new());
    world.stop_clients();
    world.run.recorder.history(format!("seed {seed}"))
}

#[test]
fn strict_quorums_give_read_your_writes_and_monotonic_reads() {
    let demands = Demands {
        pr: 2,
        pw: 2,
        ..Demands::default()
    };
    let strict = Served::new(ServiceSettings {
        demands,
        ..ServiceSettings::default()
    });
    let first = number("SIM_FROM", 1);
    for seed in first..first + number("SIM_SEEDS", SEEDS) {
        let history = read_heavy_history(seed, &strict);
        let sessions = Sessions::check(&history);
        println!("seed {seed}: {sessions}");
        require(&history, &[&sessions]);
    }
    // As a control, the same faults must violate the session guarantees under sloppy quorums.
    let sloppy = Served::default();
    let misses = |seed| {
        let sessions = Sessions::check(&read_heavy_history(seed, &sloppy));
        println!("seed {seed}, sloppy quorum: {sessions}");
        sessions.judgement() == Judgement::Violated
    };
    assert!((1..=SEEDS).any(misses));
}

/// A control test: a last-write-wins register must fail the linearizability check. This shows that
/// the injected faults are strong enough to expose violations.
#[test]
fn last_write_wins_register_is_not_linearizable() {
    let lossy = Served::new(ServiceSettings {
        last_write_wins: true,
        ..ServiceSettings::default()
    });
    let history = history_of(1, &lossy, &[Plan::new(Kind::Register)]);
    let verdict = Linearizable::check(&history);
    println!("{verdict}");
    assert_eq!(verdict.judgement(), Judgement::Violated);
}
