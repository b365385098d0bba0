//! Subscribers on any node receive the messages that a command publishes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use tests::eventually;
use tests::resp::{Client, Protocol, Reply, line};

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
fn client_list_shows_subscribers_and_their_backlog() {
    let cluster = couriers(1, &[]);
    let [mut admin, mut stalled, mut modern] = [(); 3].map(|()| cluster.node(1).client());
    modern.run("HELLO 3");
    modern.run("PSUBSCRIBE other*");
    assert!(
        modern
            .run("CLIENT INFO")
            .text()
            .contains("flags=P db=0 sub=0 psub=1")
    );
    modern.run("PUNSUBSCRIBE");
    assert!(
        modern
            .run("CLIENT INFO")
            .text()
            .contains("flags=N db=0 sub=0 psub=0")
    );

    stalled.run("SUBSCRIBE c");
    let publish = format!("PUBLISH c {}", "x".repeat(200_000));
    let listed = eventually("a backlog", || {
        admin.run(&publish);
        let listed = admin.run("CLIENT LIST TYPE pubsub").text().to_owned();
        (!listed.contains("omem=0")).then_some(listed)
    });
    assert_eq!(listed.lines().count(), 1, "{listed}");
    assert!(listed.contains("flags=P db=0 sub=1 psub=0"), "{listed}");
    assert_eq!(admin.run("CLIENT KILL TYPE pubsub"), Reply::Int(1));
    assert_eq!(modern.run("PING").text(), "PONG");
}

#[test]
fn a_subscriber_that_never_reads_is_disconnected_and_the_others_get_every_message() {
    let cluster = couriers(1, &[]);
    let node = cluster.node(1);
    let [_stalled, mut reading] = [(); 2].map(|()| {
        let mut client = node.client();
        client.run("SUBSCRIBE c");
        client
    });
    let say = format!("SAY k c {} 16", "x".repeat(60_000));
    eventually("the stalled subscriber to be dropped", || {
        // The publisher may be refused until the subscriber counts as stalled.
        let reply = node.client().run(&say);
        if reply.is_error("BUSY") {
            return None;
        }
        assert_eq!(reply, Reply::ok());
        (0..16).for_each(|_| assert_eq!(next(&mut reading)[2].len(), 60_000));
        (total(&cluster, "vnode_subscribers_dropped_total") == 1.0).then_some(())
    });
    await_total(&cluster, "vnode_subscriptions", 1.0);
}

#[test]
fn publishers_slow_down_for_a_subscriber_that_keeps_reading_on_any_node() {
    const MESSAGES: usize = 1200;
    let (cluster, text) = (couriers(2, &[]), "x".repeat(200_000));
    for command in [format!("PUBLISH c {text}"), format!("SAY k c {text} 1")] {
        std::thread::scope(|scope| {
            for node in cluster.nodes() {
                let mut subscriber = node.client();
                subscriber.run("SUBSCRIBE c");
                scope.spawn(move || {
                    for _ in 0..MESSAGES {
                        assert_eq!(next(&mut subscriber)[2].len(), 200_000);
                        std::thread::sleep(crate::strong::PACE);
                    }
                });
            }
            // Together, the messages are about twice what a subscriber's queue can hold.
            let (mut publisher, mut left) = (cluster.node(1).client(), MESSAGES);
            while left > 0 {
                let replies = publisher.pipeline(&vec![line(&command); left.min(20)]);
                left -= replies.iter().filter(|one| !one.is_error("BUSY")).count();
                assert_eq!(publisher.run("SAY other quiet word 1"), Reply::ok());
            }
        });
    }
    assert_eq!(total(&cluster, "vnode_subscribers_dropped_total"), 0.0);
}
