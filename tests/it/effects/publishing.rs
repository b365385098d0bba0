//! Subscribers on any node receive the messages that a command publishes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use tests::eventually;
use tests::resp::{Client, Protocol, Reply};

use super::{MODES, await_total, couriers, ok, total};

fn words(reply: Reply) -> Vec<String> {
    let word = |item| match item {
        Reply::Int(count) => count.to_string(),
        other => other.text(),
    };
    reply.items().into_iter().map(word).collect()
}

fn next(client: &mut Client) -> Vec<String> {
    words(client.reply())
}

#[test]
fn messages_published_by_commands_on_one_key_reach_subscribers_on_every_node_in_order() {
    for mode in MODES {
        let cluster = couriers(3, &["--consistency", mode]);
        let mut exact = cluster.node(1).client();
        assert_eq!(
            words(exact.run("SUBSCRIBE room:1")),
            ["subscribe", "room:1", "1"]
        );
        let mut pattern = cluster.node(2).client_in(Protocol::Resp3);
        pattern.run("PSUBSCRIBE room:*");
        let mut stream = TcpStream::connect(cluster.node(3).http).unwrap();
        write!(
            stream,
            "GET /v1/subscribe?pattern=room:? HTTP/1.0\r\nHost: localhost\r\n\r\n"
        )
        .unwrap();
        let mut events = BufReader::new(stream).lines().map(Result::unwrap);
        events.find(|line| line == ": subscribed").unwrap();

        ok(cluster.node(1), "SAY k ROOM:1 other 1");
        for nth in 0..20 {
            ok(cluster.node(1 + nth % 3), &format!("SAY k room:1 {nth} 1"));
        }
        for nth in (0..20).map(|nth| nth.to_string()) {
            assert_eq!(next(&mut exact), ["message", "room:1", &nth]);
            assert_eq!(next(&mut pattern), ["pmessage", "room:*", "room:1", &nth]);
            let event = events.find(|line| line.starts_with("data: ")).unwrap();
            assert_eq!(
                event,
                format!(r#"data: {{"channel":"room:1","message":"{nth}"}}"#)
            );
        }
    }
}

#[test]
fn a_subscribed_connection_behaves_as_in_redis() {
    let cluster = couriers(1, &[]);
    let mut client = cluster.node(1).client();
    assert_eq!(
        client.run("UNSUBSCRIBE").items()[1..],
        [Reply::Nil, Reply::Int(0)]
    );
    client.run("SUBSCRIBE a b");
    assert_eq!(next(&mut client), ["subscribe", "b", "2"]);
    assert!(client.run("NOTES k").is_error("ERR"));
    assert_eq!(words(client.run("PING")), ["pong", ""]);
    assert_eq!(words(client.run("UNSUBSCRIBE")), ["unsubscribe", "a", "1"]);
    assert_eq!(next(&mut client), ["unsubscribe", "b", "0"]);
    assert_eq!(client.run("NOTES k"), Reply::Nil);
    client.run("PSUBSCRIBE *");
    assert_eq!(client.run("RESET").text(), "RESET");
    assert_eq!(total(&cluster, "vnode_subscriptions"), 0.0);

    let mut library = cluster.node(1).redis();
    let mut subscription = library.as_pubsub();
    subscription.subscribe("a").unwrap();
    ok(cluster.node(1), "SAY k a hello 1");
    assert_eq!(
        subscription.get_message().unwrap().get_payload_bytes(),
        b"hello"
    );
}

#[test]
fn a_subscriber_that_never_reads_is_disconnected_and_delays_no_other_subscriber() {
    let cluster = couriers(1, &[]);
    let node = cluster.node(1);
    let [_stalled, mut reading] = [(); 2].map(|()| {
        let mut client = node.client();
        client.run("SUBSCRIBE c");
        client
    });
    let say = format!("SAY k c {} 16", "x".repeat(60_000));
    eventually("the stalled subscriber to be dropped", || {
        ok(node, &say);
        (0..16).for_each(|_| assert_eq!(next(&mut reading)[2].len(), 60_000));
        (total(&cluster, "vnode_subscribers_dropped_total") == 1.0).then_some(())
    });
    await_total(&cluster, "vnode_subscriptions", 1.0);
}
