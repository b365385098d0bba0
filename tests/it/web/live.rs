//! Live queries. `examples::poll` has them under faults.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::site::Site;
use tests::socket::Socket;
use tests::{Cluster, Node, PATIENCE, eventually};

use super::{assert_has, cluster_of, desk, host};
use crate::strong::{deploy, in_memory, retry};

fn parity(nodes: usize) -> Cluster {
    cluster_of(nodes, "parity-rust", &in_memory())
}

fn token(site: &Site, name: &str) -> Value {
    site.call("parity/LOGIN", &json!([name, "secret"])).json()["value"].take()
}

fn signed_in(site: &Site, token: &Value) -> Socket {
    let mut socket = Socket::open(site);
    socket.send(&json!({"auth": token}));
    socket
}

fn await_metric(node: &Node, name: &str, wanted: f64) {
    eventually(name, || (node.metric(name) == Some(wanted)).then_some(()));
}

#[track_caller]
fn assert_ends(message: &Value, code: &str) {
    assert!(
        message["error"]["code"] == code && message["end"] == true,
        "{message}"
    );
}

#[test]
fn a_client_sees_its_own_write_before_the_answer_and_those_of_others_soon() {
    let cluster = parity(3);
    let items = Vec::from_iter((0..12).map(|number| format!("item{number}")));
    let mut sockets = Vec::from_iter(cluster.nodes().map(|node| Socket::open(&Site::of(node))));
    let mut stocks = vec![0; items.len()];
    for socket in &mut sockets {
        assert_eq!(
            socket.watch(1, "parity/STOCKS", &json!([items])),
            json!({"id": 1, "value": stocks})
        );
    }
    for round in 0..72 {
        let (item, writer) = (round % items.len(), round / items.len() % 3);
        stocks[item] += 1;
        let messages =
            sockets[writer].call("parity/ADJUST", &json!([format!("stock:item{item}"), 1]));
        let answer = json!({"id": "call", "value": stocks[item]});
        assert_eq!(messages, [json!({"id": 1, "value": stocks}), answer]);
        for other in [1, 2] {
            assert_eq!(
                sockets[(writer + other) % 3].receive()["value"],
                json!(stocks)
            );
        }
    }
}

#[test]
fn equal_queries_run_once_for_all_watchers_and_stop_with_the_last() {
    let cluster = parity(1);
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    let tokens = [Value::Null, token(&site, "ada"), token(&site, "bob")];
    let mut sockets = Vec::from_iter(
        tokens
            .iter()
            .cycle()
            .take(60)
            .map(|one| signed_in(&site, one)),
    );
    for socket in &mut sockets {
        assert_eq!(
            socket.watch(1, "parity/stocks", &json!([["tea"]]))["value"],
            json!([0])
        );
    }
    assert_eq!(node.metric("vnode_live_queries"), Some(1.0));
    let before = node.metric("vnode_live_query_runs_total").unwrap();
    retry(node, "ADJUST stock:jam 1");
    retry(node, "ADJUST stock:tea 5");
    sockets
        .iter_mut()
        .for_each(|socket| socket.await_value(&json!([5])));
    assert_eq!(
        node.metric("vnode_live_query_runs_total"),
        Some(before + 1.0)
    );

    sockets.truncate(1);
    await_metric(node, "vnode_live_watches", 1.0);
    sockets[0].send(&json!({"id": 1, "cancel": true}));
    assert_eq!(
        sockets[0]
            .call("parity/ADJUST", &json!(["stock:tea", 1]))
            .len(),
        1
    );
    await_metric(node, "vnode_live_queries", 0.0);
}

