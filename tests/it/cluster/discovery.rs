//! Seed discovery with the same `--join` list on every node: forming a cluster, waiting for it, and
//! finding it at new addresses.

use std::os::unix::fs::FileExt;

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, eventually};

use super::{get_everywhere, set_and_get_everywhere};

pub(super) const FLAGS: &[&str] = &["--sync", "always", "--ring-size", "8", "--auto-commit"];

/// Reserves ports for `count` nodes. Returns them with the comma-separated peer addresses.
fn reserve(count: usize) -> (Vec<u16>, String) {
    let ports: Vec<u16> = (0..count).map(|_| Starter::reserve_ports()).collect();
    let peers: Vec<String> = ports.iter().map(|port| peer_at(*port)).collect();
    (ports, peers.join(","))
}

fn peer_at(port: u16) -> String {
    format!("127.0.0.1:{}", port + 2)
}

/// Starts all nodes at once with the same `--join` list, and waits until they have formed one
/// cluster with no pending transfers.
fn start_together(cluster: &mut Cluster, ports: &[u16], seeds: &str) {
    for (index, port) in ports.iter().enumerate().rev() {
        cluster.spawn(index + 1, *port, &["--join", seeds]);
    }
    settle(cluster);
}

pub(super) fn settle(cluster: &mut Cluster) {
    for number in 1..=cluster.nodes().count() {
        cluster.node_mut(number).await_ready();
    }
    cluster.agree();
    cluster.seated();
    cluster.node(1).must(&["cluster", "wait"]);
}

/// Forms a cluster whose nodes all have the same `--join` list. Returns the cluster and the list.
pub(super) fn formed(count: usize) -> (Cluster, String) {
    let (ports, seeds) = reserve(count);
    let mut cluster = Cluster::apart(0, FLAGS);
    start_together(&mut cluster, &ports, &seeds);
    (cluster, seeds)
}

