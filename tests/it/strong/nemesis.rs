//! Random kills, pauses and partitions of real nodes. `NEMESIS_SEED` and `NEMESIS_SECONDS` set the
//! seed and the duration. The soak test adds lost disks, slow disks, clock jumps and operator
//! actions.

use std::time::{Duration, Instant, UNIX_EPOCH};

use tests::checkers::{Judgement, Verdict};
use tests::dice::Dice;
use tests::distortion::Distortion;
use tests::nemesis::{Limits, Schedule};
use tests::{Cluster, Node, eventually, up};

use super::{Load, SMALL, deploy, deploy_vault};
use crate::replication::nemesis::{cluster, inflict, limits, seeds};

/// The node that loses its disk and leaves. Clients and random faults do not use it.
const LAST: usize = 5;

pub(crate) fn run_schedule(schedule: &Schedule, cluster: &mut Cluster) {
    println!("{schedule}");
    let begun = Instant::now();
    for step in &schedule.steps {
        std::thread::sleep(Duration::from_millis(step.at_ms).saturating_sub(begun.elapsed()));
        inflict(step.fault, cluster);
    }
}

#[test]
fn histories_are_linearizable_under_random_kills_pauses_and_partitions() {
    let (mut cluster, cuts) = cluster(SMALL);
    deploy_vault(&cluster);
    let mut load = Load::start(cluster.nodes(), true);
    run_schedule(&Schedule::new(seeds()[0], &limits(cuts)), &mut cluster);
    load.verdict().require();
}

/// Runs the CLI commands on node 1, and retries until all of them succeed. They succeed only once
/// the cluster has settled.
pub(crate) fn operate(cluster: &Cluster, commands: &[&[&str]]) {
    eventually(&format!("{commands:?}"), || {
        let succeeds = |words: &&[&str]| {
            let output = cluster.node(1).cli(words);
            print!("{}", tests::text(&output));
            output.status.success()
        };
        commands.iter().all(succeeds).then_some(())
    });
}

pub(crate) fn change(cluster: &Cluster, change: &[&str]) {
    let change = [&["cluster"], change].concat();
    operate(
        cluster,
        &[&change, &["cluster", "plan"], &["cluster", "commit"]],
    );
}

fn join_empty(cluster: &mut Cluster) {
    cluster.wipe(LAST);
    let seed = cluster.node(1).peer.to_string();
    cluster.restart_with(LAST, &["--join", &seed]);
}

/// Finalizes the rollout, which would otherwise block a resize. The faults may have caused a
/// rollback instead.
fn end_rollout(node: &Node) {
    eventually("the rollout to be finalized or rolled back", || {
        node.cli(&["guest", "finalize", "--service", "vault"]);
        let shown = node.must(&["service", "show", "vault"]);
        (shown.contains("finalized") || shown.contains("rolled-back")).then_some(())
    });
}

/// Starts this test round's operator action, such as a resize. The test injects the round's faults
/// while the action is in progress.
fn begin_operation(cluster: &mut Cluster, round: u64) {
    let backup = cluster.folder().join(format!("backup{}", round / 8));
    let data = cluster.node(LAST).data.clone();
    match round % 8 {
        0 => change(
            cluster,
            &["resize", if round % 16 < 8 { "32" } else { "16" }],
        ),
        1 => {
            cluster.kill(LAST);
            tests::copy(&data, &backup);
            cluster.restart(LAST);
        }
        2 => {
            let file = cluster.folder().join("vault.wasm");
            let section = format!("\0\x05\x04{round:04}").into_bytes();
            let vault = std::fs::read(tests::guest("vault")).unwrap();
            std::fs::write(&file, [vault, section].concat()).unwrap();
            let upgrade = ["guest", "upgrade", tests::arg(&file), "--soak", "1s"];
            operate(cluster, &[&upgrade]);
        }
        3 => {
            cluster.wipe(LAST);
            tests::copy(&backup, &data);
            cluster.restart(LAST);
        }
        4 => {
            end_rollout(cluster.node(1));
            (1..=LAST).for_each(|number| cluster.kill(number));
            (1..=LAST).for_each(|number| cluster.restart(number));
        }
        5 => join_empty(cluster),
        6 => change(cluster, &["leave", &cluster.node(LAST).name]),
        _ => {
            eventually("the node to leave", || {
                cluster.node_mut(LAST).has_ended().then_some(())
            });
            join_empty(cluster);
            operate(cluster, &[&["cluster", "plan"], &["cluster", "commit"]]);
        }
    }
}

/// Shifts every clock by up to a day in either direction, and slows one node's disk. Returns that
/// node's number.
fn distort(cluster: &Cluster, distortion: &Distortion, dice: &mut Dice) -> usize {
    let seconds = |node: &Node| {
        node.client().run("TIME").items()[0]
            .text()
            .parse::<i64>()
            .unwrap()
    };
    for number in 1..=LAST {
        let shift = [-86_400, -3_600, -2, 0, 2, 3_600, 86_400][dice.index(7)];
        distortion.shift_clock(number, shift);
        if number == 1 {
            let right = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap();
            let error = || cluster.node(1).metric("vnode_clock_error_seconds").unwrap();
            // A node that has just started may adopt its peers' time between two requests.
            let (time, ignored) = eventually("a time and the clock error that it had", || {
                let (before, time, after) = (error(), seconds(cluster.node(1)), error());
                ((after - before).abs() < 60.0).then_some((time, after))
            });
            assert!(
                ((time - right - shift) as f64 + ignored).abs() < 1_800.0,
                "the clock shift did not take effect"
            );
        }
    }
    let slow = 1 + dice.index(LAST - 1);
    distortion.delay_syncs(slow, [50, 400, 2_000][dice.index(3)]);
    slow
}

#[test]
#[ignore = "soak"]
fn histories_are_linearizable_under_disk_loss_and_operator_actions() {
    let (mut cluster, cuts) = cluster(SMALL);
    let (distortion, mut dice) = (cluster.distort(), Dice::new(seeds()[0]));
    deploy_vault(&cluster);
    let mut load = Load::start(cluster.nodes().take(LAST - 1), true);
    let end = Instant::now() + Duration::from_millis(limits(cuts).length_ms);
    let limits = Limits {
        nodes: u32::try_from(LAST - 1).unwrap(),
        length_ms: 8_000,
        ..limits(cuts)
    };
    for round in (0..).take_while(|round| *round < 8 || Instant::now() < end) {
        println!("round {round}");
        begin_operation(&mut cluster, round);
        let slow = distort(&cluster, &distortion, &mut dice);
        run_schedule(&Schedule::new(seeds()[0] + round, &limits), &mut cluster);
        distortion.delay_syncs(slow, 0);
        operate(&cluster, &[&["cluster", "wait"]]);
        load.await_progress();
    }
    assert!((1..LAST).any(|number| distortion.delayed_syncs(number) > 0));
    load.verdict().require();
}

#[test]
fn the_linearizability_checker_detects_violations_in_a_causal_service_during_a_network_split() {
    let Some(cluster) = Cluster::in_network(3, SMALL) else {
        return;
    };
    deploy(cluster.node(1), "vault", &[]);
    cluster.network().cut(&[1], &[2, 3]);
    eventually(
        "each side of the partition to see the other as down",
        || {
            let seen = |number: usize| up(&cluster.node(number).json("/v1/cluster")).len();
            (seen(1) == 1 && seen(2) == 2).then_some(())
        },
    );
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
