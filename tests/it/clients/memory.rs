//! Tests that size limits are enforced before memory is allocated.
//!
//! The tests check a node's peak resident memory as reported by the kernel, so even a short spike
//! fails them. The nodes use disk storage, because memory storage uses huge pages, which make that
//! measurement vary by tens of megabytes.
#![cfg(target_os = "linux")]

use serde_json::json;
use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, eventually};

use super::{key_on, kv_route};

fn peak_mib(node: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let (_, peak) = status.split_once("VmHWM:").unwrap();
    let kib: usize = peak.split_whitespace().next().unwrap().parse().unwrap();
    kib / 1024
}

/// Runs `work`, and fails if the peak memory of any node grows by more than `cap_mib` meanwhile.
fn capped(cluster: &Cluster, what: &str, cap_mib: usize, work: impl FnOnce()) {
    let reset_peak = |node: &Node| {
        std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
        peak_mib(node)
    };
    let before: Vec<usize> = cluster.nodes().map(reset_peak).collect();
    work();
    for (node, before) in cluster.nodes().zip(before) {
        let grown = peak_mib(node).saturating_sub(before);
        println!("{what}: {} grew by {grown} MiB", node.name);
        assert!(grown <= cap_mib, "the cap is {cap_mib} MiB");
    }
}

/// Allowance for allocations that do not depend on the size of the values.
const SLACK_MIB: usize = 16;
/// The quick tests divide value sizes, limits and memory caps by this factor.
const SMALL: usize = 8;

/// A cluster that stores a large value on its last node, and a client connected to its first node.
struct Fixture {
    cluster: Cluster,
    client: Client,
    key: String,
    value: String,
}

impl Fixture {
    /// Starts a cluster and stores a 1 MB value in it. The value's size and the default size limits
    /// are divided by `scale`.
    fn new(nodes: usize, scale: usize) -> Fixture {
        let [value, output, joined] = [1, 32, 256].map(|mib| mib * 1024 / scale);
        let flags = format!(
            "--n 1 --r 1 --w 1 --ring-size 8 --value-bytes-max {value}KiB \
             --output-buffer-bytes-max {output}KiB --coverage-bytes-max {joined}KiB"
        );
        let flags: Vec<&str> = flags.split(' ').collect();
        let cluster = Cluster::purging(nodes, &flags);
        let mut client = cluster.node(1).client();
        let key = key_on(&mut client, "kv", |owners| owners == [nodes]);
        let value = "v".repeat(1_000_000 / scale);
        assert_eq!(client.call(&["SET", &key, &value]), Reply::ok());
        Fixture {
            cluster,
            client,
            key,
            value,
        }
    }
}

#[test]
fn parsing_a_json_body_uses_little_more_memory_than_its_size() {
    let cluster = Cluster::purging(1, &[]);
    let ones = "1,".repeat(7 << 20);
    for (route, start, end, status) in [
        (kv_route("mget"), r#"{"args":["#, "1]}", 413),
        (kv_route("get"), r#"{"args":[["#, "1]]}", 422),
        (kv_route("get"), r#"{"args":[{"x":["#, "1]}]}", 422),
        ("/v1/changes".into(), r#"{"x":["#, "1]}", 413),
    ] {
        let body = [start, &ones, end].concat();
        capped(&cluster, start, 48, || {
            assert_eq!(cluster.node(1).post(&route, &body).0, status);
        });
    }
}

fn unread_replies(nodes: usize, scale: usize) {
    let Fixture {
        cluster,
        mut client,
        key,
        value,
    } = Fixture::new(nodes, scale);
    // Request many small replies first, so that the node underestimates the size of this
    // connection's later replies.
    client.pipeline(&vec![line("GET missing"); 1000]);
    capped(&cluster, "unread replies", 80 / scale + SLACK_MIB, || {
        client.send(&line(&format!("GET {key}")).repeat(400));
        let answered = r#"vnode_commands_total{service="kv",command="GET",outcome="ok"}"#;
        let mut counts = Vec::new();
        eventually("the node to stop answering", || {
            let count = cluster.node(1).metric(answered)?;
            counts.push(count);
            (count >= 1032.0 && counts.ends_with(&[count; 10])).then_some(())
        });
        for _ in 0..400 {
            assert!(client.reply() == value.as_str().into());
        }
    });
}

fn oversized_mget(nodes: usize, scale: usize) {
    let Fixture {
        cluster,
        mut client,
        key,
        ..
    } = Fixture::new(nodes, scale);
    let keys = [key.as_str(); 1000];
    capped(&cluster, "oversized MGET", 128 / scale + SLACK_MIB, || {
        let reply = client.call(&[&["MGET"][..], &keys].concat());
        assert!(reply.is_error("TOOBIG"));
        let body = json!({ "args": keys[..] }).to_string();
        assert_eq!(cluster.node(1).post(&kv_route("mget"), &body).0, 413);
    });
}

fn long_reply(scale: usize) {
    let Fixture {
        cluster,
        mut client,
        key,
        value,
    } = Fixture::new(1, scale);
    capped(&cluster, "MGET of 200", 320 / scale + SLACK_MIB, || {
        let reply = client.call(&[vec!["MGET"], vec![&key; 200]].concat());
        assert!(reply == [value.as_str(); 200].into());
    });
}

#[test]
fn a_client_that_stops_reading_is_paused_at_the_output_buffer_limit_and_loses_no_reply() {
    unread_replies(1, SMALL);
    unread_replies(2, SMALL);
}

#[test]
fn an_oversized_mget_is_refused_without_buffering_its_values() {
    oversized_mget(1, SMALL);
    oversized_mget(2, SMALL);
}

#[test]
fn a_long_reply_is_sent_without_extra_copies_in_memory() {
    long_reply(SMALL);
}

#[test]
#[ignore = "soak"]
fn memory_stays_bounded_with_the_default_limits_and_one_megabyte_values() {
    long_reply(1);
    for nodes in [1, 2] {
        unread_replies(nodes, 1);
        oversized_mget(nodes, 1);
    }
}