#[test]
fn a_query_that_reads_the_user_is_answered_for_each_user_alone() {
    let cluster = parity(1);
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    let users = [json!("ada"), json!("bob"), Value::Null, json!("ada")];
    let mut sockets = users.clone().map(|user| {
        let token = user.as_str().map(|name| token(&site, name));
        let mut socket = signed_in(&site, &token.unwrap_or_default());
        assert_eq!(
            socket.watch(1, "parity/RECALL", &json!(["note:a"]))["value"],
            json!([null, user])
        );
        socket
    });
    retry(node, "JOT note:a text");
    for (socket, user) in sockets.iter_mut().zip(users) {
        assert_eq!(socket.receive()["value"], json!(["text", user]));
    }
    // The query that began as the first socket's user does not follow that socket's new one.
    sockets[0].send(&json!({"auth": token(&site, "eve")}));
    assert_eq!(sockets[0].receive()["value"], json!(["text", "eve"]));
    retry(node, "JOT note:a more");
    assert_eq!(sockets[3].receive()["value"], json!(["more", "ada"]));
    assert_eq!(sockets[0].receive()["value"], json!(["more", "eve"]));
}

#[test]
fn a_watch_needs_the_rights_of_a_call_and_ends_with_them() {
    let (node, site) = desk(&[]);
    let (key, mut socket) = (json!(["a"]), Socket::open(&site));
    for hidden in [
        "desk/COUNT",
        "desk/AWAIT_COUNT",
        "desk/ABSENT",
        "kv/GET",
        "absent/GET",
    ] {
        assert_ends(&socket.watch(1, hidden, &key), "NOTFOUND");
    }
    assert_ends(&socket.watch(1, "desk/WHO", &key), "UNAUTHORIZED");
    // A watch never writes, not even through a procedure.
    assert_ends(&socket.watch(1, "desk/ADD", &json!(["a", 1])), "INVALID");
    assert!(socket.watch(1, "desk/ADD_VIA", &json!(["a", 1]))["error"].is_object());
    assert_eq!(retry(&node, "COUNT a").int(), 0);

    let token =
        |seconds: u64| site.call("desk/TOKEN", &json!(["ada", seconds])).json()["value"].take();
    let mut socket = signed_in(&site, &token(3600));
    assert_eq!(socket.watch(1, "desk/WHO", &key)["value"], "ada");
    socket.send(&json!({"auth": null}));
    assert_ends(&socket.receive(), "UNAUTHORIZED");

    socket.send(&json!({"auth": token(3600)}));
    assert_eq!(socket.watch(2, "desk/WHO", &key)["value"], "ada");
    socket.send(&json!({"auth": token(2)}));
    assert_ends(&socket.receive(), "UNAUTHORIZED");
}

#[test]
fn a_watch_gets_no_more_values_once_its_origin_or_its_key_is_removed() {
    let cluster = parity(1);
    let (node, site, key) = (
        cluster.node(1),
        Site::of(cluster.node(1)),
        json!(["note:a"]),
    );
    let mut own = Socket::from_origin(&site, Some(&site.url));
    assert!(own.watch(1, "parity/RECALL", &key)["value"].is_array());
    let page = site.with("origin", "https://other.example");
    let upgrade = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "MDEyMzQ1Njc4OWFiY2RlZg=="),
    ];
    let page = upgrade
        .iter()
        .fold(page, |page, (name, value)| page.with(name, value));
    assert_eq!(page.get("/_vnode/socket").status, 403);
    // An origin that one service allows may open a socket, but not reach another service with it.
    deploy(node, "poll", &["--mount", "/poll"]);
    host(node, "service set poll --cors https://other.example");
    let mut foreign = Socket::from_origin(&site, Some("https://other.example"));
    assert_ends(&foreign.watch(1, "parity/RECALL", &key), "FORBIDDEN");
    assert_eq!(
        foreign.call("parity/ADJUST", &json!(["stock:a", 1]))[0]["error"]["code"],
        "FORBIDDEN"
    );

    host(node, "service set parity --cors https://other.example");
    let mut ada = signed_in(&site, &token(&site, "ada"));
    for socket in [&mut foreign, &mut ada] {
        assert!(socket.watch(1, "parity/RECALL", &key)["value"].is_array());
    }
    host(node, "service set parity --cors https://third.example");
    host(node, "secret remove parity VNODE_TOKEN_KEY");
    retry(node, "JOT note:a text");
    assert_ends(&foreign.receive(), "FORBIDDEN");
    assert_ends(&ada.receive(), "UNAUTHORIZED");
    assert_eq!(own.receive()["value"], json!(["text", null]));
}

