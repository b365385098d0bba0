//! The keyed commands of the `kv` service.

use tests::Node;
use tests::resp::{Client, Protocol, Reply, line};
use vnode_ring::{ClientContext, Dot};

const BOTH: [Protocol; 2] = [Protocol::Resp2, Protocol::Resp3];

/// A sequence of the keyed commands with their expected replies, starting from an empty store.
fn script() -> Vec<(&'static str, Reply)> {
    let nil = Reply::Nil;
    let some_and_none = Reply::Array(vec!["1".into(), Reply::Nil, "2".into(), "1".into()]);
    vec![
        ("GET a", nil.clone()),
        ("SET a 1", Reply::ok()),
        ("PUT b 2", Reply::ok()),
        ("GET a", "1".into()),
        ("kv.get b", "2".into()),
        ("Kv.Get b", "2".into()),
        ("EXISTS a b c a", 3.into()),
        ("MGET a c b a", some_and_none),
        ("SET a 3", Reply::ok()),
        ("DELETE a", "3".into()),
        ("DELETE a", nil.clone()),
        ("GET a", nil),
        ("DEL a b b c", 1.into()),
        ("EXISTS b", 0.into()),
        ("KV.SET {t}x 1", Reply::ok()),
        ("SET {t}y 2", Reply::ok()),
        ("MGET {t}y {t}x", ["2", "1"].into()),
        ("DEL {t}x {t}y {t}z", 2.into()),
    ]
}

#[test]
fn keyed_kv_commands_return_the_expected_replies_in_resp2_and_resp3() {
    let node = Node::in_memory();
    for protocol in BOTH {
        let mut client = node.client_in(protocol);
        for (words, expected) in script() {
            assert_eq!(client.run(words), expected, "{protocol:?} {words}");
        }
    }
}

#[test]
fn a_pipeline_gets_the_same_replies_as_sequential_commands() {
    let node = Node::in_memory();
    for protocol in BOTH {
        let mut client = node.client_in(protocol);
        // Pipelining must not change the replies: commands on the same key run in order, and
        // multi-key commands wait for earlier commands.
        let commands: Vec<_> = script().iter().map(|(words, _)| line(words)).collect();
        let replies = client.pipeline(&commands);
        for (reply, (words, expected)) in replies.into_iter().zip(script()) {
            assert_eq!(reply, expected, "{protocol:?} {words}");
        }
    }
}

#[test]
fn a_missing_key_returns_the_null_type_of_the_negotiated_resp_version() {
    let node = Node::in_memory();
    let two = node.talk(b"GET a\r\nQUIT\r\n", |_| false);
    assert_eq!(String::from_utf8_lossy(&two), "$-1\r\n+OK\r\n");
    let three = node.talk(b"HELLO 3\r\nGET a\r\nQUIT\r\n", |_| false);
    assert!(
        three.ends_with(b"_\r\n+OK\r\n"),
        "{}",
        String::from_utf8_lossy(&three)
    );
}

#[test]
fn keys_and_values_are_binary_safe() {
    let node = Node::in_memory();
    let mut client = node.client();
    let all: Vec<u8> = (0..=255).collect();
    assert_eq!(client.call(&[b"SET", &all[..], &all[..]]), Reply::ok());
    assert_eq!(client.call(&[b"GET", &all[..]]), Reply::Bulk(all.clone()));
    assert_eq!(client.run("KEYS").items(), [Reply::Bulk(all.clone())]);
    assert_eq!(client.call(&[b"SET", &b"\r\n\0"[..], b""]), Reply::ok());
    assert_eq!(client.call(&[b"GET", &b"\r\n\0"[..]]), "".into());
    assert_eq!(client.call(&[b"DEL", &all[..], b"\r\n\0"]), 2.into());
}

#[test]
fn the_empty_string_is_a_valid_key() {
    let node = Node::in_memory();
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "", "nobody"]), Reply::ok());
    assert_eq!(client.call(&["GET", ""]), "nobody".into());
    assert_eq!(client.call(&["DEL", ""]), 1.into());
}

