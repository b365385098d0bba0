//! Pipelining: replies keep request order and commands on one key run in order, however the bytes
//! are split.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRunner};
use tests::resp::{Client, Reply, encode, line};
use tests::{Node, Starter};

#[test]
fn each_pipelined_read_of_a_key_sees_the_preceding_write() {
    let node = Node::in_memory();
    let mut client = node.client();
    let mut commands = Vec::new();
    for turn in 0..500 {
        commands.push(line(&format!("SET k {turn}")));
        commands.push(line("GET k"));
    }
    let replies = client.pipeline(&commands);
    for (turn, pair) in replies.chunks(2).enumerate() {
        assert_eq!(pair, [Reply::ok(), turn.to_string().as_str().into()]);
    }
}

/// Several pipelined commands can run in one guest call. Within that call, a later write to a key
/// replaces an earlier one.
#[test]
fn pipelined_commands_on_few_keys_behave_as_if_sent_one_by_one() {
    for n in ["1", "3"] {
        let node = Starter::three(&["--storage", "memory", "--ring-size", "8", "--n", n]).start();
        let mut client = node.client();
        let mut kept = BTreeMap::new();
        let step = (0_usize..10, 0_usize..3);
        let steps = proptest::collection::vec(step, 1..300);
        let mut random = TestRunner::deterministic();
        for _ in 0..60 {
            let steps = steps.new_tree(&mut random).unwrap().current();
            let (mut commands, mut expected) = (Vec::new(), Vec::new());
            for (nth, (what, key)) in steps.into_iter().enumerate() {
                let key = format!("{{k}}{key}");
                let (command, reply) = match what {
                    0..=6 => {
                        kept.insert(key.clone(), nth.to_string());
                        (format!("SET {key} {nth}"), Reply::ok())
                    }
                    7 | 8 => {
                        let value = kept
                            .get(&key)
                            .map_or(Reply::Nil, |value| value.as_str().into());
                        (format!("GET {key}"), value)
                    }
                    _ => {
                        let was = kept.remove(&key).is_some();
                        (format!("DEL {key}"), Reply::Int(was.into()))
                    }
                };
                commands.push(line(&command));
                expected.push(reply);
            }
            assert_eq!(client.pipeline(&commands), expected);
            let live = i64::try_from(kept.len()).unwrap();
            assert_eq!(client.run("DBSIZE"), Reply::Int(live));
        }
    }
}

#[test]
fn a_pipelined_hello_changes_the_protocol_only_for_later_commands() {
    let node = Node::in_memory();
    let client = node.client();
    let mut stream = client.stream();
    stream
        .write_all(b"GET none\r\nHELLO 3\r\nGET none\r\nHELLO 2\r\nGET none\r\nQUIT\r\n")
        .unwrap();
    let mut said = Vec::new();
    stream.read_to_end(&mut said).unwrap();
    let said = String::from_utf8(said).unwrap();
    assert!(said.starts_with("$-1\r\n%"), "{said}");
    let nils: Vec<_> = said
        .split("\r\n")
        .filter(|line| matches!(*line, "$-1" | "_"))
        .collect();
    assert_eq!(nils, ["$-1", "_", "$-1"]);
}

#[test]
fn input_after_quit_does_not_drop_earlier_replies() {
    let node = Node::in_memory();
    let mut client = node.client();
    let value = "v".repeat(1 << 20);
    assert_eq!(client.call(&["SET", "big", &value]), Reply::ok());
    let gets = line("GET big").repeat(8);
    client.send(&[gets, line("QUIT"), line("PING").repeat(5000)].concat());
    for turn in 0..8 {
        assert_eq!(client.reply(), value.as_str().into(), "{turn}");
    }
    assert_eq!(client.reply(), Reply::ok());
    assert_eq!(client.try_reply(), None);
}

