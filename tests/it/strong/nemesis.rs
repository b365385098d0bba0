//! Random kills, pauses and cuts of real nodes. `NEMESIS_SEED` and `NEMESIS_SECONDS` choose the
//! run.

use std::time::{Duration, Instant};

use tests::checkers::{Judgement, Verdict};
use tests::nemesis::Schedule;
use tests::{Cluster, eventually, up};

use super::{Load, SMALL, deploy, deploy_vault};
use crate::replication::nemesis::{cluster, inflict, limits, seeds};

#[test]
fn histories_are_linearizable_whatever_happens_to_the_nodes() {
    let (mut cluster, cuts) = cluster(SMALL);
    deploy_vault(&cluster);
    let schedule = Schedule::new(seeds()[0], &limits(cuts));
    println!("{schedule}");
    let (mut load, begun) = (Load::start(cluster.nodes(), true), Instant::now());
    for step in &schedule.steps {
        std::thread::sleep(Duration::from_millis(step.at_ms).saturating_sub(begun.elapsed()));
        inflict(step.fault, &mut cluster);
    }
    load.verdict().require();
}

#[test]
fn the_same_check_finds_violations_in_a_causal_service() {
    let Some(cluster) = Cluster::in_network(3, SMALL) else {
        return;
    };
    deploy(cluster.node(1), "vault", &[]);
    cluster.network().cut(&[1], &[2, 3]);
    eventually("the sides to miss each other", || {
        let seen = |number: usize| up(&cluster.node(number).json("/v1/cluster")).len();
        (seen(1) == 1 && seen(2) == 2).then_some(())
    });
    let mut load = Load::start(cluster.nodes(), false);
    let verdict = eventually("both sides to serve one vault", || {
        let verdict = load.calls.check();
        verdict
            .explanation()
            .contains("two states")
            .then(|| load.verdict())
    });
    assert_eq!(verdict.judgement(), Judgement::Violated);
}