#[test]
fn keys_and_values_up_to_their_limits_are_stored_and_longer_ones_refused() {
    let node = Node::in_memory();
    let mut client = node.client();
    let key = |length| "k".repeat(length);
    assert_eq!(client.call(&["SET", &key(4096), "v"]), Reply::ok());
    assert_eq!(client.call(&["GET", &key(4096)]), "v".into());
    for command in ["SET", "PUT"] {
        let refused = client.call(&[command, &key(4097), "v"]);
        assert!(refused.is_error("TOOBIG"), "{command}: {refused:?}");
        let text = refused.text();
        assert!(text.contains("4097") && text.contains("4096"), "{text}");
    }
    assert!(
        client
            .call(&["VPUT", &key(4097), "v", ""])
            .is_error("TOOBIG")
    );
    let longest = "v".repeat(1 << 20);
    assert_eq!(client.call(&["SET", "big", &longest]), Reply::ok());
    assert_eq!(client.call(&["GET", "big"]), longest.as_str().into());
    assert_eq!(client.call(&["MGET", "big", "none"]).items().len(), 2);
    assert_eq!(
        client.run("DBSIZE"),
        2.into(),
        "refused writes must not be stored"
    );
}

#[test]
fn reading_or_deleting_an_oversized_key_is_refused_with_toobig() {
    let node = Node::in_memory();
    let mut client = node.client();
    let key = "k".repeat(4097);
    for command in ["GET", "DEL", "DELETE", "EXISTS", "MGET", "VGET"] {
        let reply = client.call(&[command, &key]);
        assert!(reply.is_error("TOOBIG"), "{command}: {reply:?}");
    }
    assert_eq!(client.run("PING"), Reply::Simple("PONG".into()));
}

#[test]
fn invalid_commands_get_the_same_errors_as_in_redis() {
    let node = Node::in_memory();
    let mut client = node.client();
    let arity = |name| format!("ERR wrong number of arguments for '{name}' command");
    let table = [
        ("GET", arity("get")),
        ("GET a b", arity("get")),
        ("kv.get", arity("kv.get")),
        ("SET a", arity("set")),
        ("PUT a 1 NX", arity("put")),
        ("DEL", arity("del")),
        ("MGET", arity("mget")),
        ("VPUT a 1", arity("vput")),
        ("KEYS a b", arity("keys")),
        ("SET a 1 EX", "ERR syntax error".into()),
        ("SET a 1 NX", "ERR syntax error".into()),
        ("SCAN", arity("scan")),
        ("SCAN x", "ERR invalid cursor".into()),
        ("SCAN -1", "ERR invalid cursor".into()),
        ("SCAN 0 COUNT", "ERR syntax error".into()),
        ("SCAN 0 COUNT 0", "ERR syntax error".into()),
        (
            "SCAN 0 COUNT x",
            "ERR value is not an integer or out of range".into(),
        ),
        (
            "NOPE a b",
            "ERR unknown command 'NOPE', with args beginning with: 'a' 'b' ".into(),
        ),
        (
            "kv.nope",
            "ERR unknown command 'kv.nope', with args beginning with: ".into(),
        ),
    ];
    for (words, expected) in table {
        assert_eq!(client.run(words), Reply::Error(expected), "{words}");
    }
    assert_eq!(client.run("DBSIZE"), 0.into());
}

/// Runs `VGET` and returns its causal context and its sorted values.
fn versions(client: &mut Client, key: &str) -> (String, Vec<String>) {
    let items = client.call(&["VGET", key]).items();
    let [context, values] = &items[..] else {
        panic!("{items:?}")
    };
    let mut values: Vec<_> = values.clone().items().iter().map(Reply::text).collect();
    values.sort();
    (context.text(), values)
}

