//! Many clients on few entities, without faults.

use tests::resp::Reply;

use super::{Turn, during, items, transact};
use crate::redis::run;
use crate::strong::in_memory;
use crate::web::cluster_of;

#[test]
fn a_slow_transaction_succeeds_among_writers_that_never_pause() {
    let cluster = cluster_of(2, "teller", &in_memory());
    let scripts = [
        "PAD a 1; PAD a 2",
        "PAD b 1; PAD b 2",
        "atomic PAD b 3, PAD a 3",
        "ITEMS a; atomic PAD b 4",
    ];
    let writers = scripts
        .into_iter()
        .zip([1, 2, 1, 2])
        .map(|(script, number)| -> Turn<'_> {
            let mut client = cluster.node(number).client();
            Box::new(move || {
                let reply = client.call(&["TRANSACT", script]);
                assert!(!matches!(reply, Reply::Error(_)), "{script}: {reply:?}");
            })
        });
    let (node, reads) = (cluster.node(1), ["ITEMS a; ITEMS b"; 10].join("; "));
    let conflicts = r#"vnode_transactions_total{service="teller",outcome="conflict"}"#;
    during(writers, || {
        tests::eventually("the writers to cause a conflict", || {
            transact(node, &reads);
            node.metric(conflicts).filter(|count| *count > 0.0)
        });
        for nth in 0..5 {
            for script in [&reads, &format!("{reads}; atomic PUSH c {nth}, PAD a 5")] {
                assert_eq!(
                    transact(node, script),
                    format!("[{}]", ["[]"; 20].join(", "))
                );
            }
        }
    });
    assert_eq!(items(node, &["c"]), "[[0, 1, 2, 3, 4]]");
}

#[test]
fn a_transaction_that_its_timeout_interrupts_is_atomic_and_frees_its_entities() {
    let cluster = cluster_of(2, "teller", &in_memory());
    let node = cluster.node(1);
    let (mut client, mut committed) = (node.client(), Vec::new());
    for nth in 0..200 {
        let script = format!("ITEMS a; atomic PUSH a {nth}, PUSH b {nth}, PUSH c {nth}");
        let ms = (nth % 20).to_string();
        match client.call(&["VNODE.WITH", "TIMEOUT", &ms, "--", "TRANSACT", &script]) {
            Reply::Error(error) => assert!(error.starts_with("TIMEOUT"), "{error}"),
            _ => committed.push(nth),
        }
    }
    transact(node, "atomic PUSH a 200, PUSH b 200, PUSH c 200");
    committed.push(200);
    let [a, b, c]: [Vec<u32>; 3] = serde_json::from_str(&items(node, &["a", "b", "c"])).unwrap();
    assert_eq!((&a, &a), (&b, &c));
    assert!(committed.iter().all(|nth| a.contains(nth)), "{a:?}");
}

#[test]
fn multi_commits_across_tags_in_one_order_and_obeys_watches_of_other_tags() {
    let cluster = cluster_of(2, "teller", &in_memory());
    let client = &mut cluster.node(1).client();
    for (script, reply) in [
        (
            "MULTI; PUSH a 1; REFUSE b; PUSH b 2; ITEMS a; EXEC",
            "[nil REFUSED nil [1]]",
        ),
        ("WATCH c; MULTI; PUSH a 3; ITEMS b; EXEC", "[nil [2]]"),
        ("WATCH c; PUSH c 0; MULTI; PUSH a 4; PUSH b 4; EXEC", "nil"),
        ("MULTI; ITEMS a; ITEMS b; EXEC", "[[1, 3] [2]]"),
    ] {
        assert_eq!(run(client, script), reply, "{script}");
    }
    let writers = [(1, "x", "z"), (2, "z", "x")].map(|(number, first, last)| -> Turn<'_> {
        let mut client = cluster.node(number).client();
        let script =
            format!("MULTI; PUSH {first} {number}; PUSH y {number}; PUSH {last} {number}; EXEC");
        Box::new(move || assert_eq!(run(&mut client, &script), "[nil nil nil]"))
    });
    during(writers, || {
        tests::eventually("200 transactions", || {
            run(client, "MULTI; ITEMS x; ITEMS y; ITEMS z");
            let lists = client.run("EXEC").items();
            assert_eq!([&lists[1], &lists[2]], [&lists[0]; 2]);
            (lists[0].text().split(',').count() >= 200).then_some(())
        });
    });
}
