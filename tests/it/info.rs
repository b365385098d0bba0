//! The keyspace, replication and persistence sections of `INFO`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, eventually, signal, tool};

use crate::expiry::{SERVICES, deploy_firm};

const SMALL: &[&str] = &["--ring-size", "16"];
/// A TTL in seconds that is longer than any test.
const LONG: u64 = 100_000;

/// Stores 100 keys in a service, 30 of them with a TTL.
fn fill(node: &Node, service: &str) {
    let set = |n| match n < 30 {
        true => line(&format!("{service}.SET k{n} v EX {LONG}")),
        false => line(&format!("{service}.SET k{n} v")),
    };
    let commands: Vec<_> = (0..100).map(set).collect();
    eventually("the keys to be stored", || {
        let replies = node.client().pipeline(&commands);
        replies.iter().all(|one| *one == Reply::ok()).then_some(())
    });
}

fn value<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = info.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Waits until `INFO keyspace` has counted every range and reports the expected totals. Each of the
/// [`SERVICES`] must have `keys` keys, of which `expires` have a TTL.
fn await_counts(node: &Node, keys: u64, expires: u64) {
    let each = format!("keys={keys}");
    let all = format!("keys={},expires={},", 2 * keys, 2 * expires);
    eventually(&format!("{all} on {}", node.name), || {
        let info = node.client().run("INFO keyspace").text();
        let is_counted = |name| value(&info, &format!("service_{name}")) == Some(&each);
        (SERVICES.into_iter().all(is_counted) && value(&info, "db0")?.starts_with(&all))
            .then_some(())
    });
}

#[test]
fn info_keyspace_counts_track_every_write_and_survive_a_restart() {
    let mut cluster = Cluster::apart(1, SMALL);
    let node = cluster.node(1);
    deploy_firm(node);
    assert_eq!(value(&node.client().run("INFO").text(), "db0"), None);
    SERVICES.into_iter().for_each(|name| fill(node, name));
    await_counts(node, 100, 30);

    let mut commands = Vec::new();
    for service in SERVICES {
        let words = ["DEL k0", "DEL k99", "PERSIST k1", "SET k2 w", "SET new v"];
        commands.extend(words.map(|words| line(&format!("{service}.{words}"))));
    }
    commands.push(line("INFO"));
    let info = node.client().pipeline(&commands).pop().unwrap().text();
    let ttl = value(&info, "db0").and_then(|db| db.strip_prefix("keys=198,expires=54,avg_ttl="));
    let ttl_ms: u64 = ttl.expect(&info).parse().unwrap();
    assert!((LONG * 900..=LONG * 1000).contains(&ttl_ms), "{info}");
    for service in SERVICES {
        assert_eq!(node.client().run(&format!("{service}.DBSIZE")).int(), 99);
    }

    cluster.stop(1);
    cluster.restart(1);
    let node = cluster.node(1);
    await_counts(node, 99, 27);
    node.client().run("firm.PEXPIRE k3 1").int();
    node.client().run("kv.DEL k3").int();
    await_counts(node, 98, 26);
}

#[test]
fn info_counts_each_key_once_on_every_node_while_one_node_is_stalled_or_down() {
    let mut cluster = Cluster::of(3, SMALL);
    deploy_firm(cluster.node(1));
    for service in SERVICES {
        fill(cluster.node(2), service);
    }
    for node in cluster.nodes() {
        await_counts(node, 100, 30);
    }
    let await_copies = |node: &Node, nodes: u32| {
        let expected = format!("consistency=strong,n=3,min_nodes={nodes}");
        eventually(&expected, || {
            let info = node.client().run("INFO replication").text();
            (value(&info, "replication_firm") == Some(&expected)).then_some(())
        });
    };
    await_copies(cluster.node(1), 3);

    signal("STOP", &cluster.node(3).pid().to_string());
    let info = cluster.node(1).client().run("INFO").text();
    assert!(value(&info, "service_kv").is_some(), "{info}");
    await_counts(cluster.node(1), 100, 30);
    cluster.kill(3);
    await_copies(cluster.node(2), 2);
    await_counts(cluster.node(2), 100, 30);
}

#[test]
fn info_reports_ranges_with_no_reachable_replica_as_uncounted() {
    let mut cluster = Cluster::of(2, &["--ring-size", "16", "--n", "1"]);
    fill(cluster.node(1), "kv");
    let kv = |node: &Node| {
        let info = node.client().run("INFO keyspace").text();
        value(&info, "service_kv").unwrap().to_owned()
    };
    eventually("INFO to count all 100 keys", || {
        (kv(cluster.node(1)) == "keys=100").then_some(())
    });
    cluster.kill(2);
    let left = kv(cluster.node(1));
    let (keys, ranges) = left.split_once(",uncounted_ranges=").expect(&left);
    assert_eq!(ranges, "8");
    assert!((1..100).contains(&keys["keys=".len()..].parse().unwrap()));
}

#[test]
fn the_info_persistence_and_replication_sections_reflect_the_settings() {
    for (flags, lines) in [
        (["--storage", "memory"], ["aof_enabled:0", "storage:memory"]),
        (
            ["--sync", "always"],
            ["aof_enabled:1", "storage_sync:always"],
        ),
    ] {
        let node = Starter::three(&flags).start();
        let info = node.client().run("INFO").text();
        let common = [
            "loading:0",
            "aof_last_write_status:ok",
            "role:master",
            "connected_slaves:0",
            "replication_kv:consistency=causal,n=3,min_nodes=1",
        ];
        for expected in lines.into_iter().chain(common) {
            assert!(
                info.lines().any(|line| line == expected),
                "{expected}: {info}"
            );
        }
    }
}

#[test]
fn redis_cli_stat_shows_the_number_of_keys() {
    let (Some(mut cli), Some(_)) = (tool("stdbuf"), tool("redis-cli")) else {
        return;
    };
    let node = Node::in_memory();
    fill(&node, "kv");
    let port = node.resp.port().to_string();
    cli.args([
        "-oL",
        "redis-cli",
        "-h",
        "127.0.0.1",
        "-p",
        &port,
        "--stat",
        "-i",
        "0.05",
    ]);
    let mut child = cli.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let shown = lines
        .take(400)
        .any(|line| line.unwrap().starts_with("100 "));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(shown);
}

#[test]
fn the_internal_rows_of_a_large_collection_are_not_counted_as_keys() {
    let node = Starter::new(&[
        "--vnode",
        "redis",
        "--storage",
        "memory",
        "--ring-size",
        "16",
    ])
    .start();
    let mut client = node.client();
    let push = line(&format!("RPUSH list{}", format!(" {:0100}", 0).repeat(500)));
    assert_eq!(
        client.pipeline(&[push.clone(), push]).pop(),
        Some(Reply::Int(1000))
    );
    assert_eq!(client.run(&format!("EXPIRE list {LONG}")).int(), 1);
    eventually("INFO to count exactly one key", || {
        let info = client.run("INFO keyspace").text();
        value(&info, "db0")?
            .starts_with("keys=1,expires=1,")
            .then_some(())
    });
}