#[test]
fn concurrent_writes_are_kept_as_siblings() {
    for protocol in BOTH {
        let node = Node::in_memory();
        let mut client = node.client_in(protocol);
        assert_eq!(versions(&mut client, "cart"), (String::new(), vec![]));
        let first = client.call(&["VPUT", "cart", "milk", ""]).text();
        assert_eq!(
            versions(&mut client, "cart"),
            (first.clone(), vec!["milk".into()])
        );
        client.call(&["VPUT", "cart", "bread", ""]);
        let (both, values) = versions(&mut client, "cart");
        assert_eq!(values, ["bread", "milk"]);
        assert_eq!(
            client.run("GET cart"),
            "bread".into(),
            "GET must return the latest sibling"
        );
        // This context covers only "milk", so "bread" survives.
        client.call(&["VPUT", "cart", "eggs", &first]);
        assert_eq!(versions(&mut client, "cart").1, ["bread", "eggs"]);
        let merged = client.call(&["VPUT", "cart", "all", &both]).text();
        assert_eq!(versions(&mut client, "cart").1, ["all", "eggs"]);
        // The context that `VPUT` returned covers its own value, but not "eggs", which the client
        // had not seen.
        let more = client.call(&["VPUT", "cart", "more", &merged]).text();
        assert_eq!(versions(&mut client, "cart").1, ["eggs", "more"]);
        client.call(&["VPUT", "cart", "most", &more]);
        assert_eq!(versions(&mut client, "cart").1, ["eggs", "most"]);
        assert_eq!(client.run("SET cart plain"), Reply::ok());
        assert_eq!(versions(&mut client, "cart").1, ["plain"]);
        assert_eq!(client.run("DEL cart"), 1.into());
        assert_eq!(versions(&mut client, "cart").1, [""; 0]);
    }
}

#[test]
fn the_context_returned_by_vput_is_valid_for_the_next_vput() {
    let node = Node::in_memory();
    let mut client = node.client();
    let mut context = String::new();
    for turn in 0..20 {
        let value = format!("v{turn}");
        context = client.call(&["VPUT", "k", &value, &context]).text();
        assert_eq!(versions(&mut client, "k"), (context.clone(), vec![value]));
    }
}

#[test]
fn vput_refuses_a_malformed_causal_context_and_stores_nothing() {
    let node = Node::in_memory();
    let mut client = node.client();
    for context in ["no hex", "0", "00ff", "ffffffff", &"ff".repeat(2000)] {
        let reply = client.call(&["VPUT", "k", "v", context]);
        assert!(reply.is_error("ERR"), "{context}: {reply:?}");
    }
    assert_eq!(client.run("EXISTS k"), 0.into());
}

/// `VPUT` must refuse another key's causal context, because that context could overwrite values
/// that the client has never seen.
#[test]
fn vput_refuses_the_causal_context_of_another_key() {
    let node = Node::in_memory();
    let mut client = node.client();
    // The tag puts both keys in one partition, so they share an actor and its sequence numbers.
    for key in ["{tag}a", "{tag}b"] {
        assert_eq!(client.call(&["SET", key, "v"]), Reply::ok());
    }
    let of_b = client.run("VGET {tag}b").items()[0].text();
    let reply = client.call(&["VPUT", "{tag}a", "lost", &of_b]);
    assert!(reply.is_error("ERR"), "{reply:?}");
    assert_eq!(versions(&mut client, "{tag}a").1, ["v"]);
}

/// A client could forge a causal context with sequence numbers that have not been issued yet. That
/// context would supersede future writes that the client has never seen.
#[test]
fn a_causal_context_that_covers_future_writes_is_refused() {
    let node = Node::in_memory();
    let mut client = node.client();
    assert_eq!(client.run("SET k v"), Reply::ok());
    let given = client.run("VGET k").items()[0].text();
    let bytes = |hex: &str| u8::from_str_radix(hex, 16).unwrap();
    let token: Vec<u8> = given
        .as_bytes()
        .chunks(2)
        .map(|pair| bytes(std::str::from_utf8(pair).unwrap()))
        .collect();
    let mut seen = ClientContext::from_token(&token, b"k").unwrap();
    let actor = seen.context.dots().next().unwrap().actor;
    seen.context.insert(Dot {
        actor,
        seq: u64::MAX,
    });
    let forged: String = seen
        .to_token(b"k")
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let reply = client.call(&["VPUT", "k", "lost", &forged]);
    assert!(
        reply.is_error("ERR") && reply.text().contains("not made yet"),
        "{reply:?}"
    );
    assert_eq!(client.run("GET k"), "v".into());
    assert!(matches!(
        client.call(&["VPUT", "k", "new", &given]),
        Reply::Bulk(_)
    ));
}

#[test]
fn keys_of_one_service_are_invisible_to_other_services() {
    let node = Node::in_memory();
    let mut client = node.client();
    assert_eq!(client.run("SET k text"), Reply::ok());
    assert_eq!(client.run("INCR k"), 1.into());
    assert_eq!(client.run("GET k"), "text".into());
    assert_eq!(client.run("CLEAR"), Reply::ok());
    assert_eq!(client.run("COUNT k"), 1.into());
}
