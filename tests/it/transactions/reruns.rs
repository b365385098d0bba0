//! Procedures that run again, after a conflict or for a client's retry.

use tests::resp::encode;

use super::{await_pause, is_interrupted, items, persist, tellers, transact};
use crate::strong::{await_in_sync, deploy, in_memory};
use crate::web::cluster_of;

#[test]
fn a_retry_reads_afresh_if_the_first_attempt_has_failed_between_its_reads() {
    let cluster = cluster_of(1, "teller", &in_memory());
    let node = cluster.node(1);
    let send = |rest: &str| {
        let script = format!("ITEMS a; AWAIT_ITEM gate; {rest}");
        node.client()
            .call(&["VNODE.WITH", "ID", rest, "--", "TRANSACT", &script])
            .text()
    };
    let cases = [("ITEMS b", "[[1], [1]]"), ("atomic PUSH c 2", "[[1]]")];
    for (rest, _) in cases {
        assert!(send(rest).contains("no service"), "{rest}");
    }
    deploy(node, "teller", &["--as", "gates"]);
    await_in_sync(&cluster);
    node.client().run("gates.PUSH gate 0");
    for _ in 0..2 {
        transact(node, "atomic PUSH a 1, PUSH b 1");
        for (rest, expected) in cases {
            assert_eq!(send(rest), expected);
        }
    }
    assert_eq!(items(node, &["c"]), "[[2]]");
}

#[test]
fn a_retry_that_gets_past_a_caught_error_repeats_no_later_transaction() {
    let cluster = cluster_of(1, "teller", &in_memory());
    let node = cluster.node(1);
    let send_all = || {
        for (list, first) in [
            ("x", "ITEMS a; AWAIT_ITEM gate; ITEMS b"),
            ("y", "AWAIT_ITEM gate; ITEMS b"),
            ("z", "AWAIT_ITEM gate; atomic PUSH b 1"),
        ] {
            let second = format!("atomic PUSH {list} 1");
            let words = ["VNODE.WITH", "ID", list, "--", "REGARDLESS", first, &second];
            assert_eq!(node.client().call(&words).text(), "[]", "{first}");
        }
    };
    send_all();
    deploy(node, "teller", &["--as", "gates"]);
    await_in_sync(&cluster);
    node.client().run("gates.PUSH gate 0");
    send_all();
    assert_eq!(items(node, &["x", "y", "z"]), "[[1], [1], [1]]");
}

#[test]
fn a_transaction_covers_the_reads_that_no_operation_has_followed() {
    let cluster = cluster_of(1, "teller", &in_memory());
    let node = cluster.node(1);
    deploy(node, "teller", &["--as", "gates"]);
    await_in_sync(&cluster);
    // The sleep ends before the reads, among them, or most likely after the transaction.
    for (list, procedure, before, more) in [
        ("a", "TRANSACT", "PUSH once 1; sleep; ", &[][..]),
        ("b", "DROWSY", "", &["0"]),
        ("c", "DROWSY", "", &["1500"]),
    ] {
        let script = format!("{before}ITEMS {list}; AWAIT_ITEM {list}; atomic PUSH {list} 2");
        let mut client = node.client();
        client.send(&encode(&[&[procedure, &script], more].concat()));
        await_pause(node, list);
        node.client().run(&format!("teller.PUSH {list} 1"));
        node.client().run(&format!("gates.PUSH {list} 0"));
        assert_eq!(client.reply().text(), "[[1]]", "{script}");
        assert_eq!(items(node, &[list, "once"]), "[[1, 2], [1]]");
    }
    let refusal = transact(node, "ITEMS d; sleep; atomic PUSH d 1");
    assert!(refusal.contains("cannot cover"), "{refusal}");
    assert_eq!(items(node, &["d"]), "[[]]");
}

#[test]
fn a_procedure_keeps_its_reserved_entities_for_as_long_as_it_runs() {
    let cluster = cluster_of(1, "teller", &in_memory());
    let node = cluster.node(1);
    deploy(node, "teller", &["--as", "gates"]);
    await_in_sync(&cluster);
    transact(node, "ITEMS a");
    let mut client = node.client();
    client.send(&encode(&[
        "TRANSACT",
        "ITEMS a; AWAIT_ITEM $; atomic PUSH a 9",
    ]));
    for (seen, next) in [("[]", "1"), ("[1]", "2")] {
        await_pause(node, seen);
        node.client().call(&["teller.PUSH", "a", next]);
        node.client().call(&["gates.PUSH", seen, "0"]);
    }
    await_pause(node, "[1,2]");
    let reply = node
        .client()
        .run("VNODE.WITH TIMEOUT 6000 -- teller.ITEMS a");
    assert!(is_interrupted(&reply), "{reply:?}");
    node.client().run("gates.PUSH [1,2] 0");
    assert_eq!(client.reply().text(), "[[1, 2]]");
}

#[test]
fn a_write_that_both_the_guest_and_its_client_repeat_applies_once() {
    let cluster = tellers(&[]);
    for (list, script, failpoint) in [
        ("a", "PUSH a 1", "call-refused"),
        ("b", "atomic PUSH b 1, PUSH c 1", "call-refused"),
        ("g", "PUSH g 1", "call-trapped"),
        ("h", "atomic PUSH h 1, PUSH i 1", "call-trapped"),
    ] {
        cluster.fail_at(1, failpoint, 1);
        for node in cluster.nodes() {
            let reply = persist(node, &["VNODE.WITH", "ID", list, "--", "INSIST", script]);
            assert_eq!(reply.text(), "[]");
            assert_eq!(items(node, &[list]), "[[1]]", "{script}");
        }
        assert_eq!(cluster.failures_left(1, failpoint), 0);
    }
    // A failed read ends the guest's first try, in the client's first attempt or in a later one.
    let nodes = Vec::from_iter(cluster.nodes());
    persist(cluster.node(1), &["INSIST", "ITEMS e"]);
    for (list, order) in [("e", [0, 1, 2]), ("f", [1, 0, 2])] {
        cluster.fail_at(1, "call-refused", 1);
        let script = format!("ITEMS {list}; atomic PUSH {list} 1");
        for node in order.map(|nth| nodes[nth]) {
            let reply = persist(node, &["VNODE.WITH", "ID", list, "--", "INSIST", &script]);
            assert_eq!(reply.text(), "[[]]", "{script}");
            assert_eq!(items(node, &[list]), "[[1]]", "{script}");
        }
        assert_eq!(cluster.failures_left(1, "call-refused"), 0);
    }
    cluster.fail_at(1, "call-refused", 2);
    for node in cluster.nodes() {
        let call = ["VNODE.WITH", "ID", "d", "--", "INSIST_TWICE", "PUSH d 1"];
        assert_eq!(persist(node, &call).text(), "[]");
        assert_eq!(items(node, &["d"]), "[[1, 1]]");
    }
}
