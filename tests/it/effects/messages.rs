//! Messages between services: ordering, backpressure and dead letters.

use tests::eventually;
use tests::resp::{Reply, line};

use super::{await_dead_letters, await_note, await_total, couriers, ok, pending};
use crate::strong::deploy;

#[test]
fn messages_are_delivered_in_order_between_causal_and_strong_services() {
    let cluster = couriers(3, &[]);
    let node = cluster.node(2);
    deploy(
        node,
        "courier",
        &["--as", "loose", "--consistency", "causal"],
    );
    let expected: String = (0..30).map(|nth| format!("{nth};")).collect();
    for (from, to, key) in [("courier", "loose", "a"), ("loose", "courier", "b")] {
        let tell = |nth| line(&format!("{from}.TELL k {to} NOTE {key} {nth}"));
        let replies = node
            .client()
            .pipeline(&(0..30).map(tell).collect::<Vec<_>>());
        assert!(
            replies.iter().all(|reply| *reply == Reply::ok()),
            "{replies:?}"
        );
        let notes = eventually("the last message to be delivered", || {
            match node.client().run(&format!("{to}.NOTES {key}")) {
                Reply::Bulk(notes) if notes.ends_with(b"29;") => String::from_utf8(notes).ok(),
                _ => None,
            }
        });
        // Delivery is at least once, so a duplicate may follow its original.
        let mut notes: Vec<_> = notes.split_inclusive(';').collect();
        notes.dedup();
        assert_eq!(notes.concat(), expected);
    }
}

#[test]
fn a_rejected_message_blocks_its_queue_until_it_becomes_a_dead_letter() {
    let cluster = couriers(3, &["--set", "broken=yes", "--delivery-attempts", "3"]);
    let node = cluster.node(1);
    for message in [
        "courier FRAGILE r first",
        "courier NOTE r second",
        "nowhere NOTE r lost",
    ] {
        ok(node, &format!("TELL k {message}"));
    }
    assert_eq!(await_note(node, "r", "second"), "second;");
    let dead = await_dead_letters(cluster.node(2), 2);
    await_total(&cluster, r#"vnode_dead_letters{service="courier"}"#, 2.0);
    eventually("the status to report the dead letters", || {
        let problems = node.json("/v1/status")["problems"].to_string();
        problems
            .contains("host effects dead-letters courier")
            .then_some(())
    });
    let table = node.must(&["service", "dead-letters", "courier"]);
    for words in [
        "FRAGILE r first",
        "ERR it is broken",
        "there is no service nowhere",
    ] {
        assert!(table.contains(words), "{table}");
    }

    let id_of = |words| {
        let mut found = dead
            .iter()
            .filter(|one| one["action"].to_string().contains(words));
        found.next().unwrap()["id"].as_str().unwrap()
    };
    node.must(&["service", "set", "courier", "--unset", "broken"]);
    let (retry, delete) = (id_of("first"), id_of("lost"));
    let mistyped = [
        "service",
        "dead-letters",
        "courier",
        "--delete",
        delete,
        "--delete",
        "typo",
    ];
    node.refuses(&mistyped, &["nothing was changed"]);
    node.must(&[
        "service",
        "dead-letters",
        "courier",
        "--retry",
        retry,
        "--delete",
        delete,
    ]);
    assert_eq!(await_note(node, "r", "first"), "second;first;");
    await_dead_letters(node, 0);
    node.refuses(
        &["service", "dead-letters", "courier", "--retry", retry],
        &["no dead letter"],
    );
}

#[test]
fn a_full_message_queue_returns_busy_without_affecting_other_queues() {
    let cluster = couriers(1, &["--set", "broken=yes", "--delivery-attempts", "1000"]);
    let node = cluster.node(1);
    ok(node, "TELL k courier FRAGILE r x");
    await_total(&cluster, &pending("message"), 1.0);
    let replies = node
        .client()
        .pipeline(&vec![line("TELL k courier NOTE r x"); 1000]);
    assert_eq!(
        replies
            .iter()
            .filter(|reply| **reply == Reply::ok())
            .count(),
        999
    );
    assert!(replies[999].is_error("BUSY"), "{:?}", replies[999]);
    ok(node, "TELL k courier NOTE elsewhere x");
    ok(node, "TELL other courier NOTE r other");
    assert_eq!(await_note(node, "r", "other"), "other;");
}