#[test]
fn pipelined_commands_of_different_kinds_are_answered_in_request_order() {
    let node = Node::in_memory();
    let mut client = node.client();
    let mut commands = Vec::new();
    for turn in 0..100 {
        commands.extend([
            line(&format!("SET k{turn} {turn}")),
            line(&format!("ECHO {turn}")),
            line(&format!("GET k{turn}")),
            line(&format!("MGET k0 k{turn} none")),
            line("INCR turns"),
            line("NOPE"),
            line("DBSIZE"),
            line("GET"),
            line(&format!("PING.PING {turn}")),
            line("EXISTS k0 k0"),
        ]);
    }
    let replies = client.pipeline(&commands);
    for (turn, replies) in replies.chunks(10).enumerate() {
        let (number, text) = (i64::try_from(turn).unwrap(), turn.to_string());
        let text: Reply = text.as_str().into();
        assert_eq!(replies[0], Reply::ok());
        assert_eq!(replies[1], text);
        assert_eq!(replies[2], text);
        assert_eq!(replies[3], Reply::Array(vec!["0".into(), text, Reply::Nil]));
        assert_eq!(replies[4], Reply::Int(number + 1));
        assert!(replies[5].text().starts_with("ERR unknown command 'NOPE'"));
        assert_eq!(replies[6], Reply::Int(number + 1));
        assert!(
            replies[7]
                .text()
                .starts_with("ERR wrong number of arguments")
        );
        assert_eq!(replies[8].clone().items()[1], Reply::Int(number + 1));
        assert_eq!(replies[9], 2.into());
    }
}

#[test]
fn a_pipeline_of_a_hundred_thousand_commands_is_fully_answered() {
    const COMMANDS: i64 = 100_000;
    let node = Node::in_memory();
    let client = node.client();
    let mut writer = client.stream().try_clone().unwrap();
    let mut client = client;
    // Send from another thread: the node stops reading when its replies are not read.
    let sender = std::thread::spawn(move || {
        let all = line("INCR n").repeat(usize::try_from(COMMANDS).unwrap());
        writer.write_all(&all).unwrap();
    });
    for expected in 1..=COMMANDS {
        assert_eq!(client.reply(), Reply::Int(expected));
    }
    sender.join().unwrap();
}

#[test]
fn commands_sent_byte_by_byte_are_parsed_correctly() {
    let node = Node::in_memory();
    let mut client = node.client();
    let all = [
        line("SET k v"),
        line("GET k"),
        b"MGET k \"k\" none\r\n".to_vec(),
        line("INCR n"),
        line("DBSIZE"),
        b"*0\r\n\r\nPING\r\n".to_vec(),
    ];
    for byte in all.concat() {
        client.send(&[byte]);
    }
    let expected = [
        Reply::ok(),
        "v".into(),
        Reply::Array(vec!["v".into(), "v".into(), Reply::Nil]),
        1.into(),
        1.into(),
        Reply::Simple("PONG".into()),
    ];
    for expected in expected {
        assert_eq!(client.reply(), expected);
    }
}

#[test]
fn a_client_that_half_closes_still_gets_all_its_replies() {
    let node = Node::in_memory();
    // Half-close as `printf … | nc` does. Repeat many times, because the close races with the
    // replies.
    for turn in 0..300 {
        let mut client = node.client();
        let commands: Vec<_> = (0..50).map(|n| line(&format!("SET k{n} {turn}"))).collect();
        client.send(&commands.concat());
        client.stream().shutdown(std::net::Shutdown::Write).unwrap();
        for n in 0..50 {
            assert_eq!(
                client.try_reply(),
                Some(Reply::ok()),
                "turn {turn}, command {n}"
            );
        }
        assert_eq!(client.try_reply(), None);
    }
}

#[test]
fn commands_beyond_the_pipeline_limit_wait_and_are_not_lost() {
    let node = Starter::three(&["--storage", "memory", "--pipeline-commands-max", "3"]).start();
    let mut client = node.client();
    let commands: Vec<_> = (0..300).map(|n| line(&format!("SET k{n} v"))).collect();
    assert_eq!(client.pipeline(&commands), vec![Reply::ok(); 300]);
    assert_eq!(client.run("DBSIZE"), 300.into());
}

