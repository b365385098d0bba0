//! Tests that every value that a write accepts can be read back.

use serde_json::{Value, json};
use tests::resp::{Protocol, Reply, line};
use tests::{Cluster, Node, Starter};

use super::{MEMORY, key_on, kv_route};

#[test]
fn a_maximum_size_value_is_readable_through_a_peer_over_resp_and_http() {
    let sizes = ["--value-bytes-max", "8MiB", "--reply-bytes-max", "9MiB"];
    let buffer = ["--output-buffer-bytes-max", "16KiB"];
    let cluster = Cluster::of(2, &[MEMORY, &sizes, &buffer].concat());
    let mut client = cluster.node(1).client();
    let key = key_on(&mut client, "kv", |nodes| nodes[0] == 2);
    let value = "v".repeat(8 << 20);
    assert_eq!(client.call(&["SET", &key, &value]), Reply::ok());
    let replies = client.pipeline(&vec![line(&format!("GET {key}")); 3]);
    assert!(replies.iter().all(|reply| reply.text() == value));
    assert!(client.call(&["MGET", &key, &key]) == [value.as_str(); 2].into());
    assert!(client.call(&["VGET", &key]).items()[1] == [value.as_str()].into());
    let body = json!({ "args": [key] }).to_string();
    let (_, answer) = cluster.node(1).post(&kv_route("get"), &body);
    assert!(
        answer == format!(r#"{{"value":"{value}"}}"#),
        "{answer:.200}"
    );
}

#[test]
fn a_large_mget_reply_has_the_same_values_over_resp2_resp3_and_http() {
    let node = Node::in_memory();
    let value = "\"v".repeat(100_000);
    assert_eq!(node.client().call(&["SET", "k", &value]), Reply::ok());
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let items = node.client_in(protocol).run("MGET k none k").items();
        assert!(items == [value.as_str().into(), Reply::Nil, value.as_str().into()]);
    }
    for trace in [false, true] {
        let body = json!({ "args": ["k", "none", "k"], "trace": trace }).to_string();
        let answer: Value = serde_json::from_str(&node.post(&kv_route("mget"), &body).1).unwrap();
        assert!(answer["value"] == json!([value, null, value]));
        assert_eq!(answer["replicas"].is_array(), trace);
    }
}

#[test]
fn a_json_body_may_start_with_a_byte_order_mark() {
    let node = Node::in_memory();
    let body = "\u{feff}{\"args\":[\"k\",\"v\"]}";
    assert_eq!(node.post(&kv_route("set"), body).0, 200);
    assert_eq!(node.client().run("GET k"), "v".into());
}

#[test]
fn a_put_is_refused_if_another_sibling_would_make_the_object_too_large_to_read() {
    let node = Starter::three(&[]).start();
    let mut client = node.client();
    let mut put =
        |n: u8, context: &str| client.call(&["VPUT", "k", &n.to_string().repeat(1 << 20), context]);
    for n in 0..4 {
        assert!(matches!(put(n, ""), Reply::Bulk(_)));
    }
    assert!(put(4, "").is_error("TOOBIG"));
    // With its RESP framing, this reply is longer than `reply_bytes_max`.
    let mut read = node.client().run("VGET k").items();
    assert_eq!(read.remove(1).items().len(), 4);
    assert!(matches!(put(5, &read[0].text()), Reply::Bulk(_)));
}