#[test]
fn a_call_that_is_sent_again_with_its_key_applies_once() {
    let cluster = parity(2);
    let call =
        json!({"id": 1, "service": "parity", "call": "ADJUST", "args": ["stock:a", 1], "key": "k"});
    for node in cluster.nodes() {
        let mut socket = Socket::open(&Site::of(node));
        socket.send(&call);
        assert_eq!(socket.receive(), json!({"id": 1, "value": 1}));
    }
}

#[test]
fn a_client_that_does_not_read_skips_to_the_newest_value() {
    let cluster = parity(1);
    let (node, filler) = (cluster.node(1), "x".repeat(500_000));
    let mut sockets = [(); 2].map(|()| Socket::open(&Site::of(node)));
    for socket in &mut sockets {
        socket.watch(1, "parity/RECALL", &json!(["note:a"]));
    }
    let number = |message: Value| {
        message["value"][0].as_str().unwrap()[..3]
            .parse::<u32>()
            .unwrap()
    };
    let [mut fast, mut slow] = sockets;
    for round in 1..=100 {
        node.client()
            .call(&["JOT", "note:a", &format!("{round:03}{filler}")]);
        assert_eq!(number(fast.receive()), round);
    }
    let mut seen = vec![0];
    while seen.last() != Some(&100) {
        seen.push(number(slow.receive()));
    }
    assert!(seen.is_sorted() && seen.len() < 60, "{seen:?}");
}

#[test]
fn bad_messages_are_refused_and_leave_the_socket_usable() {
    let cluster = parity(1);
    let mut socket = Socket::open(&Site::of(cluster.node(1)));
    for message in [
        json!([]),
        json!({"id": 1}),
        json!({"id": 1, "watch": "STOCKS"}),
    ] {
        socket.send(&message);
        assert_has(&socket.receive()["error"]["message"].to_string(), "send {");
    }
    let long = json!([format!("note:{}", "x".repeat(9000))]);
    assert_ends(&socket.watch(0, "parity/RECALL", &long), "TOOBIG");
    for id in 0..256 {
        assert!(socket.watch(id, "parity/RECALL", &json!(["note:a"]))["value"].is_array());
    }
    assert_ends(
        &socket.watch(256, "parity/RECALL", &json!(["note:a"])),
        "TOOBIG",
    );
    // A guest's error is a value like any other: the watch goes on.
    let refused = socket.watch(0, "parity/RECALL", &json!(["stock:a"]));
    assert!(
        refused["error"].is_object() && refused["end"].is_null(),
        "{refused}"
    );
}

#[test]
fn server_sent_events_continue_until_the_node_stops() {
    let mut cluster = parity(1);
    let site = Site::of(cluster.node(1));
    assert_eq!(
        site.get("/_vnode/watch/parity/LEFT?args=%5B%22stock:a%22%5D")
            .status,
        404
    );
    assert_eq!(site.get("/_vnode/watch/parity/WHOAMI").status, 401);
    assert_eq!(
        site.get("/_vnode/watch/parity/RECALL?args=note").status,
        400
    );

    let mut stream = TcpStream::connect(site.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let path = "/_vnode/watch/parity/RECALL?args=%5B%22note:a%22%5D";
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    let mut events = lines.filter(|line| line.starts_with("data: "));
    assert_eq!(events.next().unwrap(), r#"data: {"value":[null,null]}"#);
    cluster
        .node(1)
        .client()
        .call(&["JOT", "note:a", "two\n\ndata: lines"]);
    assert_eq!(
        events.next().unwrap(),
        r#"data: {"value":["two\n\ndata: lines",null]}"#
    );

    let mut socket = Socket::open(&site);
    cluster.stop(1);
    assert_eq!((events.next(), socket.try_receive()), (None, None));
}
