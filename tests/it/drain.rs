//! Graceful shutdown: the node refuses new work, finishes requests in flight, and exits with code
//! 0.

use std::io::Write;

use tests::resp::{Client, Reply, line};
use tests::{Node, Starter, eventually, text};

/// Starts a node that cannot finish draining, because a client has not read its replies.
fn busy() -> (Node, Client, String) {
    let flags = ["--storage", "memory", "--drain-timeout", "10m"];
    let node = Starter::three(&flags).start();
    let value = "v".repeat(1 << 20);
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "big", &value]), Reply::ok());
    client.send(&line("GET big").repeat(20));
    let counter = r#"vnode_commands_total{service="kv",command="GET",outcome="ok"}"#;
    eventually("all 20 GETs to be executed", || {
        (node.metric(counter)? == 20.0).then_some(())
    });
    (node, client, value)
}

fn is_draining(node: &Node) -> bool {
    node.get("/readyz").0 == 503
}

#[test]
fn an_idle_node_exits_promptly_with_code_zero() {
    for _ in 0..3 {
        let node = Node::in_memory();
        let mut client = node.client();
        assert_eq!(client.run("SET k v"), Reply::ok());
        let ended = node.terminate();
        assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
        assert_eq!(client.try_reply(), None);
    }
}

#[test]
fn a_draining_node_is_live_but_not_ready_and_refuses_commands() {
    let (mut node, mut client, value) = busy();
    let mut idle = node.client();
    assert_eq!(idle.run("PING"), Reply::Simple("PONG".into()));
    node.ask_to_end();
    eventually("the node to start draining", || {
        is_draining(&node).then_some(())
    });
    let (status, body) = node.get("/readyz");
    assert_eq!(status, 503);
    assert!(
        body.contains("[-]draining failed") && body.ends_with("not ready\n"),
        "{body}"
    );
    assert_eq!(node.get("/healthz").0, 200);
    assert_eq!(node.metric("vnode_ready"), Some(0.0));
    let status = node.json("/v1/status");
    assert_eq!(status["verdict"], "down");
    assert_eq!(status["problems"][0]["code"], "draining");
    for key in ["code", "text", "since", "hint"] {
        assert!(status["problems"][0][key].is_string(), "{key}: {status}");
    }
    let said = node.cli(&["status"]);
    assert_eq!(said.status.code(), Some(3), "{}", text(&said));
    assert!(text(&said).starts_with("DOWN"), "{}", text(&said));
    let (status, body) = node.post("/v1/services/kv/commands/set", r#"{"args": ["k", "v"]}"#);
    assert_eq!(status, 503, "{body}");
    assert!(body.contains("TRYAGAIN"), "{body}");
    assert!(!node.has_ended());
    for turn in 0..20 {
        assert_eq!(client.reply(), value.as_str().into(), "{turn}");
    }
    assert_eq!(
        client.try_reply(),
        None,
        "the connection must close after its last reply"
    );
    assert_eq!(node.ended().status.code(), Some(0));
}

#[test]
fn the_cli_can_drain_a_node() {
    let node = Node::in_memory();
    let said = node.cli(&["node", "drain"]);
    assert!(said.status.success(), "{}", text(&said));
    assert_eq!(node.ended().status.code(), Some(0));
}

#[test]
fn node_stops_after_the_drain_timeout_even_if_a_client_has_not_read_its_replies() {
    let node = Starter::three(&["--storage", "memory", "--drain-timeout", "200ms"]).start();
    let value = "v".repeat(1 << 20);
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "big", &value]), Reply::ok());
    client.send(&line("GET big").repeat(20));
    assert_eq!(node.terminate().status.code(), Some(0));
}

#[test]
fn writes_acknowledged_before_a_drain_survive_it() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    // The sync interval is so long that only the drain flushes the writes to disk.
    let flags = ["--sync", "interval", "--sync-interval", "10m"];
    let node = Starter::three(&flags).data(&data).start();
    let mut client = node.client();
    let commands: Vec<_> = (0..500).map(|n| line(&format!("SET k{n} {n}"))).collect();
    assert_eq!(client.pipeline(&commands), vec![Reply::ok(); 500]);
    let ended = node.terminate();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
    let node = Starter::three(&[]).data(&data).start();
    let mut client = node.client();
    for n in 0..500 {
        assert_eq!(
            client.run(&format!("GET k{n}")),
            n.to_string().as_str().into()
        );
    }
}

#[test]
fn a_draining_node_acknowledges_exactly_the_pipelined_writes_that_it_applied() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let node = Starter::three(&[]).data(&data).start();
    let mut client = node.client();
    let mut writer = client.stream().try_clone().unwrap();
    let writing = std::thread::spawn(move || {
        let commands: Vec<_> = (0..200_000)
            .map(|n| line(&format!("SET k{n} {n}")))
            .collect();
        // Ignore the error: the node exits during this write.
        drop(writer.write_all(&commands.concat()));
    });
    let mut acknowledged = 0;
    for _ in 0..1000 {
        assert_eq!(client.reply(), Reply::ok());
        acknowledged += 1;
    }
    node.ask_to_end();
    while let Some(reply) = client.try_reply() {
        if reply == Reply::ok() {
            acknowledged += 1;
        } else {
            assert!(reply.is_error("TRYAGAIN"), "{reply:?}");
        }
    }
    writing.join().unwrap();
    assert_eq!(node.ended().status.code(), Some(0));
    let node = Starter::three(&[]).data(&data).start();
    let mut client = node.client();
    assert_eq!(
        client.run("DBSIZE").int(),
        acknowledged,
        "every applied write must have been acknowledged"
    );
    assert_eq!(
        client.run(&format!("EXISTS k{}", acknowledged - 1)),
        1.into()
    );
}
