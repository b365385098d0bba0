//! Tests resizing the ring under client load. Replies must stay correct even if any node crashes
//! during the resize.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, eventually, text};

use super::retry_until_ok;
use crate::damage::{await_status, damage_throughout, largest_table};
use crate::replication::operator::assert_stored;

const KEYS: usize = 600;
const COUNTERS: usize = 16;
/// The number of concurrent clients, enough that commands queue at their vnodes.
const CLIENTS: usize = 3;
/// How many times each client increments each counter in one pipeline.
const ROUNDS: usize = 2;
const FLAGS: &[&str] = &["--sync", "always", "--ring-size", "16"];
const NO_RETENTION: &[&str] = &["--transfers-retention", "0s"];

fn seed(node: &Node) {
    let mut client = node.client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
}

/// Runs [`assert_keys_on`] on every node, for all `KEYS` keys.
fn assert_all_keys(cluster: &Cluster) {
    for node in cluster.nodes() {
        assert_keys_on(node, KEYS);
    }
}

/// Asserts that a node has exactly the first `count` keys: `DBSIZE` counts them, `KEYS` lists each
/// once, and `GET` returns their values.
fn assert_keys_on(node: &Node, count: usize) {
    let mut client = node.client();
    let keys = i64::try_from(count).expect("the number is in range");
    assert_eq!(
        retry_until_ok(&mut client, "DBSIZE").int(),
        keys,
        "{}",
        node.name
    );
    let listed: Vec<String> = retry_until_ok(&mut client, "KEYS *")
        .items()
        .iter()
        .map(Reply::text)
        .collect();
    let names: BTreeSet<&String> = listed.iter().collect();
    assert_eq!((listed.len(), names.len()), (count, count), "{}", node.name);
    for n in 0..count {
        let held = retry_until_ok(&mut client, &format!("GET k{n}"));
        assert_eq!(held, format!("v{n}").as_str().into(), "{} k{n}", node.name);
    }
}

/// The results that clients observed during a cluster operation.
#[derive(Default)]
struct Observed {
    /// The initial value of each counter.
    before: Vec<i64>,
    /// For each counter, the numbers of acknowledged and of failed increments.
    counts: Vec<(i64, i64)>,
    /// Every distinct `DBSIZE` reply.
    sizes: BTreeSet<i64>,
    /// The errors that increments returned.
    refused: Vec<String>,
}

impl Observed {
    /// Merges the results of another concurrent client.
    fn and(mut self, other: Observed) -> Observed {
        for (mine, its) in self.counts.iter_mut().zip(other.counts) {
            *mine = (mine.0 + its.0, mine.1 + its.1);
        }
        self.sizes.extend(other.sizes);
        self.refused.extend(other.refused);
        self
    }
}

/// Increments the counters and runs `DBSIZE` until `stop` is set.
fn watch(mut client: Client, stop: &AtomicBool) -> Observed {
    let mut seen = Observed {
        counts: vec![(0, 0); COUNTERS],
        ..Observed::default()
    };
    let counters = (0..COUNTERS).cycle().take(ROUNDS * COUNTERS);
    let pipeline: Vec<_> = counters
        .map(|n| line(&format!("INCR counter-{n}")))
        .collect();
    while !stop.load(Ordering::Relaxed) {
        for (at, reply) in client.pipeline(&pipeline).into_iter().enumerate() {
            let (acknowledged, unknown) = &mut seen.counts[at % COUNTERS];
            match reply {
                Reply::Int(_) => *acknowledged += 1,
                Reply::Error(why) => {
                    *unknown += 1;
                    seen.refused.push(why);
                }
                other => panic!("{other:?}"),
            }
        }
        if let Reply::Int(size) = client.run("DBSIZE") {
            seen.sizes.insert(size);
        }
    }
    seen
}

/// Runs `act` while clients of node `number` increment counters. Returns their results.
fn under_load(cluster: &mut Cluster, number: usize, act: impl FnOnce(&mut Cluster)) -> Observed {
    let stop = AtomicBool::new(false);
    let mut clients = [(); CLIENTS].map(|()| cluster.node(number).client());
    let before = (0..COUNTERS)
        .map(|n| retry_until_ok(&mut clients[0], &format!("COUNT counter-{n}")).int())
        .collect();
    let seen = std::thread::scope(|scope| {
        let watching = clients.map(|client| scope.spawn(|| watch(client, &stop)));
        let stopping = Stop(&stop);
        act(cluster);
        drop(stopping);
        let seen = watching.map(|one| one.join().expect("the client thread does not panic"));
        seen.into_iter()
            .reduce(Observed::and)
            .expect("at least one client")
    });
    Observed { before, ..seen }
}

