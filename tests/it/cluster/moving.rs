//! Tests moving partitions with data to other nodes while clients write to them.

use std::sync::atomic::{AtomicBool, Ordering};

use tests::resp::{Reply, line};
use tests::{Cluster, Node, eventually};

use super::{DISK, MEMORY, retry_until_ok, shares};

const KEYS: usize = 100;

/// Sets `KEYS` keys that are prefixed with the node's name.
fn fill(node: &Node) {
    let mut client = node.client();
    for n in 0..KEYS {
        assert_eq!(
            client.run(&format!("SET {}-{n} v{n}", node.name)),
            Reply::ok()
        );
    }
}

/// Asserts that every node can read the keys written by each node in `names`.
fn assert_all_keys_everywhere(cluster: &Cluster, names: &[String]) {
    for node in cluster.nodes() {
        let mut client = node.client();
        for name in names {
            for n in 0..KEYS {
                let value = retry_until_ok(&mut client, &format!("GET {name}-{n}"));
                assert_eq!(
                    value,
                    format!("v{n}").as_str().into(),
                    "{} {name}-{n}",
                    node.name
                );
            }
        }
        let counted = retry_until_ok(&mut client, "DBSIZE");
        assert_eq!(
            counted.int(),
            i64::try_from(names.len() * KEYS).expect("the count fits in i64")
        );
    }
}

/// Follows the Elixir riak_core tutorial: three separate nodes store 100 keys each. After they form
/// a cluster, each node serves all 300 keys.
#[test]
fn nodes_that_join_with_data_add_it_to_the_cluster() {
    for flags in [MEMORY.to_vec(), [DISK, &["--n", "1"]].concat()] {
        let cluster = Cluster::apart(3, &flags);
        let names: Vec<String> = cluster.nodes().map(|node| node.name.clone()).collect();
        cluster.nodes().for_each(fill);
        cluster.join(2);
        cluster.join(3);
        cluster.commit();
        eventually("the joined nodes' rows to reach their owners", || {
            let none =
                |node: &Node| node.json("/v1/transfers")["transfers"] == serde_json::json!([]);
            cluster.nodes().all(none).then_some(())
        });
        assert_all_keys_everywhere(&cluster, &names);
        for (name, partitions) in shares(&cluster.node(1).json("/v1/cluster")) {
            assert!((20..=23).contains(&partitions), "{name} has {partitions}");
        }
    }
}

#[test]
fn a_leaving_node_hands_its_data_to_the_remaining_nodes() {
    let mut cluster = Cluster::of(3, &["--storage", "memory", "--n", "1"]);
    let names = vec![cluster.node(2).name.clone()];
    fill(cluster.node(2));
    cluster.node(3).must(&["cluster", "leave"]);
    cluster.commit_on(1);
    let ended = cluster.take(3).ended();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
    cluster.agree();
    assert_all_keys_everywhere(&cluster, &names);
}

/// Stops the writers on drop, even if the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// No command is refused, applied twice or lost while partitions move.
#[test]
fn counters_and_keys_stay_correct_while_a_node_joins() {
    for flags in [MEMORY.to_vec(), [MEMORY, &["--n", "1"]].concat()] {
        let cluster = Cluster::apart(2, &flags);
        fill(cluster.node(1));
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = Stop(&stop);
            let counting: Vec<_> = (0..4)
                .map(|writer| {
                    let (node, stop) = (cluster.node(1), &stop);
                    scope.spawn(move || {
                        let mut client = node.client();
                        let mut counted = 0;
                        while !stop.load(Ordering::Relaxed) {
                            let key = format!("counter-{writer}-{}", counted % 10);
                            let expected = counted / 10 + 1;
                            let reply = client.run(&format!("INCR {key}"));
                            assert_eq!(reply, Reply::Int(expected), "{key}");
                            counted += 1;
                        }
                        counted
                    })
                })
                .collect();
            cluster.join(2);
            let first = cluster.node(1);
            first.must(&["cluster", "plan"]);
            first.must(&["cluster", "commit"]);
            let mut client = first.client();
            eventually("the new node to own its share of the ring", || {
                assert_eq!(
                    client.run("DBSIZE").int(),
                    i64::try_from(KEYS).expect("the count fits in i64")
                );
                (first.json("/v1/cluster")["ready"] == true).then_some(())
            });
            stop.store(true, Ordering::Relaxed);
            let counted: Vec<i64> = counting
                .into_iter()
                .map(|writer| writer.join().expect("the client thread does not panic"))
                .collect();
            let mut client = cluster.node(2).client();
            for (writer, counted) in counted.into_iter().enumerate() {
                let sum: i64 = (0..10)
                    .map(|n| {
                        retry_until_ok(&mut client, &format!("COUNT counter-{writer}-{n}")).int()
                    })
                    .sum();
                assert_eq!(sum, counted, "wrong total for writer {writer}");
            }
        });
    }
}

/// A write that waits for an ownership change is not overtaken by a later write of the same client.
#[test]
fn writes_of_one_client_stay_in_order_while_partitions_move() {
    const IN_FLIGHT: usize = 16;
    let cluster = Cluster::apart(2, &[MEMORY, &["--n", "1"]].concat());
    let (first, stop) = (cluster.node(1), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let write = |key: usize| {
            let stop = &stop;
            move || {
                let mut client = first.client();
                let mut sent = 0;
                while !stop.load(Ordering::Relaxed) || sent < IN_FLIGHT {
                    client.send(&line(&format!("SET k{key} {sent}")));
                    sent += 1;
                    if sent > IN_FLIGHT {
                        assert_eq!(client.reply(), Reply::ok());
                    }
                }
                for _ in 0..IN_FLIGHT {
                    assert_eq!(client.reply(), Reply::ok());
                }
                (key, client.run(&format!("GET k{key}")), sent - 1)
            }
        };
        let writers: Vec<_> = (0..24).map(|key| scope.spawn(write(key))).collect();
        cluster.join(2);
        cluster.commit();
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            let (key, there, last) = writer.join().expect("the client thread does not panic");
            assert_eq!(there, last.to_string().as_str().into(), "k{key}");
        }
    });
}
