//! A write that was acknowledged with `dw` survives a crash of all nodes, whatever the replica
//! count and the kind of command. Nothing else syncs the journals in these tests.

use tests::resp::Reply;
use tests::{Cluster, arg};

use super::{replicas, seen_down, set_on_all_replicas};
use crate::strong::{deploy, retry};

const KEYS: usize = 16;

fn flags(n: &str) -> [&str; 8] {
    [
        "--sync-interval",
        "1h",
        "--ring-size",
        "8",
        "--request-timeout",
        "20s",
        "--n",
        n,
    ]
}

fn cluster(nodes: usize, n: &str) -> Cluster {
    let cluster = Cluster::of(nodes, &flags(n));
    cluster.seated();
    cluster
}

fn crash(cluster: &mut Cluster) {
    let nodes = 1..=cluster.nodes().count();
    nodes.clone().for_each(|number| cluster.kill(number));
    nodes.for_each(|number| cluster.restart(number));
    cluster.agree();
    cluster.seated();
}

fn keys_after_a_crash(cluster: &mut Cluster) -> i64 {
    crash(cluster);
    retry(cluster.node(1), "DBSIZE").int()
}

fn assert_writes_survive(cluster: &mut Cluster, prefix: &str) {
    for (command, reply, keys) in [
        ("SET a 1", Reply::ok(), 1),
        ("MSET b 2 c 3 d 4", Reply::ok(), 4),
        ("DEL a", 1.into(), 3),
        ("CLEAR", Reply::ok(), 0),
    ] {
        let command = format!("{prefix}{command}");
        assert_eq!(retry(cluster.node(1), &command), reply, "{command}");
        assert_eq!(keys_after_a_crash(cluster), keys, "{command}");
    }
}

#[test]
fn the_dw_of_a_request_holds_with_any_number_of_replicas() {
    for (nodes, n, options) in [
        (1, "1", "DW 1"),
        (1, "3", "N 1 DW 1"),
        (1, "3", "DW 3"),
        (2, "2", "DW 2"),
    ] {
        assert_writes_survive(&mut cluster(nodes, n), &format!("VNODE.WITH {options} -- "));
    }
}

#[test]
fn the_dw_of_a_service_holds_with_one_replica() {
    let mut cluster = cluster(1, "1");
    cluster.node(1).must(&["service", "set", "kv", "--dw", "1"]);
    assert_writes_survive(&mut cluster, "");
    // These find nothing left to delete, so they must sync the earlier deletion.
    for repeat in ["DEL a", "CLEAR"] {
        assert_eq!(retry(cluster.node(1), "SET a 1"), Reply::ok());
        assert_eq!(retry(cluster.node(1), "VNODE.WITH DW 0 -- DEL a"), 1.into());
        retry(cluster.node(1), repeat);
        assert_eq!(keys_after_a_crash(&mut cluster), 0, "{repeat}");
    }
}

#[test]
fn dw_holds_for_a_command_that_runs_on_every_replica() {
    let mut cluster = cluster(1, "3");
    deploy(cluster.node(1), "dice", &[]);
    retry(cluster.node(1), "VNODE.WITH DW 3 -- KEEP k");
    crash(&mut cluster);
    let held = replicas(&mut cluster.node(1).client(), "k", "dice");
    let values: Vec<usize> = held.iter().map(|one| one.values.len()).collect();
    assert_eq!(values, [1; 3], "{held:?}");
}

#[test]
fn a_procedure_passes_its_quorums_to_causal_services_only() {
    let mut cluster = cluster(1, "3");
    let node = cluster.node(1);
    deploy(node, "desk", &[]);
    assert_eq!(retry(node, "VNODE.WITH DW 3 -- ADD_VIA a 2"), 2.into());
    retry(node, "VNODE.WITH DW 3 -- RELAY counter INCR a");
    let invalid = retry(node, "VNODE.WITH DW 4 -- RELAY counter INCR a");
    assert!(invalid.text().contains("dw=4: must be"), "{invalid:?}");
    crash(&mut cluster);
    assert_eq!(retry(cluster.node(1), "counter.COUNT a"), 1.into());
}