/// Stops the clients on drop, even if the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Asserts that no increment was lost or applied twice, and that the number of keys never changed.
fn assert_consistent(cluster: &Cluster, seen: &Observed) {
    let keys = i64::try_from(KEYS).expect("the number is in range");
    assert!(
        seen.sizes.iter().all(|size| *size == keys),
        "{:?}",
        seen.sizes
    );
    for node in cluster.nodes() {
        let mut client = node.client();
        for (n, (acknowledged, unknown)) in seen.counts.iter().enumerate() {
            let sum =
                retry_until_ok(&mut client, &format!("COUNT counter-{n}")).int() - seen.before[n];
            assert!(
                (*acknowledged..=acknowledged + unknown).contains(&sum),
                "counter-{n} is {sum} on {}: {acknowledged} acknowledged, {unknown} unknown",
                node.name
            );
        }
    }
}

fn stage(node: &Node, partitions: u16) {
    node.must(&["cluster", "resize", &partitions.to_string()]);
    node.must(&["cluster", "plan"]);
}

#[test]
fn one_node_doubles_and_halves_its_ring_with_restarts_in_between() {
    let mut cluster = Cluster::apart(1, FLAGS);
    seed(cluster.node(1));
    for partitions in [32, 16, 8] {
        let seen = under_load(&mut cluster, 1, |cluster| {
            cluster.begin_resize(partitions);
            cluster.await_resized(partitions);
        });
        assert!(seen.refused.is_empty(), "{:?}", seen.refused);
        assert_consistent(&cluster, &seen);
        assert_all_keys(&cluster);
        cluster.kill(1);
        cluster.restart(1);
        cluster.agree();
        assert_all_keys(&cluster);
    }
}

#[test]
fn three_nodes_resize_their_ring_without_client_errors() {
    let mut cluster = Cluster::of(3, FLAGS);
    cluster.seated();
    seed(cluster.node(1));
    let seen = under_load(&mut cluster, 2, |cluster| {
        for partitions in [32, 16] {
            stage(cluster.node(3), partitions);
            cluster.node(3).must(&["cluster", "commit"]);
            cluster.await_resized(partitions);
        }
    });
    assert!(seen.refused.is_empty(), "{:?}", seen.refused);
    assert_consistent(&cluster, &seen);
    assert_all_keys(&cluster);
}

#[test]
fn a_cancelled_resize_leaves_owners_and_data_unchanged() {
    let mut cluster = Cluster::of(3, FLAGS);
    cluster.seated();
    seed(cluster.node(1));
    let before = cluster.node(1).json("/v1/ring")["owners"].clone();
    let seen = under_load(&mut cluster, 1, |cluster| {
        let node = cluster.node(2);
        // Halving a ring first moves partitions between nodes. Pause transfers, so that the resize
        // stays in that phase.
        node.must(&["transfers", "pause"]);
        stage(node, 8);
        node.must(&["cluster", "commit"]);
        node.refuses(
            &["cluster", "resize", "32"],
            &["being resized from 16 to 8"],
        );
        node.refuses(&["cluster", "leave"], &["being resized from 16 to 8"]);
        stage(node, 16);
        node.must(&["cluster", "commit"]);
        node.must(&["transfers", "resume"]);
        cluster.await_resized(16);
    });
    let after = cluster.node(1).json("/v1/ring")["owners"].clone();
    assert!(seen.refused.is_empty(), "{:?}", seen.refused);
    assert_eq!(after, before);
    assert_consistent(&cluster, &seen);
    assert_all_keys(&cluster);
    let seen = under_load(&mut cluster, 3, |cluster| {
        cluster.begin_resize(8);
        cluster.await_resized(8);
    });
    assert_consistent(&cluster, &seen);
    assert_all_keys(&cluster);
}

