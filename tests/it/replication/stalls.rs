//! Tests of reads sent to a node that has stalled and missed writes.

use std::sync::atomic::{AtomicBool, Ordering};

use tests::resp::{Reply, line};
use tests::{Cluster, signal};

use super::operator::{expect, for_each};
use super::{MEMORY, seen_down};

const KEYS: usize = 200;

/// Returns a two-node cluster in which node 2 has just resumed from a stall. Node 2 missed the
/// writes of the value `new` to the keys that match `key`, and hinted handoff is paused. With two
/// nodes, each range has two of its three replicas on the same node.
fn behind_on(key: &str) -> Cluster {
    let cluster = Cluster::of(2, &[MEMORY, &["--ring-size", "8"]].concat());
    let (first, pid) = (cluster.node(1), cluster.node(2).pid().to_string());
    let set = |value| expect(first, &format!("SET {key} {value}"), 0..KEYS, Reply::ok());
    set("old");
    first.must(&["transfers", "pause"]);
    signal("STOP", &pid);
    seen_down(&cluster, &[2]);
    set("new");
    signal("CONT", &pid);
    cluster
}

#[test]
fn stalled_node_serves_no_stale_value_even_if_its_local_replicas_form_a_read_quorum() {
    let cluster = behind_on("k#");
    for reply in for_each(cluster.node(2), "GET k#", 0..KEYS) {
        assert!(
            reply == "new".into() || matches!(reply, Reply::Error(_)),
            "{reply:?}"
        );
    }
    cluster.agree();
    expect(cluster.node(2), "GET k#", 0..KEYS, "new");
}

#[test]
fn pipelined_reads_stay_in_order_while_one_of_them_merges_divergent_replicas() {
    let cluster = behind_on("{#}behind");
    cluster.agree();
    let is_done = AtomicBool::new(false);
    let replies: Vec<Vec<Reply>> = std::thread::scope(|scope| {
        let reads = |tag: usize| {
            let (hot, is_done) = (format!("{{{tag}}}hot"), &is_done);
            is_done.store(false, Ordering::Relaxed);
            let (mut client, key) = (cluster.node(2).client(), hot.clone());
            client.run(&format!("SET {key} 0"));
            let writer = scope.spawn(move || {
                let numbers = (1..100_000).take_while(|_| !is_done.load(Ordering::Relaxed));
                numbers.for_each(|number: u64| drop(client.run(&format!("SET {key} {number}"))));
            });
            // Pipeline more reads than fit in one request to a replica. Only the first read needs a
            // merge, because only its key has divergent replicas.
            let mut commands = vec![line(&format!("GET {{{tag}}}behind"))];
            commands.extend(std::iter::repeat_n(line(&format!("GET {hot}")), 80));
            let replies = cluster.node(1 + tag % 2).client().pipeline(&commands);
            is_done.store(true, Ordering::Relaxed);
            writer.join().unwrap();
            replies
        };
        (0..40).map(reads).collect()
    });
    for replies in replies {
        assert_eq!(replies[0], "new".into());
        let numbers = replies[1..]
            .iter()
            .map(|one| one.text().parse::<u64>().unwrap());
        assert!(numbers.is_sorted(), "{replies:?}");
    }
}
