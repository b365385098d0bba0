//! Five nodes are killed, paused and partitioned while clients write and the ring is resized.
//! Checks that the writes survive.
//!
//! `NEMESIS_SEED` runs one seed instead of the fixed ones, and `NEMESIS_SECONDS` makes a run
//! longer. For a longer campaign, run the test with one seed after another. A history that fails a
//! check is written to a file, whose path the test prints.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::checkers::{Judgement, Linearizable, Sessions, Verdict, require};
use tests::nemesis::{Fault, Limits, Schedule, Trouble};
use tests::workload::{Kind, Plan};
use tests::{Cluster, Node, eventually, signal, up};

use super::ALWAYS;
use super::healing::check_history;
use super::sessions::{Run, lossless_workloads};

/// The seeds used unless `NEMESIS_SEED` is set.
const SEEDS: [u64; 2] = [3, 11];
const SECONDS: u64 = 10;
const NODES: u32 = 5;
/// The number of clients per workload.
const CLIENTS: u32 = 2;

#[test]
fn random_faults_neither_lose_nor_duplicate_acknowledged_writes() {
    for seed in seeds() {
        campaign(seed);
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("the text is a number"))
}

pub(crate) fn seeds() -> Vec<u64> {
    number("NEMESIS_SEED").map_or(SEEDS.to_vec(), |seed| vec![seed])
}

/// The ring sizes that the test resizes to, in order, starting from 64 partitions. Each resize
/// request is retried until the cluster accepts it.
const SIZES: [u16; 4] = [128, 64, 32, 64];

fn campaign(seed: u64) {
    let (mut cluster, cuts) = cluster(ALWAYS);
    let schedule = Schedule::new(seed, &limits(cuts));
    println!("{schedule}");
    let run = Run::new(addresses(&cluster), lossless_workloads(), seed);
    let note = format!("seed {seed}\n{schedule}");
    let history = run.record_during(CLIENTS, note, || {
        run_schedule(&schedule, &run, &mut cluster, &SIZES);
    });
    resized(&cluster);
    check_history(&cluster, &history);
}

/// Starts a cluster, in a network that can be partitioned if this machine supports that. Returns
/// the cluster, and whether its network can be partitioned.
pub(crate) fn cluster(args: &[&str]) -> (Cluster, bool) {
    let nodes = index(NODES);
    let networked = Cluster::in_network(nodes, args);
    let cuts = networked.is_some();
    let cluster = networked.unwrap_or_else(|| Cluster::of(nodes, args));
    cluster.seated();
    (cluster, cuts)
}

pub(crate) fn limits(cuts: bool) -> Limits {
    let mut troubles = vec![Trouble::Kill, Trouble::Pause];
    if cuts {
        troubles.extend([Trouble::Cut, Trouble::CutOneWay, Trouble::Split]);
    }
    Limits {
        length_ms: number("NEMESIS_SECONDS").unwrap_or(SECONDS) * 1_000,
        gap_ms: 300..=2_000,
        lasts_ms: 800..=6_000,
        troubles,
        ..Limits::new(NODES)
    }
}

/// Injects each fault of the schedule at its time, and meanwhile resizes the ring to each of
/// `sizes` in turn.
fn run_schedule(schedule: &Schedule, run: &Run, cluster: &mut Cluster, sizes: &[u16]) {
    let mut sizes = sizes.iter().cycle().copied().peekable();
    let mut paused = BTreeSet::new();
    for step in &schedule.steps {
        let at = Duration::from_millis(step.at_ms);
        std::thread::sleep(at.saturating_sub(run.now()));
        if let Some(size) = sizes.peek()
            && resize(cluster, &paused, *size)
        {
            println!("{:?}: resizing the ring to {size} partitions", run.now());
            sizes.next();
        }
        inflict(step.fault, cluster);
        match step.fault {
            Fault::Pause { node } => drop(paused.insert(node)),
            Fault::Resume { node } => drop(paused.remove(&node)),
            _ => {}
        }
    }
}