#[test]
fn a_resize_needs_all_nodes_up_and_survives_a_node_restart() {
    let mut cluster = Cluster::of(3, FLAGS);
    cluster.seated();
    seed(cluster.node(1));
    kill_and_mark_down(&mut cluster, 3);
    let seen = under_load(&mut cluster, 1, |cluster| {
        let change = cluster.node(1).cli(&["cluster", "resize", "32"]);
        assert!(change.status.success());
        cluster
            .node(1)
            .refuses(&["cluster", "plan"], &["node3@test is down"]);
        cluster.restart(3);
        eventually("the node to be valid again", || {
            let plan = cluster.node(1).cli(&["cluster", "plan"]);
            plan.status.success().then_some(())
        });
        cluster.node(1).must(&["transfers", "pause"]);
        cluster.node(1).must(&["cluster", "commit"]);
        cluster.kill(3);
        cluster.restart(3);
        cluster.node(1).must(&["transfers", "resume"]);
        cluster.await_resized(32);
    });
    assert_consistent(&cluster, &seen);
    assert_all_keys(&cluster);
}

#[test]
fn after_a_resize_partition_numbers_refer_to_the_new_ring() {
    let cluster = Cluster::of(3, FLAGS);
    cluster.seated();
    cluster.begin_resize(32);
    cluster.await_resized(32);
    let node = cluster.node(1);
    let mut client = node.client();
    let mut seen = BTreeSet::new();
    for _ in 0..400 {
        // Send `PING.PING` both with and without a trace, because the two use different guest
        // interfaces (typed and batch).
        let traced = client.run("VNODE.TRACE PING.PING").items();
        let said = traced[0].clone().items()[1].int();
        let step = traced[1].clone().items()[0].clone().items();
        assert_eq!(step[1].int(), said, "{step:?}");
        seen.extend([said, client.run("PING.PING").items()[1].int()]);
    }
    assert!(
        seen.first() >= Some(&0) && seen.last() < Some(&32),
        "{seen:?}"
    );
    let repaired = node.must(&["transfers", "repair", "31"]);
    assert!(repaired.contains("is repairing partition 31"), "{repaired}");
    node.refuses(
        &["transfers", "repair", "32"],
        &["partition 32 is not on a ring of 32"],
    );
    let owner = node.json("/v1/ring")["owners"][31].clone();
    let mut nodes = cluster.nodes();
    let owner = nodes.find(|node| owner == node.name.as_str());
    let kv = tests::guest("kv").display().to_string();
    let shadow = |partition| {
        let words = ["--partitions", partition, "--for", "100ms"];
        [&["guest", "shadow", &kv, "--service", "kv"], &words[..]].concat()
    };
    let owner = owner.expect("the owner is a running node");
    owner.refuses(&shadow("31"), &["no command was compared"]);
    assert_eq!(
        owner.json("/v1/services/kv/shadow")["partitions"],
        json!([31])
    );
    owner.refuses(&shadow("32"), &["there is no partition"]);
}

#[test]
fn node_removed_after_a_resize_restarts_standalone_with_the_new_ring_size() {
    let mut cluster = Cluster::of(3, FLAGS);
    cluster.seated();
    seed(cluster.node(1));
    cluster.begin_resize(32);
    cluster.await_resized(32);
    // Pause transfers, because the removed node would otherwise hand off its rows before it exits.
    cluster.node(1).must(&["transfers", "pause"]);
    let first = cluster.node(1);
    first.must(&["cluster", "force-remove", "node3@test"]);
    eventually("the removal to be committed", || {
        let done = |word| Some(first.cli(&["cluster", word])).filter(|done| done.status.success());
        let plan = text(&done("plan")?);
        assert!(plan.contains("note: node3@test is up"), "{plan}");
        done("commit")
    });
    eventually("the removed node to exit", || {
        cluster.node_mut(3).has_ended().then_some(())
    });
    cluster.restart(3);
    let view = cluster.node(3).json("/v1/cluster");
    assert_eq!(view["ring_size"], json!(32));
    assert_eq!(view["members"].as_array().map(Vec::len), Some(1), "{view}");
    // The removed node lacks some keys: on a ring of 32 partitions, not every preference list
    // includes all three nodes.
    let mut client = cluster.node(3).client();
    let held = retry_until_ok(&mut client, "KEYS k*").items();
    assert!(held.len() > KEYS / 2, "{} of {KEYS}", held.len());
    for key in held.iter().map(Reply::text) {
        let value = key.replacen('k', "v", 1);
        let found = retry_until_ok(&mut client, &format!("GET {key}"));
        assert_eq!(found, value.as_str().into(), "{key}");
    }
    let first = cluster.node(1).http.to_string();
    let join = ["cluster", "join", &first];
    // The node cannot rejoin, because the cluster may have deleted some of the node's keys since it
    // was removed.
    cluster.node(3).refuses(
        &join,
        &["removed from that cluster", "empty data directory"],
    );
}

