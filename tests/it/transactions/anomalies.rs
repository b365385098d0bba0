//! The ten anomalies of Martin Kleppmann's Hermitage, on the lists `$x` and `$y`.

use tests::resp::encode;

use super::in_doubt::{DECIDED, Doubt, PREPARED};
use super::{await_pause, persist, transact};
use crate::strong::{await_in_sync, deploy, in_memory};
use crate::web::cluster_of;

/// The first transaction is interrupted at a failpoint, and the second begins meanwhile.
#[test]
fn unfinished_writes_are_neither_seen_nor_overtaken() {
    let mut doubt = Doubt::start();
    let both = "atomic PUSH $x 1, PUSH $y 1";
    for (anomaly, first, point, second, seen) in [
        (
            "G0",
            both,
            DECIDED,
            "atomic PUSH $x 2, PUSH $y 2, ITEMS $x, ITEMS $y",
            "[[1, 2], [1, 2]]",
        ),
        ("G1a", both, PREPARED, "ITEMS $x", "[[]]"),
        (
            "G1b",
            "atomic PUSH $x 1, PUSH $y 1, PUSH $x 2",
            DECIDED,
            "ITEMS $x",
            "[[1, 2]]",
        ),
        (
            "G1c",
            "atomic PUSH $x 1, ITEMS $y, PUSH $y 1",
            PREPARED,
            "atomic PUSH $y 2, ITEMS $x",
            "[[]]",
        ),
        ("OTV", both, DECIDED, "ITEMS $y; ITEMS $x", "[[1], [1]]"),
    ] {
        let (x, y) = (doubt.held_list(), doubt.deciding_list());
        let [first, second] = [first, second].map(|one| one.replace("$x", &x).replace("$y", &y));
        doubt.interrupt(point, &first);
        let words = ["VNODE.WITH", "ID", anomaly, "--", "TRANSACT", &second];
        let mut client = doubt.node().client();
        client.send(&encode(&words));
        doubt.assert_held(&x);
        doubt.end();
        let reply = Some(client.reply()).filter(|reply| !super::is_interrupted(reply));
        let reply = reply.unwrap_or_else(|| persist(doubt.node(), &words));
        assert_eq!(reply.text(), seen, "{anomaly}");
    }
}

/// The second transaction commits while the first pauses, so the first must see all of it. Without
/// isolation, the same schedule shows the anomaly.
#[test]
fn a_transaction_whose_reads_are_outdated_runs_again() {
    let cluster = cluster_of(2, "teller", &in_memory());
    let node = cluster.node(1);
    deploy(node, "teller", &["--as", "gates"]);
    await_in_sync(&cluster);
    // A procedure's first call on a node runs twice in any case.
    assert_eq!(transact(node, "ITEMS a; ITEMS b"), "[[], []]");
    for (anomaly, first, second, serial, anomalous) in [
        (
            "PMP",
            "MULTIPLES $x 30; pause; MULTIPLES $x 3",
            "atomic PUSH $x 30",
            "[[30], [30]]",
            "[[], [30]]",
        ),
        (
            "P4",
            "ITEMS $x; pause; atomic PUSH $x 1, ITEMS $x",
            "ITEMS $x; atomic PUSH $x 2",
            "[[2], [2, 1]]",
            "[[], [2, 1]]",
        ),
        (
            "G-single",
            "ITEMS $x; pause; ITEMS $y",
            "atomic PUSH $x 2, PUSH $y 2",
            "[[2], [2]]",
            "[[], [2]]",
        ),
        (
            "G2-item",
            "ITEMS $x; ITEMS $y; pause; atomic PUSH $x 1",
            "ITEMS $x; ITEMS $y; atomic PUSH $y 2",
            "[[], [2]]",
            "[[], []]",
        ),
        (
            "G2",
            "MULTIPLES $y 3; pause; atomic PUSH $x 30",
            "MULTIPLES $x 3; atomic PUSH $y 42",
            "[[42]]",
            "[[]]",
        ),
    ] {
        for (procedure, expected) in [("TRANSACT", serial), ("UNISOLATED", anomalous)] {
            let run = format!("{procedure}-{anomaly}");
            let [first, second] = [first, second].map(|one| {
                one.replace('$', &run)
                    .replace("pause", &format!("AWAIT_ITEM {run}"))
            });
            let mut client = node.client();
            client.send(&encode(&[procedure, &first]));
            await_pause(node, &run);
            let seen = transact(cluster.node(2), &second);
            assert!(
                seen.chars().all(|letter| "[], ".contains(letter)),
                "{run}: {seen}"
            );
            node.client().run(&format!("gates.PUSH {run} 0"));
            assert_eq!(client.reply().text(), expected, "{run}");
        }
    }
}
