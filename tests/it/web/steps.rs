//! Long steps and long computations, with the guest `relay`. The tests play the endpoint.

use std::io::{ErrorKind, Write};
use std::time::{Duration, Instant};

use tests::peer::{Listener, Peer};
use tests::resp::line;
use tests::{Node, eventually, signal};

use super::{assert_has, cluster_of, host, primary_of};
use crate::strong::{in_memory, retry};

/// Waits until a note ends with this text, and returns all of it.
fn note(node: &Node, name: &str, end: &str) -> String {
    eventually(&format!("{end:?} in the note {name}"), || {
        let text = retry(node, &format!("RECALL note:{name}")).text();
        text.ends_with(end).then_some(text)
    })
}

fn allowed_endpoint(node: &Node) -> Listener {
    let endpoint = Listener::bind();
    host(
        node,
        &format!("service set relay --allow-http {}", endpoint.url),
    );
    endpoint
}

/// Begins to answer the next request, and returns its head too.
fn answer(endpoint: &Listener, kind: &str) -> (Peer, String) {
    let (mut source, head) = endpoint.accept();
    source.send(&format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/{kind}\r\n\r\n"
    ));
    (source, head)
}

#[test]
fn a_step_streams_paced_and_whole_batches_until_it_is_cancelled() {
    let cluster = cluster_of(1, "relay", &in_memory());
    let node = cluster.node(1);
    let endpoint = allowed_endpoint(node);
    let start = |workflow: &str| retry(node, &format!("{workflow} {}", endpoint.url));
    for (kind, first, second) in [("plain", "a", "é"), ("event-stream", "a\n\n", "é\n\n")] {
        start(&format!("RECORD {kind}"));
        let (mut source, text) = (answer(&endpoint, kind).0, [first, second].concat());
        let (most, rest) = text.as_bytes().split_at(text.len() - 1);
        source.socket().write_all(most).unwrap();
        note(node, kind, "]");
        source.socket().write_all(rest).unwrap();
        drop(source);
        assert_eq!(
            note(node, kind, "done"),
            format!("[1:{first}][1:{second}]done")
        );
    }

    start("RECORD paced");
    let (mut source, begun) = (answer(&endpoint, "plain").0, Instant::now());
    for piece in ["a", "b", "c", "d", "e", "f"] {
        source.send(piece);
        note(node, "paced", &format!("{piece}]"));
    }
    assert!(begun.elapsed().as_millis() >= 5 * 50);
    start("FOLLOW request");
    let open = [("paced", source), ("request", endpoint.accept().0)];
    eventually("two open requests", || {
        (node.metric(r#"vnode_outbound_open{service="relay"}"#) == Some(2.0)).then_some(())
    });
    for (id, source) in open {
        retry(node, &format!("WORKFLOW.CANCEL {id}"));
        source.until_closed();
        note(node, id, "CANCELLED");
    }

    // More streams than there are slots for messages leave those free.
    let mut many = Vec::new();
    for round in 0..6 {
        (0..50).for_each(|id| drop(start(&format!("RECORD many{round}-{id}"))));
        many.extend((0..50).map(|_| answer(&endpoint, "plain")));
    }
    retry(node, "CRUNCH short 1");
    note(node, "short", "spun");
    drop(many);
    note(node, "many5-49", "done");
    endpoint.assert_idle();
}

#[test]
fn the_attempt_of_a_stalled_primary_does_not_mix_with_the_next() {
    let cluster = cluster_of(3, "relay", &in_memory());
    let (node, primary) = (cluster.node(1), |key: &str| {
        primary_of(&cluster, "relay", key)
    });
    let mut ids = (0..1000).map(|number| format!("w{number}"));
    let id = ids
        .find(|id| primary(id) == 2 && primary(&format!("note:{id}")) == 1)
        .unwrap();
    let (endpoint, stalled) = (
        allowed_endpoint(cluster.node(2)),
        cluster.node(2).pid().to_string(),
    );
    retry(node, &format!("RECORD {id} {}", endpoint.url));
    let (mut old, first_head) = answer(&endpoint, "plain");
    old.send("a");
    note(node, &id, "a]");

    signal("STOP", &stalled);
    old.send("stale");
    // The primary may move once more, which closes the request of that attempt too.
    let mut new = None;
    eventually("a write of a later attempt", || {
        let socket = new
            .get_or_insert_with(|| {
                let (mut source, head) = answer(&endpoint, "plain");
                assert_eq!(head, first_head);
                drop(source.socket().write_all(b"b"));
                source
            })
            .socket();
        socket.set_nonblocking(true).unwrap();
        if !socket
            .peek(&mut [0])
            .is_err_and(|why| why.kind() == ErrorKind::WouldBlock)
        {
            new = None;
        }
        note(node, &id, "]").ends_with("b]").then_some(())
    });
    signal("CONT", &stalled);
    old.until_closed();
    retry(node, &format!("WORKFLOW.CANCEL {id}"));
    let text = note(node, &id, "CANCELLED");
    assert_eq!(text.rfind("[1:"), Some(0), "{text}");
    assert_has(&first_head, "idempotency-key");
}

fn threads_named(node: &Node, name: &str) -> usize {
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let names = threads
        .flatten()
        .flat_map(|one| std::fs::read_to_string(one.path().join("comm")));
    names.filter(|one| one.trim_end() == name).count()
}

#[test]
fn a_procedure_returns_to_the_executors_after_a_slow_call_even_on_a_busy_machine() {
    const CALLS: usize = 200;
    let flags = [&in_memory()[..], &["--command-budget", "60s"]].concat();
    let cluster = cluster_of(1, "relay", &flags);
    let (node, pid) = (cluster.node(1), cluster.node(1).pid().to_string());
    let mut client = node.client();
    // Pauses the node in the middle of light calls, for longer than an executor's budget.
    let mut is_isolated = || {
        client.send(&line("SPIN 200000").repeat(CALLS));
        signal("STOP", &pid);
        let threads = threads_named(node, "procedure");
        std::thread::sleep(Duration::from_millis(40));
        signal("CONT", &pid);
        (0..CALLS).for_each(|_| assert_eq!(client.reply().text(), "spun"));
        threads > 0
    };
    eventually("a slow call to isolate the procedure", || {
        assert_eq!(node.client().run("SPIN 200000000").text(), "spun");
        (0..10).any(|_| is_isolated()).then_some(())
    });
    eventually("the isolation to end", || {
        (0..25).all(|_| !is_isolated()).then_some(())
    });
}

#[test]
fn a_quota_lets_procedures_compute_beside_commands_until_they_are_cancelled() {
    let flags = [&in_memory()[..], &["--command-budget", "40ms"]].concat();
    let cluster = cluster_of(1, "relay", &flags);
    let node = cluster.node(1);
    let spin = |turns: u64| format!("{:?}", node.client().run(&format!("SPIN {turns}")));
    let mut doubling = (22..40).map(|power| 1 << power);
    let turns = 2 * doubling
        .find(|turns| spin(*turns).contains("host quota compute relay"))
        .unwrap();
    node.refuses(
        &["quota", "compute", "relay", "--time", "6m"],
        &["5 minutes"],
    );
    host(node, "quota compute relay --time 5m");
    assert_has(&host(node, "quota compute relay"), "5m");
    assert_eq!(node.client().run(&format!("SPIN {turns}")).text(), "spun");

    let computing = || threads_named(node, "compute");
    let ids = 0..=std::thread::available_parallelism().unwrap().get().max(8);
    for id in ids.clone() {
        retry(node, &format!("CRUNCH {id} {}", 1_u64 << 50));
    }
    eventually("a computation", || (computing() > 0).then_some(()));
    retry(node, "KEEP note:other served");
    note(node, "other", "served");
    assert!(computing() <= *ids.end());
    for id in ids {
        retry(node, &format!("WORKFLOW.CANCEL {id}"));
        note(node, &id.to_string(), "CANCELLED");
    }
    eventually("the threads to end", || (computing() == 0).then_some(()));
    retry(node, &format!("CRUNCH finite {turns}"));
    note(node, "finite", "spun");
    host(node, "quota compute relay --time 60ms");
    assert_has(&spin(1 << 50), "the compute quota");
}
