//! Range reads and deletes within a tag.

use std::collections::BTreeSet;

use tests::dice::Dice;
use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, arg, eventually, guest};

const SMALL: &[&str] = &["--ring-size", "16"];
const MODES: [&str; 2] = ["causal", "strong"];

/// Deploys the `shelf` guest once in each consistency mode, using the mode as the service name.
fn deploy(node: &Node) {
    let shelf = guest("shelf");
    for mode in MODES {
        node.must(&[
            "service",
            "deploy",
            arg(&shelf),
            "--as",
            mode,
            "--consistency",
            mode,
        ]);
    }
}

fn numbers(reply: Reply) -> Vec<usize> {
    let number = |item: Reply| item.text().parse().unwrap();
    reply.items().into_iter().map(number).collect()
}

fn fill(client: &mut Client, mode: &str, rows: usize) {
    for start in (0..rows).step_by(3000) {
        let end = rows.min(start + 3000);
        client.run(&format!("{mode}.FILL s {start} {end}")).int();
    }
}

#[test]
fn range_reads_and_deletes_match_an_in_memory_model_across_restarts() {
    let mut cluster = Cluster::apart(1, SMALL);
    deploy(cluster.node(1));
    let (mut dice, mut model) = (Dice::of(35, 1), BTreeSet::new());
    for _ in 0..2 {
        let mut client = cluster.node(1).client();
        for _ in 0..150 {
            let (start, end, limit) = (dice.index(400), dice.index(500), dice.index(40));
            let sign = if limit > 0 && dice.percent(50) {
                "-"
            } else {
                ""
            };
            let command = ["FILL", "LIST", "TRIM", "TRIM", "EDIT"][dice.index(5)];
            let words = match command {
                "FILL" => format!("FILL s {start} {}", start + limit),
                _ => format!("{command} s {start} {end} {sign}{limit}"),
            };
            match command {
                "FILL" => model.extend(start..start + limit),
                "EDIT" => drop((model.insert(start), model.remove(&(start + 1)))),
                _ => {}
            }
            let mut found = Vec::from_iter(model.range(start..end.max(start)).copied());
            if sign == "-" {
                found.reverse();
            }
            found.truncate(limit);
            for mode in MODES {
                let reply = client.run(&format!("{mode}.{words}"));
                match command {
                    "FILL" => assert_eq!(reply.int().try_into(), Ok(limit)),
                    "TRIM" => assert_eq!(reply.int().try_into(), Ok(found.len()), "{words}"),
                    _ => assert_eq!(numbers(reply), found, "{mode}.{words}"),
                }
            }
            if command == "TRIM" {
                model.retain(|number| !found.contains(number));
            }
        }
        cluster.stop(1);
        cluster.restart(1);
    }
}

#[test]
fn a_range_read_continues_across_pages_and_skips_deleted_and_expired_rows() {
    let node = Node::in_memory();
    deploy(&node);
    let mut client = node.client();
    for mode in MODES {
        fill(&mut client, mode, 10_050);
        let mut run = |words: &str| client.run(&format!("{mode}.{words}"));
        let all = numbers(run("LIST s 0 20000 -20000"));
        assert!(all.into_iter().eq((0..10_050).rev()));
        assert_eq!(run("TRIM s 2 10040 20000"), Reply::Int(10_038));
        run("FILL s 10041 10049 1").int();
        eventually("the rows to expire", || {
            let left = numbers(run("LIST s 1 20000 3"));
            (left == [1, 10_040, 10_049]).then_some(())
        });
        assert_eq!(numbers(run("LIST s 0 20000 -3")), [10_049, 10_040, 1]);
    }
}

#[test]
fn prefix_of_a_range_read_must_contain_a_hash_tag_that_the_command_may_access() {
    let node = Node::in_memory();
    deploy(&node);
    let mut client = node.client();
    client.run("causal.FILL s 8 12").int();
    assert_eq!(
        numbers(client.run("causal.PREFIX s {s}000000001")),
        [10, 11]
    );
    for (prefix, words) in [
        ("s", "whole {tag}"),
        ("{s", "whole {tag}"),
        ("{other}", "belongs to partition"),
        (&format!("{{s}}{}", "x".repeat(5000)), "key_bytes_max"),
    ] {
        let reply = client.call(&["causal.PREFIX", "s", prefix]);
        assert!(
            matches!(&reply, Reply::Error(why) if why.contains(words)),
            "{reply:?}"
        );
    }
}