/// Waits until the node reports problem `code`, then asserts that it is alive but answers commands
/// with `LOADING`.
pub(super) fn assert_loading(node: &Node, code: &str, words: &str) {
    eventually(words, || {
        let problem = &node.json("/v1/status")["problems"][0];
        (problem["code"] == code && problem["text"].as_str()?.contains(words)).then_some(())
    });
    assert_eq!(node.cli(&["status"]).status.code(), Some(3));
    assert_eq!((node.get("/healthz").0, node.get("/readyz").0), (200, 503));
    for command in ["SET k v", "GET k", "DBSIZE"] {
        let reply = node.client().run(command);
        assert!(reply.is_error("LOADING"), "{command}: {reply:?}");
    }
    let (status, body) = node.post("/v1/services/kv/commands/set", r#"{"args":["k","v"]}"#);
    assert!(status == 503 && body.contains("LOADING"), "{status} {body}");
}

#[test]
fn nodes_wait_for_every_seed_and_then_form_one_cluster() {
    let (ports, _) = reserve(3);
    // Use one seed address of each form: a host name, an HTTP address and a peer address.
    let last = peer_at(ports[2]);
    let seeds = format!(
        "localhost:{},127.0.0.1:{},{last}",
        ports[0] + 2,
        ports[1] + 1
    );
    let mut cluster = Cluster::apart(0, FLAGS);
    for number in [2, 1] {
        cluster.spawn(number, ports[number - 1], &["--join", &seeds]);
    }
    for node in cluster.nodes() {
        assert_loading(node, "joining", &last);
    }
    let mut early = cluster.node(2).client();
    assert!(early.run("SET early v").is_error("LOADING"));
    let large = ["SET", "large", &"v".repeat(500_000)];
    assert!(cluster.node(2).client().call(&large).is_error("LOADING"));

    cluster.spawn(3, ports[2], &["--join", &seeds]);
    settle(&mut cluster);
    assert_eq!(early.run("EXISTS early"), Reply::Int(0));
    set_and_get_everywhere(&cluster, "k", 20);
}

#[test]
fn a_node_whose_only_seed_is_itself_creates_a_new_cluster() {
    let (mut cluster, seeds) = formed(1);
    set_and_get_everywhere(&cluster, "k", 5);
    cluster.restart_with(1, &["--join", &seeds]);
    get_everywhere(&cluster, "k", 5);
}

#[test]
fn a_node_waiting_for_seeds_stops_cleanly_and_creates_no_data_directory() {
    let (_, unused_address) = reserve(1);
    let node = Starter::three(&["--join", &unused_address]).fresh().spawn();
    assert_loading(&node, "joining", &unused_address);
    assert!(!node.data.exists());
    let ended = node.terminate();
    assert!(ended.status.success(), "{}", ended.printed);
}

#[test]
fn a_dns_seed_expands_to_all_its_addresses_and_is_resolved_again() {
    let probe = std::process::Command::new("unshare")
        .args(["-rm", "true"])
        .status();
    if !probe.is_ok_and(|status| status.success()) {
        return tests::skip("mount namespaces are not available");
    }
    // Each node sees this file as /etc/hosts.
    let hosts = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    let resolve_to = |numbers: &[u8]| {
        let lines = numbers.iter().map(|n| format!("127.0.0.{n} nodes.test\n"));
        // Overwrite the hosts file in place, so that `nodes.test` resolves at all times.
        let text: String = lines.collect();
        hosts
            .as_file()
            .write_all_at(text.as_bytes(), 0)
            .expect("the file can be written");
    };
    resolve_to(&[2, 3, 9]);
    let port = Starter::reserve_ports();
    let mut nodes = [2, 3, 4].map(|n| {
        let [resp, http, peer] = [0, 1, 2].map(|offset| format!("127.0.0.{n}:{}", port + offset));
        let seed = format!("nodes.test:{}", port + 2);
        let own = [
            "--resp", &resp, "--http", &http, "--peer", &peer, "--join", &seed,
        ];
        let mount = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        Starter::three(&[FLAGS, &own].concat())
            .wrapped(&[
                "unshare",
                "-rm",
                "sh",
                "-c",
                mount,
                tests::arg(&hosts.path()),
            ])
            .env("RESOLV_MULTI", "on")
            .named(&format!("node{n}"))
            .own_ports()
            .spawn()
    });
    for node in &nodes {
        assert_loading(node, "joining", "127.0.0.9");
    }
    resolve_to(&[2, 3, 4]);
    nodes.iter_mut().for_each(Node::await_ready);
    tests::agree(&nodes.each_ref());
}

fn move_all(count: usize, seed_count: usize, seed_at: fn(u16) -> String) {
    let (mut cluster, _) = formed(count);
    set_and_get_everywhere(&cluster, "k", 30);
    (1..=count).for_each(|number| cluster.kill(number));
    let (ports, all) = reserve(count);
    let seeds: Vec<String> = ports
        .iter()
        .copied()
        .map(seed_at)
        .take(seed_count)
        .collect();
    start_together(&mut cluster, &ports, &seeds.join(","));
    eventually("the map to have the new addresses", || {
        let view = cluster.node(1).json("/v1/cluster");
        let members = view["members"].as_array()?.iter();
        let listed = members.filter_map(|member| member["addresses"]["peer"].as_str());
        listed.eq(all.split(',')).then_some(())
    });
    get_everywhere(&cluster, "k", 30);
}

#[test]
fn two_members_find_each_other_after_both_change_address() {
    move_all(2, 2, peer_at);
}

#[test]
fn members_at_new_addresses_find_each_other_through_http_seeds() {
    move_all(2, 2, |port| format!("127.0.0.1:{}", port + 1));
}

#[test]
fn four_members_at_new_addresses_find_each_other_through_one_seed() {
    move_all(4, 1, peer_at);
}

#[test]
fn ordinary_joins_log_no_warning() {
    let (mut cluster, _) = formed(3);
    let member = cluster.node(2).peer.to_string();
    let fourth = cluster.add(&[]);
    cluster.node(fourth).must(&["cluster", "join", &member]);
    cluster.commit();
    // Pause all nodes first, so that none logs a warning when its peers are killed.
    for node in cluster.nodes() {
        tests::signal("STOP", &node.pid().to_string());
    }
    for number in 1..=fourth {
        cluster.kill(number);
        let node = cluster.take(number);
        let log = node.banner.clone() + &node.ended().printed;
        assert!(log.contains("INFO"), "{log}");
        assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
    }
}

#[test]
fn join_is_not_auto_committed_while_a_node_stores_rows_of_a_service_it_cannot_load() {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let data = folder.path().join("data");
    let first = Starter::three(FLAGS).data(&data).start();
    assert_eq!(first.client().run("INCR hits"), Reply::Int(1));
    first.terminate();
    // Delete the counter's component, so that neither node can run the counter service.
    std::fs::remove_dir_all(data.join("guests")).expect("the directory can be deleted");
    let first = Starter::new(&["--vnode", "kv"]).data(&data).start();
    let flags = ["--join", &first.peer.to_string(), "--auto-commit"];
    let second = Starter::new(&flags).named("b@test").start();
    assert!(
        second.banner.contains("rows of counter"),
        "{}",
        second.banner
    );
    assert_eq!(first.json("/v1/cluster")["members"][1]["status"], "joining");
}