#[test]
fn nodes_with_and_without_data_join_a_ring_that_was_doubled_and_halved() {
    let mut cluster = Cluster::apart(3, FLAGS);
    seed(cluster.node(1));
    for partitions in [32, 16] {
        cluster.begin_resize(partitions);
        eventually(&format!("a ring of {partitions}"), || {
            let view = cluster.node(1).json("/v1/cluster");
            (view["ring_size"] == json!(partitions) && view["resize"] == Value::Null).then_some(())
        });
    }
    // Node 2 joins without data. Node 3 joins with data, and its partition ids differ from the
    // cluster's because its own ring was never resized.
    let mut client = cluster.node(3).client();
    for n in KEYS..KEYS + 100 {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    cluster.seated();
    cluster.await_resized(16);
    let has_all = |cluster: &Cluster| {
        eventually("the cluster to count the keys of all joined nodes", || {
            let size = retry_until_ok(&mut cluster.node(1).client(), "DBSIZE").int();
            (size == i64::try_from(KEYS + 100).expect("the number is in range")).then_some(())
        });
        for node in cluster.nodes() {
            assert_keys_on(node, KEYS + 100);
        }
    };
    has_all(&cluster);
    for number in 1..=3 {
        cluster.kill(number);
    }
    for number in 1..=3 {
        cluster.restart(number);
    }
    cluster.agree();
    has_all(&cluster);
}

/// A cluster of `members` nodes, and a separate node that has the rows. Both have rings of 16.
fn nodes_of_different_generations(members: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::faulty(0, &[&["--sync", "always"], flags].concat());
    for _ in 0..members {
        cluster.add(&["--ring-size", "16"]);
    }
    let mut cluster = cluster.joined();
    cluster.seated();
    // Resize the last node's own ring to the cluster's size before it joins. Its ring generation is
    // then one ahead of the cluster's, so its rows could be mistaken for the copies of a resize.
    let last = cluster.add(&["--ring-size", "8"]);
    let last = cluster.node(last);
    seed(last);
    stage(last, 16);
    last.must(&["cluster", "commit"]);
    eventually("a ring of 16", || {
        let view = last.json("/v1/cluster");
        (view["ring_size"] == json!(16) && view["resize"] == Value::Null).then_some(())
    });
    cluster
}

fn kill_and_mark_down(cluster: &mut Cluster, number: usize) {
    cluster.kill(number);
    let name = format!("node{number}@test");
    eventually("`cluster down` to accept the killed node", || {
        let down = cluster.node(1).cli(&["cluster", "down", &name]);
        down.status.success().then_some(())
    });
}

/// A cluster whose node 4 is down, and has its own rows under the partition ids of the new ring.
/// A forced replacement gets no transfer, so nothing holds a resize off until it has renumbered.
fn replacement_that_misses_the_flip() -> Cluster {
    let mut cluster = nodes_of_different_generations(3, NO_RETENTION);
    // A scrub flushes the rows to a table.
    cluster.node(4).must(&["scrub", "--wait"]);
    kill_and_mark_down(&mut cluster, 3);
    cluster.fail_at(4, "resize-renumbers", usize::MAX);
    cluster.join(4);
    let first = cluster.node(1);
    first.must(&["cluster", "force-replace", "node3@test", "node4@test"]);
    first.must(&["cluster", "plan"]);
    first.must(&["cluster", "commit"]);
    cluster.begin_resize(32);
    kill_and_mark_down(&mut cluster, 4);
    await_ring_of_32(cluster.node(1));
    cluster
}

fn await_ring_of_32(node: &Node) {
    eventually("a ring of 32", || {
        (node.json("/v1/cluster")["ring_size"] == 32).then_some(())
    });
}

/// Lets node 4 learn the new ring and crash, so that its next start has to set its rows aside.
fn crash_while_setting_rows_aside(cluster: &mut Cluster) {
    cluster.end_at(4, "partition-set-aside", 5);
    cluster.spawn(4, cluster.node(4).resp.port(), &[]);
    cluster.await_crash(4);
}

/// Lets node 4 finish the resize, and waits until `count` of its keys are served.
fn finish_replacement(cluster: &Cluster, count: usize) {
    await_ring_of_32(cluster.node(4));
    cluster.stop_failing(4, "resize-renumbers");
    let mut client = cluster.node(1).client();
    eventually("the keys to reach their replicas", || {
        let is_served = |n: &usize| client.run(&format!("GET k{n}")) == (&*format!("v{n}")).into();
        ((0..KEYS).filter(is_served).count() >= count).then_some(())
    });
    eventually("the resize to end", || {
        let view = cluster.node(1).json("/v1/cluster");
        view["resize"].is_null().then_some(())
    });
}

#[test]
fn a_replacement_that_misses_the_flip_keeps_its_rows() {
    let mut cluster = replacement_that_misses_the_flip();
    cluster.restart(4);
    finish_replacement(&cluster, KEYS);
}

#[test]
fn a_replacement_that_misses_the_flip_survives_a_crash_while_it_sets_its_rows_aside() {
    let mut cluster = replacement_that_misses_the_flip();
    crash_while_setting_rows_aside(&mut cluster);
    cluster.restart(4);
    finish_replacement(&cluster, KEYS);
}

#[test]
fn a_replacement_that_misses_the_flip_repairs_the_rows_that_it_sets_aside() {
    for is_at_startup in [true, false] {
        let mut cluster = replacement_that_misses_the_flip();
        let table = largest_table(&cluster.node(4).data);
        if is_at_startup {
            crash_while_setting_rows_aside(&mut cluster);
        }
        damage_throughout(&table, 3);
        cluster.restart(4);
        await_status(cluster.node(1), "node4@test: the node has repaired");
        await_status(cluster.node(1), "a write to 32 ranges of kv");
        finish_replacement(&cluster, KEYS / 4);
    }
}

#[test]
fn no_resize_starts_until_a_joining_node_has_renumbered_its_partitions() {
    let cluster = nodes_of_different_generations(1, NO_RETENTION);
    let first = cluster.node(1);
    cluster.fail_at(2, "resize-removes", usize::MAX);
    cluster.join(2);
    for word in ["plan", "commit"] {
        first.must(&["cluster", word]);
    }
    eventually("the transfers to wait for the node", || {
        let shown = first.must(&["transfers"]);
        shown.contains("still moving its own rows").then_some(())
    });
    first.must(&["cluster", "resize", "8"]);
    first.refuses(&["cluster", "plan"], &["partitions are moving"]);
    first.must(&["cluster", "clear"]);
    cluster.stop_failing(2, "resize-removes");
    cluster.await_resized(16);
    cluster.begin_resize(8);
    cluster.await_resized(8);
    assert_all_keys(&cluster);
    assert_stored(&cluster, cluster.copies("kv", "k", KEYS));
}

#[test]
fn a_joining_node_survives_a_crash_while_renumbering_its_partitions() {
    let mut cluster = nodes_of_different_generations(1, &[]);
    cluster.end_at(2, "resize-inherits", 0);
    cluster.join(2);
    for word in ["plan", "commit"] {
        cluster.node(1).must(&["cluster", word]);
    }
    cluster.await_crash(2);
    cluster.restart(2);
    cluster.agree();
    cluster.await_resized(16);
    assert_all_keys(&cluster);
}

#[test]
fn a_ring_resize_retries_its_store_writes_when_they_fail() {
    let cluster = &mut Cluster::faulty(1, FLAGS);
    seed(cluster.node(1));
    cluster.fail_at(1, "resize-changes", 3);
    let seen = under_load(cluster, 1, |cluster| {
        cluster.begin_resize(32);
        cluster.await_resized(32);
    });
    assert_eq!(cluster.failures_left(1, "resize-changes"), 0);
    assert!(seen.refused.is_empty(), "{:?}", seen.refused);
    assert_consistent(cluster, &seen);
    assert_all_keys(cluster);
}

#[test]
fn commands_time_out_if_a_resize_cannot_copy_their_rows_from_the_old_ring() {
    let flags = [FLAGS, &["--request-timeout", "2s"]].concat();
    let cluster = &mut Cluster::faulty(1, &flags);
    seed(cluster.node(1));
    cluster.fail_at(1, "resize-changes", usize::MAX);
    let seen = under_load(cluster, 1, |cluster| {
        cluster.begin_resize(32);
        let mut client = cluster.node(1).client();
        eventually("a command to be refused", || {
            let late = |n| client.run(&format!("GET k{n}")).is_error("TIMEOUT");
            (0..KEYS).any(late).then_some(())
        });
        cluster.stop_failing(1, "resize-changes");
        cluster.await_resized(32);
    });
    assert!(
        // Every error must be a timeout. Some commands time out waiting for rows from the old ring,
        // and others waiting for replicas that lack those rows.
        seen.refused
            .iter()
            .all(|why| why.contains("TIMEOUT") || why.contains(" timeout")),
        "{:?}",
        seen.refused
    );
    assert_consistent(cluster, &seen);
    assert_all_keys(cluster);
}

#[test]
fn the_status_reports_a_worker_while_it_keeps_failing() {
    let cluster = &mut Cluster::faulty(1, FLAGS);
    seed(cluster.node(1));
    cluster.fail_at(1, "resize-changes", usize::MAX);
    cluster.begin_resize(32);
    let reported = || {
        let problems = cluster.node(1).json("/v1/status")["problems"].to_string();
        Some(problems).filter(|all| all.contains("the ring resize task keeps failing"))
    };
    let problems = eventually("the worker to be reported", reported);
    for part in ["worker_failing", "failure injected by a failpoint"] {
        assert!(problems.contains(part), "{problems}");
    }
    cluster.stop_failing(1, "resize-changes");
    eventually("the worker to recover", || {
        reported().is_none().then_some(())
    });
}

/// The number of rows that a node still retains after handing them off.
fn retained(node: &Node) -> u64 {
    let transfers = node.json("/v1/transfers");
    let rows = transfers["retained"]
        .as_array()
        .expect("the JSON field is an array")
        .iter();
    rows.map(|row| row["objects"].as_u64().expect("the JSON field is a number"))
        .sum()
}

#[test]
fn a_resize_does_not_delete_the_rows_that_a_former_owner_retains_after_a_handoff() {
    let cluster = Cluster::apart(2, FLAGS);
    seed(cluster.node(1));
    cluster.join(2);
    cluster.commit();
    cluster.seated();
    cluster.await_resized(16);
    let before = retained(cluster.node(1));
    assert!(
        before > 0,
        "node1 should retain the rows that it handed off"
    );
    cluster.begin_resize(32);
    cluster.await_resized(32);
    assert_eq!(retained(cluster.node(1)), before);
    assert_all_keys(&cluster);
}

/// The role of the node that crashes.
#[derive(Clone, Copy)]
enum Role {
    Claimant,
    Other,
}

/// Resizes the ring and crashes a node at the failpoint `place`. The node passes that failpoint
/// `passes` times before it crashes.
fn crash_during_resize(role: Role, (from, to): (u16, u16), place: &str, passes: usize) {
    let size = from.to_string();
    let mut cluster = Cluster::faulty(3, &["--sync", "always", "--ring-size", &size]);
    for number in 2..=3 {
        cluster.join(number);
    }
    cluster.commit();
    cluster.seated();
    seed(cluster.node(1));
    let claimant = cluster.claimant();
    let other = claimant % 3 + 1;
    let (number, stays) = match role {
        Role::Claimant => (claimant, other),
        Role::Other => (other, claimant),
    };
    let seen = under_load(&mut cluster, stays, |cluster| {
        stage(cluster.node(stays), to);
        cluster.end_at(number, place, passes);
        cluster.node(stays).must(&["cluster", "commit"]);
        eventually(&format!("the node to crash at {place}"), || {
            cluster.node_mut(number).has_ended().then_some(())
        });
        cluster.restart(number);
        cluster.agree();
        cluster.await_resized(to);
    });
    assert_consistent(&cluster, &seen);
    assert_all_keys(&cluster);
}

macro_rules! failpoints {
    ($($test:ident: $role:ident $sizes:tt $place:literal $passes:literal)*) => {
        $(
            #[test]
            fn $test() {
                crash_during_resize(Role::$role, $sizes, $place, $passes);
            }
        )*
    };
}

failpoints! {
    resize_survives_a_crash_after_a_page_is_copied: Other (16, 32) "resize-page" 3
    resize_survives_a_crash_after_all_rows_are_copied: Other (16, 32) "resize-filled" 0
    resize_survives_a_crash_after_a_node_learns_the_new_ring: Other (16, 32) "resize-flipped" 0
    resize_survives_a_crash_before_new_partitions_inherit_their_rows: Other (32, 16) "resize-inherits" 0
    resize_survives_a_crash_after_new_partitions_inherit_their_rows: Other (16, 32) "resize-inherited" 0
    resize_survives_a_crash_after_cleaning_up_the_old_ring: Other (32, 16) "resize-cleaned" 0
    resize_survives_a_crash_while_the_ring_halves: Other (32, 16) "resize-page" 3
    resize_survives_a_claimant_crash_before_switching_rings: Claimant (16, 32) "resize-flips" 0
    resize_survives_a_claimant_crash_after_switching_rings: Claimant (32, 16) "resize-flipped" 0
}
