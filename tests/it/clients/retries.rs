//! Tests that no write is applied twice when a client retries the way go-redis does, and that
//! metrics count refused commands.

use serde_json::json;
use tempfile::NamedTempFile;
use tests::resp::{Client, Reply, line};
use tests::{Cluster, Starter, arg, eventually};

use super::{MEMORY, key_on, kv_route, led_by, send_signal, take_down};

/// Sends a pipeline, and resends it up to three times while its first reply is a retryable error.
fn like_go_redis(client: &mut Client, commands: &[String]) -> Vec<Reply> {
    let commands: Vec<_> = commands.iter().map(|command| line(command)).collect();
    let retried = ["NOREPLICAS", "CLUSTERDOWN", "TRYAGAIN", "LOADING"];
    let mut replies = client.pipeline(&commands);
    for _ in 0..3 {
        if retried.iter().any(|word| replies[0].is_error(word)) {
            replies = client.pipeline(&commands);
        }
    }
    replies
}

/// Starts two nodes with `pr = pw = 2` and kills one of them. Returns the cluster, a key that can
/// no longer reach its quorum, and a key that still can.
fn degraded(service: &str) -> (Cluster, String, String) {
    let config = NamedTempFile::new().unwrap();
    std::fs::write(&config, format!("[service.{service}]\npr = 2\npw = 2\n")).unwrap();
    let mut cluster = Cluster::of(2, &[MEMORY, &["--config", arg(&config.path())]].concat());
    let mut client = cluster.node(1).client();
    let here = |nodes: &[usize]| nodes.iter().filter(|node| **node == 1).count();
    let refused = key_on(&mut client, service, |nodes| here(nodes) == 1);
    let served = key_on(&mut client, service, |nodes| here(nodes) == 2);
    take_down(&mut cluster, 2);
    (cluster, refused, served)
}

#[test]
fn a_write_that_misses_its_quorum_times_out_and_is_applied_at_most_once() {
    let cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let key = key_on(&mut client, "counter", led_by(2));
    send_signal("STOP", cluster.node(3));
    let write = format!("VNODE.WITH PW 3 TIMEOUT 300 -- INCR {key}");
    let reply = like_go_redis(&mut client, &[write]).remove(0);
    let count = eventually("a read to succeed without node3", || {
        match client.run(&format!("COUNT {key}")) {
            Reply::Error(_) => None,
            count => Some(count.int()),
        }
    });
    // On a slow machine node3 may already be marked down, in which case the write never runs.
    let applied_max = i64::from(reply.is_error("TIMEOUT"));
    assert!(count <= applied_max, "counted {count} after {reply:?}");
}

#[test]
fn a_pipeline_gets_a_retryable_error_only_if_none_of_its_commands_wrote() {
    let (cluster, refused, served) = degraded("counter");
    let mut client = cluster.node(1).client();
    let (refusal, write) = (format!("INCR {refused}"), format!("INCR {served}"));
    let read = format!("COUNT {served}");
    let pipelines = [
        vec![refusal.clone(), write.clone()],
        vec![format!("COUNT {refused}"), write.clone()],
        vec![format!("VNODE.WITH W 2 -- {refusal}"), write.clone()],
        vec![refusal.clone(), format!("VNODE.WITH W 2 -- {write}")],
        [vec![refusal.clone(); 5000], vec![write.clone()]].concat(),
    ];
    for (count, pipeline) in (1..).zip(pipelines) {
        let replies = like_go_redis(&mut client, &pipeline);
        assert!(replies[0].is_error("TIMEOUT"), "{count}: {:?}", replies[0]);
        assert_eq!(client.run(&read), Reply::Int(count));
    }
    let harmless = like_go_redis(&mut client, &[refusal.clone(), read, refusal.clone()]);
    assert!(harmless[0].is_error("NOREPLICAS"), "{harmless:?}");
    let not_first = like_go_redis(&mut client, &[write, refusal]);
    assert!(not_first[1].is_error("NOREPLICAS"), "{not_first:?}");
}

#[test]
fn a_partially_applied_multi_key_write_returns_a_timeout_error() {
    let (cluster, refused, served) = degraded("kv");
    let node = cluster.node(1);
    let mut client = node.client();
    assert_eq!(client.call(&["SET", &served, "v"]), Reply::ok());
    for (command, word) in [
        (["MGET", &refused, &served], "NOREPLICAS"),
        (["DEL", &refused, &refused], "NOREPLICAS"),
        (["DEL", &refused, &served], "TIMEOUT"),
    ] {
        let reply = client.call(&command);
        assert!(reply.is_error(word), "{command:?}: {reply:?}");
    }
    assert_eq!(client.call(&["GET", &served]), Reply::Nil);
    let body = json!({ "args": [served, refused] }).to_string();
    assert_eq!(node.post(&kv_route("del"), &body).0, 504);
    let sloppy = format!("VNODE.WITH PR 0 PW 0 -- SET {refused} v");
    assert_eq!(client.run(&sloppy), Reply::ok());
    let cleared = client.run("VNODE.WITH PARTIAL -- CLEAR");
    assert!(cleared.is_error("TIMEOUT"), "{cleared:?}");
}

#[test]
fn command_outcome_metrics_match_the_replies_to_clients() {
    let (cluster, refused, served) = degraded("kv");
    let node = cluster.node(1);
    let mut client = node.client();
    for key in [&refused, &refused, &served] {
        client.run(&format!("SET {key} v"));
        client.run(&format!("VNODE.TRACE SET {key} v"));
        node.post(&kv_route("set"), &json!({ "args": [key, "v"] }).to_string());
    }
    client.call(&["SET", &"k".repeat(5000), "v"]);
    client.call(&["DEL", &served, &refused]);
    for (command, outcome, count) in [
        ("SET", "ok", 3.0),
        ("SET", "error", 7.0),
        ("DEL", "ok", 0.0),
        ("DEL", "timeout", 1.0),
    ] {
        let labels = format!(r#"service="kv",command="{command}",outcome="{outcome}""#);
        let counted = node.metric(&format!("vnode_commands_total{{{labels}}}"));
        assert_eq!(counted, Some(count), "{labels}");
    }
}

#[test]
fn a_per_request_timeout_may_exceed_the_default_timeout() {
    let short = ["--request-timeout", "1ms", "--coverage-timeout", "1ms"];
    let node = Starter::three(&short).start();
    let mut client = node.client();
    let value = "v".repeat(1 << 20);
    let mut patiently = |command: &[&str]| {
        client.call(
            &[
                &["VNODE.WITH", "DW", "3", "TIMEOUT", "60000", "--"],
                command,
            ]
            .concat(),
        )
    };
    for n in 0..8 {
        assert_eq!(patiently(&["SET", &format!("k{n}"), &value]), Reply::ok());
    }
    assert_eq!(patiently(&["VALUES"]).items().len(), 8);
    let body = json!({ "args": ["k", value], "dw": 3, "timeout_ms": 60_000 });
    assert_eq!(node.post(&kv_route("set"), &body.to_string()).0, 200);
}
