//! Tests the chat example, a TypeScript guest, on three nodes.

use serde_json::Value;
use tests::resp::{Reply, line};
use tests::{Cluster, Node, arg, guest};

use crate::strong::{await_in_sync, retry};

/// The number of chat rooms, chosen so that every node is the primary for at least one room.
const ROOMS: i64 = 24;
/// The number of messages that a room keeps.
const HISTORY: i64 = 3;

fn chat_cluster() -> Cluster {
    let cluster = Cluster::of(3, &["--ring-size", "16"]);
    cluster.seated();
    let chat = guest("chat");
    let history = format!("history={HISTORY}");
    let deploy = ["service", "deploy", arg(&chat), "--set", &history];
    cluster.node(1).must(&deploy);
    await_in_sync(&cluster);
    cluster
}

/// Posts a message and asserts that it gets `id`. The idempotency token keeps a retry from posting
/// it twice.
fn say(node: &Node, room: i64, id: i64) {
    let command = format!("VNODE.WITH id {room}-{id} -- CHAT.SAY room{room} ann text{id}");
    assert_eq!(retry(node, &command), Reply::Int(id), "{command}");
}

fn texts(messages: Reply) -> Vec<String> {
    let text = |message: &Reply| {
        message
            .at("text")
            .expect("the message has a `text` field")
            .text()
    };
    messages.items().iter().map(text).collect()
}

#[test]
fn a_chat_message_reaches_subscribers_and_polling_clients_on_every_node() {
    let cluster = chat_cluster();
    let listen = |node: &Node| {
        let mut subscriber = node.client();
        let subscribed = subscriber.run("SUBSCRIBE chat:room0").items();
        assert_eq!(subscribed[0].text(), "subscribe");
        let mut poller = node.client();
        poller.send(&line("CHAT.POLL room0 0 0"));
        (subscriber, poller)
    };
    let listeners: Vec<_> = cluster.nodes().map(listen).collect();
    let timed_out = retry(cluster.node(2), "CHAT.POLL room0 0 50");
    assert_eq!(timed_out, Reply::Array(Vec::new()));

    say(cluster.node(1), 0, 1);
    for (mut subscriber, mut poller) in listeners {
        let push = subscriber.reply().items();
        assert_eq!([push[0].text(), push[1].text()], ["message", "chat:room0"]);
        let message: Value = serde_json::from_str(&push[2].text()).unwrap();
        assert_eq!(message["id"], 1);
        assert_eq!(message["author"], "ann");
        assert_eq!(message["text"], "text1");
        assert_eq!(texts(poller.reply()), ["text1"]);
    }
}

#[test]
fn chat_rooms_keep_their_latest_messages_when_a_node_is_killed() {
    let mut cluster = chat_cluster();
    for room in 0..ROOMS {
        for id in 1..=4 {
            say(cluster.node(1), room, id);
        }
    }
    cluster.kill(1);
    for room in 0..ROOMS {
        let history = |node| texts(retry(node, &format!("CHAT.HISTORY room{room}")));
        assert_eq!(history(cluster.node(2)), ["text4", "text3", "text2"]);
        say(cluster.node(2), room, 5);
        assert_eq!(history(cluster.node(3)), ["text5", "text4", "text3"]);
    }
}
