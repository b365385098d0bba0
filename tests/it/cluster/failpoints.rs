//! Crashes a node, as `kill -9` would, at each failpoint of a transfer. The crashed node is the
//! sender, the receiver or the claimant. After it restarts, the transfer must complete, no
//! partition may have two owners, and no write may be lost or applied twice.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use super::retry_until_ok;

const KEYS: usize = 600;
/// The size of each value in bytes. At this size, each of the eight partitions is transferred in
/// two pages.
const VALUE: usize = 6 * 1024;
const FLAGS: &[&str] = &[
    "--sync",
    "always",
    "--n",
    "1",
    "--ring-size",
    "8",
    "--transfers-retention",
    "300ms",
];
const COUNTERS: usize = 16;

/// The role of the node that crashes.
#[derive(Clone, Copy)]
enum Role {
    /// The member that hands off partitions and is not the claimant.
    Sender,
    /// The joining node.
    Receiver,
    /// The claimant, which in these tests is also one of the nodes that hand off partitions.
    Claimant,
}

fn value(n: usize) -> String {
    format!("{n:06}").repeat(VALUE / 6)
}

/// The outcomes of one client's increments of a counter. No other client increments that counter.
#[derive(Clone, Copy, Default)]
struct Count {
    /// Increments that were acknowledged.
    acknowledged: i64,
    /// Increments that returned an error, and may or may not have been applied.
    unknown: i64,
}

/// Increments the counters until `stop` is set.
fn increment_until_stopped(node: &Node, stop: &AtomicBool) -> Vec<Count> {
    let mut client = node.client();
    let mut counts = vec![Count::default(); COUNTERS];
    while !stop.load(Ordering::Relaxed) {
        for (n, count) in counts.iter_mut().enumerate() {
            match client.run(&format!("INCR counter-{n}")) {
                Reply::Int(_) => count.acknowledged += 1,
                Reply::Error(_) => count.unknown += 1,
                other => panic!("{other:?}"),
            }
        }
    }
    counts
}

/// Asserts that each partition of each service is served only by its owner.
fn assert_one_owner_per_partition(cluster: &Cluster) {
    let ring = cluster.node(1).json("/v1/ring");
    let mut serving = 0;
    for node in cluster.nodes() {
        let view = node.json("/v1/vnodes");
        let vnodes = view["vnodes"]
            .as_array()
            .expect("the JSON field is an array")
            .iter();
        for vnode in vnodes.filter(|vnode| vnode["kind"] == "primary") {
            let partition = vnode["partition"]
                .as_u64()
                .expect("the JSON field is a number");
            let owner =
                &ring["owners"][usize::try_from(partition).expect("the number is in range")];
            assert_eq!(*owner, *node.name, "wrong owner of partition {partition}");
            serving += 1;
        }
    }
    assert_eq!(serving, 8 * 3);
}

fn crash_during_transfer(role: Role, place: &str, passes: usize) {
    let mut cluster = Cluster::faulty(2, FLAGS);
    cluster.join(2);
    cluster.commit();
    cluster.seated();
    cluster.add(&[]);
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("SET k{n} {}", value(n))), Reply::ok());
    }
    let claimant = cluster.claimant();
    let number = match role {
        Role::Sender => 3 - claimant,
        Role::Receiver => 3,
        Role::Claimant => claimant,
    };
    let stays = 3 - number.min(2);
    cluster.join(3);
    cluster.node(1).must(&["cluster", "plan"]);
    cluster.end_at(number, place, passes);
    let stop = AtomicBool::new(false);
    let counts = std::thread::scope(|scope| {
        let (cluster, stop) = (&cluster, &stop);
        let counting = scope.spawn(move || increment_until_stopped(cluster.node(stays), stop));
        // Ignore the result: node 1 may be the node that crashes.
        cluster.node(1).cli(&["cluster", "commit"]);
        eventually(&format!("the node to crash at {place}"), || {
            let answers = TcpStream::connect(cluster.node(number).resp);
            answers.is_err().then_some(())
        });
        stop.store(true, Ordering::Relaxed);
        counting.join().expect("the client thread does not panic")
    });
    cluster.await_crash(number);
    cluster.restart(number);
    cluster.agree();
    cluster
        .node(1)
        .must(&["cluster", "wait", "--for", "settled", "--timeout", "60s"]);
    eventually(
        "all transfers to finish and retained rows to be removed",
        || {
            let none = |node: &Node| {
                let view = node.json("/v1/transfers");
                view["transfers"] == serde_json::json!([])
                    && view["retained"] == serde_json::json!([])
            };
            cluster.nodes().all(none).then_some(())
        },
    );
    assert_one_owner_per_partition(&cluster);
    for node in cluster.nodes() {
        let mut client = node.client();
        assert_eq!(
            retry_until_ok(&mut client, "DBSIZE").int(),
            600,
            "{}",
            node.name
        );
        for n in 0..KEYS {
            let held = retry_until_ok(&mut client, &format!("GET k{n}"));
            assert_eq!(held, value(n).as_str().into(), "{} k{n}", node.name);
        }
        for (n, count) in counts.iter().enumerate() {
            let sum = retry_until_ok(&mut client, &format!("COUNT counter-{n}")).int();
            let most = count.acknowledged + count.unknown;
            assert!(
                (count.acknowledged..=most).contains(&sum),
                "counter-{n} is {sum}, expected between {} and {most}",
                count.acknowledged
            );
        }
    }
}