/// Generates a command whose reply depends only on the commands before it.
fn command() -> impl Strategy<Value = Vec<u8>> {
    let key = || {
        prop_oneof![
            Just(b"a".to_vec()),
            Just(b"{t}1".to_vec()),
            Just(b"{t}2".to_vec()),
            Just(b"\r\n$3\r\n".to_vec()),
            proptest::collection::vec(any::<u8>(), 0..12),
        ]
    };
    let value = || {
        prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..40),
            (0..30_000_usize).prop_map(|length| vec![b'v'; length]),
        ]
    };
    let word = |name: &'static str| Just(name.as_bytes().to_vec());
    prop_oneof![
        3 => (key(), value()).prop_map(|(k, v)| encode(&[b"SET".to_vec(), k, v])),
        3 => key().prop_map(|k| encode(&[b"GET".to_vec(), k])),
        1 => (key(), key()).prop_map(|(a, b)| encode(&[b"DEL".to_vec(), a, b])),
        1 => (key(), key()).prop_map(|(a, b)| encode(&[b"MGET".to_vec(), a, b])),
        1 => (key(), key()).prop_map(|(a, b)| encode(&[b"EXISTS".to_vec(), a, b])),
        1 => value().prop_map(|v| encode(&[b"ECHO".to_vec(), v])),
        1 => prop_oneof![word("DBSIZE"), word("KEYS"), word("PING"), word("GET"), word("NOPE"), word("CLEAR")]
            .prop_map(|name| encode(&[name])),
        1 => Just(b"SET inline \"a\\x00b\"\r\n".to_vec()),
        1 => Just(b"*-1\r\n\r\n*0\r\nexists inline\n".to_vec()),
        1 => Just(b"HELLO 3\r\n".to_vec()),
        1 => Just(b"HELLO 2\r\n".to_vec()),
    ]
}

/// Sends `pieces` one at a time on a new connection, and returns all the replies.
fn replies_to(node: &Node, pieces: &[&[u8]]) -> Vec<Reply> {
    let mut other = node.client();
    assert_eq!(other.run("CLEAR"), Reply::ok());
    let mut client: Client = node.client();
    let mut writer = client.stream().try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for piece in pieces {
                writer.write_all(piece).unwrap();
                // A round trip on another connection gives the node time to read this piece before
                // the next one is sent.
                assert_eq!(other.run("PING"), Reply::Simple("PONG".into()));
            }
            writer.write_all(b"ECHO end-of-this-run\r\n").unwrap();
        });
        let mut replies = Vec::new();
        loop {
            // Reduce `HELLO` replies to the server name, because they contain the connection's id.
            let reply = match client.reply() {
                map @ Reply::Map(_) => Reply::Simple(map.at("server").unwrap().text()),
                Reply::Array(items) if items.first() == Some(&"server".into()) => items[1].clone(),
                reply => reply,
            };
            if reply == "end-of-this-run".into() {
                return replies;
            }
            replies.push(reply);
        }
    })
}

#[test]
fn replies_are_the_same_however_the_request_bytes_are_split() {
    let node = Node::in_memory();
    let sequences = (
        proptest::collection::vec(command(), 1..40),
        proptest::collection::vec(any::<prop::sample::Index>(), 0..12),
    );
    let config = Config {
        cases: 48,
        failure_persistence: None,
        ..Config::default()
    };
    let outcome = TestRunner::new(config).run(&sequences, |(commands, cuts)| {
        let bytes = commands.concat();
        let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let pieces: Vec<&[u8]> = cuts.windows(2).map(|cut| &bytes[cut[0]..cut[1]]).collect();
        let (whole, cut) = (replies_to(&node, &[&bytes]), replies_to(&node, &pieces));
        prop_assert_eq!(whole, cut);
        Ok(())
    });
    outcome.unwrap();
}
