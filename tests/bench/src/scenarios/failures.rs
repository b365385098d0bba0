//! Measures how clients are affected when a node joins or fails.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tests::Node;
use tests::resp::{Client, Reply, line};

use crate::Bench;
use crate::nodes::{Build, Nodes};
use crate::probe::Probe;
use crate::system::time;

/// Commits the staged joins, and returns the milliseconds until the cluster has settled.
fn commit(nodes: &Nodes) -> f64 {
    nodes.cli(&["cluster", "plan"]);
    time(|| nodes.cli(&["cluster", "commit", "--wait", "600s"]))
}

fn assert_all_stored(node: &Node, keys: u64) {
    let mut client = node.client();
    for first in (0..keys).step_by(500) {
        let reads = (first..keys.min(first + 500)).map(|key| line(&format!("GET row:{key:012}")));
        let replies = client.pipeline(&Vec::from_iter(reads));
        assert!(
            replies.iter().all(|reply| matches!(reply, Reply::Bulk(_))),
            "a key was lost"
        );
    }
}

pub(super) fn joins(bench: &Bench) {
    let empty = |build: Build| {
        let mut nodes = build.start(1, &["kv"], "--storage memory");
        nodes.add(false);
        vec![("commit to settled, ms", commit(&nodes))]
    };
    bench.row("empty", empty).run_cold();

    let steady = "--workload mixed --workers 16 --rate 5000 --keys 20000";
    for (storage, keys, value_bytes, clients) in [
        ("memory", 1_000_000, 100, "--workload rkv"),
        ("disk", 2_000_000, 1024, steady),
    ] {
        let mut load = bench.load(16, bench.size(keys, 5000));
        load.value_bytes = value_bytes;
        let measure = |build: Build| {
            let mut nodes = build.start(1, &["kv"], &format!("--n 1 --storage {storage}"));
            load.fill(nodes.resp("SET row:{key} {value}"));
            nodes.add(false);
            let rest = Probe::start(&nodes[..1], None, clients).during(|| sleep(bench.seconds));
            let mut settled = 0.0;
            let seen = Probe::start(&nodes[..1], None, clients).during(|| settled = commit(&nodes));
            assert_all_stored(&nodes[1], load.keys);
            vec![
                ("commit to settled, ms", settled),
                ("failed commands", seen.failed),
                ("p99 at rest, ms", rest.p99_ms),
                ("p99 meanwhile, ms", seen.p99_ms),
                ("slowest meanwhile, ms", seen.slowest_ms),
            ]
        };
        bench
            .row(&format!("{} keys, {storage}", load.keys), measure)
            .run_once();
    }
}

/// Sends a deposit every 10 ms until one succeeds after `end`. Returns the longest time without a
/// success, and the number of failures.
fn deposit_until(mut client: Client, wallet: usize, end: Instant) -> (Duration, u32) {
    let (mut last, mut pause, mut failed) = (Instant::now(), Duration::ZERO, 0);
    while last < end {
        assert!(
            last.elapsed() < tests::PATIENCE,
            "the service did not recover in time"
        );
        match client.run(&format!("DEPOSIT w{wallet} 1")) {
            Reply::Int(_) => (pause, last) = (pause.max(last.elapsed()), Instant::now()),
            _ => failed += 1,
        }
        sleep(Duration::from_millis(10));
    }
    (pause, failed)
}

pub(super) fn failover(bench: &Bench) {
    let causal = |build: Build| {
        let nodes = build.start(3, &["kv"], "--storage memory");
        let clients = "--workload mixed --workers 64 --keys 20000 --rate 2000";
        let seen = Probe::start(&nodes[..2], None, clients).during(|| {
            tests::signal("KILL", &nodes[2].pid().to_string());
            sleep(bench.wait(2));
        });
        vec![
            ("failed commands", seen.failed),
            ("slowest, ms", seen.slowest_ms),
        ]
    };
    bench.row("causal, SIGKILL", causal).run_cold();

    for signal in ["KILL", "STOP", "TERM"] {
        for victim in 0..bench.size(3, 1) {
            let strong = |build: Build| {
                let nodes = build.start(3, &["wallet"], "");
                await_voters(&nodes);
                let end = Instant::now() + bench.wait(6);
                let clients = Vec::from_iter((0..24).map(|wallet| {
                    let client = nodes[(victim + 1) % 3].client();
                    std::thread::spawn(move || deposit_until(client, wallet, end))
                }));
                sleep(bench.wait(1));
                tests::signal(signal, &nodes[victim].pid().to_string());
                let results = clients
                    .into_iter()
                    .map(|client| client.join().expect("a client"));
                let (pause, failed) = results
                    .reduce(|a, b| (a.0.max(b.0), a.1 + b.1))
                    .expect("clients");
                vec![
                    ("longest pause, s", pause.as_secs_f64()),
                    ("failed commands", failed.into()),
                ]
            };
            bench
                .row(&format!("strong, SIG{signal}, node {}", victim + 1), strong)
                .run_once();
        }
    }
}

/// Waits until all nodes are Raft voters. Until then the cluster does not survive a failure.
pub(super) fn await_voters(nodes: &Nodes) {
    tests::eventually("the nodes to become voters", || {
        let view = nodes[0].json("/v1/cluster");
        view["members"]
            .as_array()?
            .iter()
            .all(|member| member["votes"] == true)
            .then_some(())
    });
}