#[test]
fn an_import_into_a_service_with_one_replica_survives_a_crash() {
    let mut cluster = cluster(1, "1");
    let file = cluster.folder().join("rows");
    std::fs::write(&file, r#"{"key":"a","value":"1"}"#).unwrap();
    cluster
        .node(1)
        .must(&["import", arg(&file), "--service", "kv"]);
    assert_eq!(keys_after_a_crash(&mut cluster), 1);
}

#[test]
fn a_coverage_command_fails_if_it_misses_the_quorum_of_its_request() {
    let mut cluster = cluster(3, "3");
    let mut client = cluster.node(1).client();
    let on_all = "VNODE.WITH NODE_CONFIRMS 2 PW 3 -- CLEAR";
    assert_eq!(client.run(on_all), Reply::ok());
    let invalid = client.run("VNODE.WITH DW 4 -- CLEAR").text();
    assert_eq!(invalid, "ERR dw=4: must be between 0 and n=3");
    for key in 0..20 {
        set_on_all_replicas(&mut client, &key.to_string(), "v");
    }
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let missed = client.run(on_all).text();
    assert!(missed.starts_with("NOREPLICAS wanted w=2 pw=3"), "{missed}");
    assert!(missed.contains("node3@test is down"), "{missed}");
    assert!(missed.ends_with("; nothing was written"), "{missed}");
    for command in ["DBSIZE", "SCAN 0", "CLEAR"] {
        let missed = client.run(&format!("VNODE.WITH PR 3 -- {command}")).text();
        assert!(missed.starts_with("NOREPLICAS wanted r=2 pr=3"), "{missed}");
    }
    for options in ["R 2", "R 3", "PR 3 PARTIAL"] {
        let read = format!("VNODE.WITH {options} -- DBSIZE");
        assert_eq!(retry(cluster.node(1), &read), 20.into(), "{options}");
    }
}

#[test]
fn a_repeated_coverage_write_reaches_the_fallbacks_that_its_quorum_needs() {
    let mut cluster = cluster(3, "3");
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    on_each_key(&cluster, "VNODE.WITH W 3 -- SET {} v");
    let node = cluster.node(1);
    assert_eq!(retry(node, "VNODE.WITH N 1 -- CLEAR"), Reply::ok());
    assert_eq!(retry(node, "VNODE.WITH DW 3 -- CLEAR"), Reply::ok());
    assert_eq!(copies(&cluster), 0);
}

/// Two nodes, each with one replica of every key, that never repair each other in the background.
fn unrepaired_pair() -> Cluster {
    let cluster = Cluster::faulty(2, &flags("2")).joined();
    cluster.seated();
    (1..=2).for_each(|node| cluster.fail_at(node, "anti-entropy", usize::MAX));
    cluster
}

/// Runs a command for each of some keys, which take the place of `{}`.
fn on_each_key(cluster: &Cluster, command: &str) {
    for key in 0..KEYS {
        let reply = retry(cluster.node(1), &command.replace("{}", &key.to_string()));
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
    }
}

/// The number of values on all replicas of those keys.
fn copies(cluster: &Cluster) -> usize {
    let mut client = cluster.node(1).client();
    let held = (0..KEYS).flat_map(|key| replicas(&mut client, &key.to_string(), "kv"));
    held.inspect(|one| assert_eq!(one.error, None))
        .map(|one| one.values.len())
        .sum()
}

#[test]
fn a_write_reaches_every_disk_even_if_it_repeats_a_weaker_write() {
    let mut cluster = unrepaired_pair();
    for (earlier, write) in [
        ("W 2 -- DEL {}", "DEL {}"),
        ("W 2 -- DEL {}", "CLEAR"),
        ("N 1 -- DEL {}", "DEL {}"),
        ("N 1 -- DEL {}", "CLEAR"),
        // Another key of the same tag.
        ("N 1 -- DEL {}", "DEL {{}}:other"),
    ] {
        on_each_key(&cluster, "VNODE.WITH DW 2 -- SET {} v");
        on_each_key(&cluster, &format!("VNODE.WITH {earlier}"));
        on_each_key(&cluster, &format!("VNODE.WITH R 1 DW 2 -- {write}"));
        crash(&mut cluster);
        assert_eq!(copies(&cluster), 0, "{write} after {earlier}");
    }
}

#[test]
fn a_write_that_changes_nothing_meets_its_quorum_for_a_tag_of_any_size() {
    let mut cluster = unrepaired_pair();
    // Several pages of rows that sort before the tag's bare key and after it.
    let value = "v".repeat(20_000);
    for row in 0..8 {
        let prefix = ["!", "~"][row % 2];
        let command = format!("VNODE.WITH DW 2 -- SET {prefix}{{{{}}}}:{row} {value}");
        on_each_key(&cluster, &command);
    }
    // The second round compares the hash trees that the first has built.
    for (weak, kept) in [("SET {} v", 2 * KEYS), ("DEL {}", 0)] {
        on_each_key(&cluster, &format!("VNODE.WITH N 1 -- {weak}"));
        on_each_key(&cluster, "VNODE.WITH R 1 DW 2 -- DEL {{}}:other");
        assert_eq!(copies(&cluster), kept, "after {weak}");
    }
    on_each_key(&cluster, "VNODE.WITH W 2 -- SET {} v");
    on_each_key(&cluster, "VNODE.WITH R 1 DW 2 -- DEL {{}}:other");
    crash(&mut cluster);
    assert_eq!(copies(&cluster), 2 * KEYS);

    cluster.kill(2);
    seen_down(&cluster, &[2]);
    // A fallback counts for `dw`.
    on_each_key(&cluster, "VNODE.WITH R 1 DW 2 -- DEL {{}}:other");
    assert_eq!(copies(&cluster), 2 * KEYS);
}

#[test]
fn a_coverage_command_has_the_quorums_of_its_request_on_every_node() {
    let cluster = unrepaired_pair();
    let node = cluster.node(1);
    on_each_key(&cluster, "SET {} v");
    assert_eq!(retry(node, "VNODE.WITH N 1 -- CLEAR"), Reply::ok());
    assert_eq!(retry(node, "VNODE.WITH R 1 -- DBSIZE"), 0.into());
    assert_eq!(copies(&cluster), KEYS);
    assert_eq!(retry(node, "VNODE.WITH R 1 PR 2 -- DBSIZE"), 0.into());
    assert_eq!(copies(&cluster), 0);
}