#[test]
fn a_command_cannot_reach_another_tag_that_happens_to_share_its_partition() {
    let node = Node::in_memory();
    deploy(&node);
    let mut client = node.client();
    for mode in MODES {
        for operation in ["get", "put", "scan", "delete", "list", "trim"] {
            let mut reach =
                |tag: &str| client.run(&format!("{mode}.REACH s {operation} {{{tag}}}k"));
            eventually("the own tag", || (reach("s") == Reply::ok()).then_some(()));
            let shares_partition = |n: u32| match reach(&n.to_string()) {
                Reply::Error(why) => why.contains("belongs to another tag"),
                reply => panic!("{mode} {operation} of tag {n}: {reply:?}"),
            };
            let tag = (0..2000).position(shares_partition).unwrap();
            if operation == "scan" {
                // Once the tag has a row, the scan returns that, and the command may read it.
                for words in [format!("{tag} put {{{tag}}}k"), "s scan {s}k".into()] {
                    assert_eq!(client.run(&format!("{mode}.REACH {words}")), Reply::ok());
                }
            }
        }
    }
}

/// The range metrics of an operation: calls, result rows and examined rows.
fn totals(node: &Node, service: &str, operation: &str) -> [Option<f64>; 3] {
    let labels = format!("{{service=\"{service}\",operation=\"{operation}\"}}");
    let total = |name| node.metric(&format!("vnode_range_{name}_total{labels}"));
    ["calls", "rows", "examined_rows"].map(total)
}

#[test]
fn range_metrics_count_calls_rows_and_skipped_tombstones() {
    let node = Node::in_memory();
    deploy(&node);
    let mut client = node.client();
    // The strong service examines fewer rows, because it keeps no tombstones.
    for (mode, examined) in [("causal", 15.0), ("strong", 5.0)] {
        assert_eq!(totals(&node, mode, "read"), [Some(0.0); 3]);
        fill(&mut client, mode, 100);
        assert_eq!(client.run(&format!("{mode}.TRIM s 0 100 10")).int(), 10);
        assert_eq!(
            numbers(client.run(&format!("{mode}.LIST s 0 100 5"))).len(),
            5
        );
        assert_eq!(totals(&node, mode, "delete"), [1.0, 10.0, 10.0].map(Some));
        assert_eq!(totals(&node, mode, "read"), [1.0, 5.0, examined].map(Some));
    }
}

#[test]
fn anti_entropy_repairs_rows_on_every_page_when_many_keys_share_a_hash_tag() {
    let node = Node::in_memory();
    let mut client = node.client();
    let set = |number| line(&format!("VNODE.WITH W 3 -- MSET {}", pairs(number)));
    let commands: Vec<_> = (0..40).map(set).collect();
    assert!(
        client
            .pipeline(&commands)
            .iter()
            .all(|one| *one == Reply::ok())
    );
    // Write with `N 2`, so that the third replica misses these writes and no hint is stored for it.
    let missed = ["{t}00000", "{t}09000", "{t}19999"];
    for key in missed {
        assert_eq!(
            client.run(&format!("VNODE.WITH N 2 -- SET {key} new")),
            Reply::ok()
        );
    }
    // A coverage read first synchronizes the replicas, so the test need not wait for the next
    // anti-entropy round.
    assert_eq!(client.run("DBSIZE").int(), 20_000);
    for key in missed {
        for replica in client.run(&format!("VNODE.REPLICAS {key}")).items() {
            assert_eq!(replica.items()[3], ["new"].into(), "{key}");
        }
    }
}

/// The `MSET` arguments for the nth group of 500 keys with the tag `t`.
fn pairs(nth: usize) -> String {
    let pair = |number| format!("{{t}}{number:05} old");
    Vec::from_iter((nth * 500..(nth + 1) * 500).map(pair)).join(" ")
}
