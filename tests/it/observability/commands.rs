//! Tests the slow log and hot key reporting.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, arg, eventually, guest};

use super::{SMALL, items};

fn node(flags: &[&str]) -> Node {
    Starter::new(&[&["--vnode", "kv"], SMALL, flags].concat()).start()
}

/// The commands in the node's slow log, oldest first.
fn slow_commands(node: &Node) -> Vec<String> {
    let entries = node.client().run("SLOWLOG GET -1").items();
    let command = |entry: Reply| {
        let words = entry.items().swap_remove(3).items();
        words.iter().map(Reply::text).collect::<Vec<_>>().join(" ")
    };
    entries.into_iter().rev().map(command).collect()
}

#[test]
fn slowlog_answers_as_redis_does_and_keeps_no_credentials() {
    let node = node(&["--slowlog-threshold", "0s", "--slowlog-entries-max", "5"]);
    let mut client = node.client();
    client.run("CLIENT SETNAME shop");
    client.run("AUTH ann secret");
    client.run("HELLO 2 AUTH ann secret");
    let replies = client.pipeline(&[line("SET k v"), line("SLOWLOG GET")]);
    let [entry] = &replies[1].clone().items()[..] else {
        panic!("{replies:?}");
    };
    let entry = entry.clone().items();
    let now = client.run("TIME").items()[0].text().parse::<i64>().unwrap();
    let address = client.stream().local_addr().unwrap().to_string();
    assert_eq!(entry[0].int(), 0);
    assert!((0..3600).contains(&(now - entry[1].int())) && entry[2].int() > 0);
    assert_eq!((entry[4].text(), entry[5].text()), (address, "shop".into()));

    client.run(&format!("SET k {}", "v".repeat(130)));
    client.send(b"GET inline\r\n");
    client.reply();
    client.run("VNODE.WITH R 1 -- GET with");
    node.post("/v1/services/kv/commands/get", r#"{"args": ["web"]}"#);
    client.call(&[&b"GET"[..], b"\x1b[2J"]);
    let long = format!("SET k {}... (2 more bytes)", "v".repeat(128));
    let kept = [&*long, "GET inline", "GET with", "get web", "GET \x1b[2J"];
    assert_eq!(slow_commands(&node), kept);

    let entries = &node.json("/v1/slowlog?limit=2")["entries"];
    assert_eq!((items(entries).len(), &entries[0]["id"]), (2, &5.into()));
    assert_eq!(entries[1]["client"], "http");
    let table = node.must(&["node", "slowlog"]);
    assert!(table.contains(r"GET \u001b[2J"), "{table}");

    assert_eq!(client.run("SLOWLOG LEN").int(), 5);
    assert_eq!(client.run("SLOWLOG GET 2").items().len(), 2);
    for wrong in ["GET -2", "GET x", "GET 1 2", "LEN 1", "DROP"] {
        assert!(client.run(&format!("SLOWLOG {wrong}")).is_error("ERR"));
    }
    assert_eq!(
        client.run("SLOWLOG HELP").items()[1].text(),
        "GET [<count>]"
    );
    assert_eq!(client.run("SLOWLOG RESET"), Reply::ok());
    assert_eq!(client.run("SLOWLOG LEN").int(), 0);
    assert_eq!(node.metric("vnode_slow_commands_total"), Some(6.0));
}

#[test]
fn the_slow_log_records_only_commands_that_reach_its_threshold() {
    let hostile = guest("hostile");
    let budget = ["--vnode", arg(&hostile), "--command-budget", "100ms"];
    for (threshold, logged) in [("50ms", &["HOSTILE.LOOP k"][..]), ("1h", &[])] {
        let node = node(&[&budget[..], &["--slowlog-threshold", threshold]].concat());
        assert!(node.client().run("HOSTILE.LOOP k").is_error("TIMEOUT"));
        assert_eq!(slow_commands(&node), logged);
    }
}

#[test]
fn the_hot_keys_of_one_node_can_be_listed_through_another_node() {
    let cluster = Cluster::of(2, SMALL);
    let mut client = cluster.node(1).client();
    let mut round = 0;
    eventually("two hot keys, in order", || {
        round += 1;
        let command = |nth: usize| match nth % 8 {
            0..4 => line("GET hot"),
            4 => line("VNODE.WITH R 1 -- INCR warm"),
            _ => line(&format!("GET cold:{round}:{nth}")),
        };
        client.pipeline(&(0..2000).map(command).collect::<Vec<_>>());
        let body = cluster.node(2).json("/v1/hot-keys");
        let name = |one: &serde_json::Value| format!("{} {}", one["service"], one["key"]);
        let names: Vec<_> = items(&body["keys"]).iter().map(name).collect();
        assert!(!names.iter().any(|name| name.contains("cold")), "{body}");
        let table = cluster.node(2).must(&["hot-keys"]);
        let is_shown = table.contains("PER SECOND") && table.contains("warm");
        (is_shown && names == [r#""kv" "hot""#, r#""counter" "warm""#]).then_some(())
    });
}