#[test]
fn receiver_crash_before_its_periodic_sync_loses_no_transferred_row() {
    let flags = ["--sync-interval", "1h", "--n", "1", "--ring-size", "8"];
    let mut cluster = Cluster::faulty(2, &flags);
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.end_at(2, "taken-over", 0);
    cluster.join(2);
    for word in ["plan", "commit"] {
        cluster.node(1).must(&["cluster", word]);
    }
    cluster.await_crash(2);
    cluster.restart(2);
    cluster.agree();
    for n in 0..KEYS {
        let held = retry_until_ok(&mut client, &format!("GET k{n}"));
        assert_eq!(held, format!("v{n}").as_str().into(), "k{n}");
    }
}

/// During a handoff, commands wait while a node does not know whether it still owns their
/// partition. A command that timed out while waiting must not run after the crashed peer restarts.
#[test]
fn a_clear_command_that_timed_out_during_a_handoff_is_not_applied_later() {
    let flags = ["--coverage-timeout", "500ms", "--sync", "always"];
    let flags = [&flags[..], &["--n", "1", "--ring-size", "8"]].concat();
    let mut cluster = Cluster::faulty(2, &flags);
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.end_at(1, "frozen", 0);
    cluster.join(2);
    cluster.node(1).must(&["cluster", "plan"]);
    cluster.node(1).cli(&["cluster", "commit"]);
    cluster.await_crash(1);
    cluster.kill(2);
    cluster.restart(1);
    let refused = cluster.node(1).client().run("CLEAR");
    assert!(
        matches!(&refused, Reply::Error(why) if why.starts_with("TIMEOUT ")),
        "{refused:?}"
    );
    cluster.restart(2);
    cluster.agree();
    let settled = ["cluster", "wait", "--for", "settled", "--timeout", "60s"];
    cluster.node(1).must(&settled);
    let left = retry_until_ok(&mut cluster.node(1).client(), "DBSIZE").int();
    assert!(left > 0, "the CLEAR that timed out was applied later");
}

macro_rules! failpoints {
    ($($test:ident: $role:ident $place:literal $passes:literal)*) => {
        $(
            #[test]
            fn $test() {
                crash_during_transfer(Role::$role, $place, $passes);
            }
        )*
    };
}

failpoints! {
    handoff_survives_sender_crash_before_the_first_page: Sender "copy-begins" 0
    handoff_survives_sender_crash_after_a_page: Sender "page-sent" 1
    handoff_survives_sender_crash_after_the_last_page: Sender "copy-ends" 0
    handoff_survives_sender_crash_once_the_hash_trees_match: Sender "trees-equal" 0
    handoff_survives_sender_crash_while_the_partition_is_frozen: Sender "frozen" 0
    handoff_survives_sender_crash_after_sending_the_last_changes: Sender "rest-sent" 0
    handoff_survives_sender_crash_after_persisting_its_offer: Sender "offer-kept" 0
    handoff_survives_sender_crash_after_the_ownership_change_commits: Sender "flip-agreed" 0
    handoff_survives_sender_crash_after_releasing_the_partition: Sender "given-up" 0
    handoff_survives_sender_crash_before_removing_its_rows: Sender "owner-confirmed" 0
    handoff_survives_sender_crash_after_removing_its_rows: Sender "rows-removed" 0
    handoff_survives_receiver_crash_after_granting_a_transfer_slot: Receiver "place-given" 0
    handoff_survives_receiver_crash_when_a_page_arrives: Receiver "page-arrived" 1
    handoff_survives_receiver_crash_after_merging_a_page: Receiver "page-merged" 0
    handoff_survives_receiver_crash_when_it_takes_ownership: Receiver "taken-over" 0
    handoff_survives_claimant_crash_on_an_ownership_change_request: Claimant "claimant-asked" 0
    handoff_survives_claimant_crash_after_committing_an_ownership_change: Claimant "claimant-agreed" 0
    handoff_survives_claimant_crash_while_it_sends_pages: Claimant "page-sent" 0
}