/// Requests a resize through a running node, and returns whether it was accepted. It is refused
/// while there is no claimant or the previous resize is in progress.
fn resize(cluster: &Cluster, paused: &BTreeSet<u32>, size: u16) -> bool {
    let runs = |number: &u32| !paused.contains(number) && !cluster.node(index(*number)).is_killed();
    let Some(number) = (1..=NODES).find(runs) else {
        return false;
    };
    let node = cluster.node(index(number));
    let view = node.json("/v1/cluster");
    let to_be = match &view["resize"] {
        Value::Null => &view["ring_size"],
        resize => &resize["to"],
    };
    let size_text = size.to_string();
    let steps = [&["resize", &size_text][..], &["plan"], &["commit"]];
    let taken = |words: &[&str]| node.cli(&[&["cluster"], words].concat()).status.success();
    // Skip the resize commands if the cluster already has, or is moving to, this size. An earlier
    // attempt may have been committed although its reply was lost.
    *to_be == size || steps.into_iter().all(taken)
}

/// Waits until the last resize has finished.
fn resized(cluster: &Cluster) {
    eventually("the resize to finish", || {
        let over = |node: &Node| node.json("/v1/cluster")["resize"] == Value::Null;
        cluster.nodes().all(over).then_some(())
    });
}

fn index(node: u32) -> usize {
    usize::try_from(node).expect("the number is in range")
}

pub(crate) fn inflict(fault: Fault, cluster: &mut Cluster) {
    let number = index;
    let pid = |node: &Node| node.pid().to_string();
    match fault {
        Fault::Kill { node } => cluster.kill(number(node)),
        Fault::Restart { node } => cluster.restart(number(node)),
        Fault::Pause { node } => signal("STOP", &pid(cluster.node(number(node)))),
        Fault::Resume { node } => signal("CONT", &pid(cluster.node(number(node)))),
        Fault::Cut { one, other } => cluster.network().cut(&[number(one)], &[number(other)]),
        Fault::CutOneWay { from, to } => cluster.network().cut_way(number(from), number(to)),
        Fault::Heal { one, other } => cluster.network().mend(number(one), number(other)),
        Fault::ClockStep { .. } => panic!("clock faults are not supported with real processes"),
    }
}

fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.nodes().map(|node| node.resp).collect()
}

/// Writes a config file. Returns its folder and its path.
fn settings(text: &str) -> (TempDir, String) {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let path = folder.path().join("host.toml");
    std::fs::write(&path, text).expect("the config file is written");
    let path = path.to_str().expect("a path in UTF-8").to_owned();
    (folder, path)
}

/// With three owners and `pr = pw = 2`, every read quorum overlaps every write quorum. This test
/// does not resize the ring.
#[test]
fn strict_quorums_give_read_your_writes_and_monotonic_reads_under_faults() {
    let demands = "pr = 2\npw = 2\n";
    let (_folder, config) = settings(&format!(
        "[service.kv]\n{demands}[service.counter]\n{demands}"
    ));
    let args = [ALWAYS, &["--config", &config]].concat();
    let (mut cluster, cuts) = cluster(&args);
    let seed = seeds()[0];
    let schedule = Schedule::new(seed, &limits(cuts));
    println!("{schedule}");
    let mut plans: Vec<Plan> = lossless_workloads()
        .into_iter()
        .map(|plan| plan.reading(5))
        .collect();
    plans.push(Plan::new(Kind::Register));
    let run = Run::new(addresses(&cluster), plans, seed);
    let history = run.record_during(CLIENTS, schedule.to_string(), || {
        run_schedule(&schedule, &run, &mut cluster, &[]);
    });
    let sessions = Sessions::check(&history);
    println!("{sessions}");
    require(&history, &[&sessions]);
}

/// Validates the fault injection and the checkers: they must find violations in a mode that does
/// not promise linearizability.
#[test]
fn checker_detects_that_last_write_wins_is_not_linearizable_in_a_partition() {
    let (_folder, config) = settings("[service.kv]\nlast_write_wins = true\n");
    let Some(cluster) = Cluster::in_network(3, &["--storage", "memory", "--config", &config])
    else {
        return;
    };
    let run = Run::new(addresses(&cluster), vec![Plan::new(Kind::Register)], 1);
    let history = run.record_during(4 * CLIENTS, String::new(), || {
        run.await_operations(200);
        cluster.network().cut(&[1], &[2, 3]);
        eventually(
            "each side of the partition to see the other as down",
            || {
                let seen = |number: usize| up(&cluster.node(number).json("/v1/cluster")).len();
                (seen(1) == 1 && seen(2) == 2).then_some(())
            },
        );
        // Both sides of the network partition keep serving, and neither sees the other's writes.
        run.await_operations(500);
        cluster.network().heal();
        run.await_operations(200);
    });
    let verdict = Linearizable::check(&history);
    println!("{verdict}");
    assert_eq!(verdict.judgement(), Judgement::Violated);
}
