//! Tests of how operators monitor and control transfers.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tests::resp::{Client, Reply, encode};
use tests::{Cluster, Node, eventually};

use super::{MEMORY, retry_until_ok};

/// Sets `count` keys with values of 1 KiB.
fn fill(client: &mut Client, count: usize) {
    for n in 0..count {
        let value = format!("{n:08}").repeat(128);
        assert_eq!(client.run(&format!("SET k{n} {value}")), Reply::ok());
    }
}

fn transfers(node: &Node) -> Vec<Value> {
    let view = node.json("/v1/transfers");
    view["transfers"]
        .as_array()
        .expect("the JSON field is an array")
        .clone()
}

fn settle(cluster: &Cluster) {
    cluster
        .node(1)
        .must(&["cluster", "wait", "--for", "settled", "--timeout", "60s"]);
    cluster.agree();
}

/// Starts two nodes, fills the first with `keys` keys, and plans the join of the second without
/// committing it.
fn planned_join(flags: &[&str], keys: usize) -> Cluster {
    let cluster = Cluster::apart(2, &[MEMORY, &["--n", "1"], flags].concat());
    fill(&mut cluster.node(1).client(), keys);
    cluster.join(2);
    cluster.node(1).must(&["cluster", "plan"]);
    cluster
}

#[test]
fn pausing_stops_transfers_on_every_node_until_they_are_resumed() {
    let cluster = planned_join(&[], 500);
    let said = cluster.node(2).must(&["transfers", "pause"]);
    assert_eq!(said, "transfers are paused\n");
    cluster.node(1).must(&["cluster", "commit"]);
    eventually("all transfers to be reported as paused", || {
        let all = transfers(cluster.node(1));
        let paused = |one: &Value| {
            let why = one["reason"].as_str().unwrap_or_default();
            one["state"] == "waiting" && why.contains("paused")
        };
        (!all.is_empty() && all.iter().all(paused)).then_some(())
    });
    for node in cluster.nodes() {
        assert_eq!(node.json("/v1/transfers")["limits"]["paused"], true);
        assert_eq!(node.client().run("DBSIZE"), Reply::Int(500));
        let problems = &node.json("/v1/status")["problems"];
        assert_eq!(problems[0]["code"], "transfers_paused", "{problems}");
    }
    assert!(cluster.node(1).must(&["transfers"]).contains(", paused"));
    cluster.node(1).must(&["transfers", "resume"]);
    settle(&cluster);
    assert_eq!(cluster.node(2).client().run("DBSIZE"), Reply::Int(500));
}

#[test]
fn a_throttled_transfer_reports_each_phase_and_speeds_up_when_unthrottled() {
    let cluster = planned_join(&["--transfers-bytes-per-second", "100KiB"], 2000);
    cluster.node(1).must(&["cluster", "commit"]);
    let copying = eventually("a transfer to be partly copied", || {
        let all = transfers(cluster.node(1)).into_iter();
        let mut all = all.filter(|one| one["phase"] == "copying" && one["moved_bytes"] != 0);
        all.next()
    });
    assert_eq!(copying["kind"], "ownership", "{copying}");
    assert_eq!(copying["from"], "node1@test", "{copying}");
    assert_eq!(copying["to"], "node2@test", "{copying}");
    assert!(
        copying["rate_bytes_per_second"].as_f64() > Some(0.0),
        "{copying}"
    );
    assert!(copying["since"].is_string(), "{copying}");
    eventually("the receiver to report the transfer with an ETA", || {
        let mut all = transfers(cluster.node(2)).into_iter();
        all.find(|one| one["state"] == "running" && one["eta_seconds"].is_number())
    });
    eventually("a queued transfer to report the concurrency limit", || {
        let mut all = transfers(cluster.node(1)).into_iter();
        all.find(|one| one["reason"] == "1 of 1 outgoing slots are in use")
    });
    let limit = ["transfers", "limit", "4", "--rate", "0"];
    assert_eq!(
        cluster.node(2).must(&limit),
        "transfers go on, limit 4 in, 4 out\n"
    );
    settle(&cluster);
    let mut events = cluster.node(1).events();
    for phase in [
        "entered the copying phase",
        "entered the dual phase",
        "entered the flip phase",
        "finished: the new owner has taken over the partition",
    ] {
        events.wait_for(phase);
    }
    let sent = r#"vnode_transfer_rows_total{kind="ownership"}"#;
    assert!(cluster.node(1).metric(sent) > Some(500.0));
    assert_eq!(cluster.node(2).client().run("DBSIZE"), Reply::Int(2000));
}

#[test]
fn a_per_node_transfer_limit_overrides_the_cluster_wide_limit_and_zero_is_refused() {
    let cluster = Cluster::of(2, MEMORY);
    let limits = |number: usize| cluster.node(number).json("/v1/transfers")["limits"].clone();
    cluster
        .node(2)
        .must(&["transfers", "limit", "--in", "7", "--here"]);
    assert_eq!(
        (&limits(2)["in"], &limits(2)["out"]),
        (&json!(7), &json!(1))
    );
    assert_eq!(limits(1)["in"], 2);
    cluster.node(1).must(&["transfers", "limit", "5"]);
    eventually("node2 to apply the cluster-wide limit", || {
        let known = (&limits(2)["in"], &limits(2)["out"]) == (&json!(7), &json!(5));
        known.then_some(())
    });
    let (status, body) = cluster.node(1).post("/v1/transfers/limit", r#"{"in": 0}"#);
    assert_eq!(status, 422, "{body}");
    let (status, body) = cluster.node(1).post("/v1/transfers/limit", r#"{"inn": 1}"#);
    assert_eq!(status, 422, "{body}");
}

#[test]
fn repair_copies_the_lost_rows_of_a_partition_from_the_other_replicas() {
    let mut cluster = Cluster::of(3, MEMORY);
    fill(&mut cluster.node(1).client(), 200);
    let rows = cluster.copies("kv", "k", 200);
    let lost = lose_and_repair(&mut cluster, rows, 5);
    see_repaired(&cluster, lost);
    let refusal = cluster.node(1).cli(&["transfers", "repair", "64"]);
    assert_eq!(refusal.status.code(), Some(1));
}

/// All keys have the same tag, and so the same ring position. There are too many of them to fit in
/// one repair message.
#[test]
fn repair_restores_many_keys_that_share_a_hash_tag_within_the_rate_limit() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let value = "v".repeat(100);
    for thousand in 0..18 {
        let key = |n| format!("{{t}}{thousand}-{n}");
        let sets = (0..1000).map(|n| encode(&["SET", &key(n), &value]));
        let replies = client.pipeline(&sets.collect::<Vec<_>>());
        assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    }
    let limit = |rate| ["transfers", "limit", "--rate", rate];
    cluster.node(1).must(&limit("1KiB"));
    let rows = 18_000 * cluster.copies("kv", "{t}", 1);
    let lost = lose_and_repair(&mut cluster, rows, 18_000);
    let moved = eventually("the repair to receive its first page", || {
        let all = transfers(cluster.node(3)).into_iter();
        let mut repairs = all.filter(|one| one["kind"] == "repair");
        repairs.find_map(|one| one["moved_objects"].as_u64().filter(|moved| *moved > 0))
    });
    assert!(
        moved < 18_000,
        "the rate limit must apply per page, but {moved} rows moved at once"
    );
    cluster.node(1).must(&limit("0"));
    see_repaired(&cluster, lost);
}

/// Erases node 3's rows, then starts repairing one of its partitions. The partition must have had
/// at least `least` rows. Returns that partition and its former row count.
fn lose_and_repair(cluster: &mut Cluster, rows: usize, least: u64) -> (Value, Value) {
    // Wait until all replicas have their rows, because a write is acknowledged before its third
    // replica has it.
    let copies = |node: &Node| -> u64 {
        let vnodes = node.json("/v1/vnodes");
        let vnodes = vnodes["vnodes"]
            .as_array()
            .expect("the JSON field is an array")
            .iter();
        let vnodes = vnodes.filter(|vnode| vnode["service"] == "kv" && vnode["kind"] == "primary");
        vnodes.filter_map(|vnode| vnode["objects"].as_u64()).sum()
    };
    eventually("every replica to have its keys", || {
        (cluster.nodes().map(copies).sum::<u64>() == rows as u64).then_some(())
    });
    let owned = |node: &Node, least: u64| {
        let vnodes = node.json("/v1/vnodes");
        let vnodes = vnodes["vnodes"]
            .as_array()
            .expect("the JSON field is an array")
            .clone();
        let mut full = vnodes.into_iter().filter(move |vnode| {
            let objects = vnode["objects"]
                .as_u64()
                .expect("the JSON field is a number");
            vnode["service"] == "kv" && vnode["kind"] == "primary" && objects >= least
        });
        full.next()
            .map(|vnode| (vnode["partition"].clone(), vnode["objects"].clone()))
    };
    let full = || owned(cluster.node(3), least);
    let (partition, objects) = eventually("a vnode to have the rows", full);
    // Restart node 3. With memory storage it loses its rows, and its peers do not notice.
    cluster.kill(3);
    cluster.restart(3);
    cluster.agree();
    let number = partition.to_string();
    let said = cluster.node(1).must(&["transfers", "repair", &number]);
    assert!(
        said.starts_with("node3@test is repairing partition"),
        "{said}"
    );
    (partition, objects)
}

fn see_repaired(cluster: &Cluster, (partition, objects): (Value, Value)) {
    // Wait for all repairs, because a node that restarted without data also refills its other
    // partitions.
    eventually("the repairs to finish", || {
        let mut all = transfers(cluster.node(3)).into_iter();
        let ended = r#"vnode_transfers_finished_total{kind="repair"}"#;
        let some = cluster.node(3).metric(ended)? > 0.0;
        (some && !all.any(|one| one["kind"] == "repair")).then_some(())
    });
    eventually("the partition to have its rows", || {
        let vnodes = cluster.node(3).json("/v1/vnodes");
        let vnodes = vnodes["vnodes"]
            .as_array()
            .expect("the JSON field is an array")
            .iter();
        let mut vnodes = vnodes.filter(|vnode| vnode["service"] == "kv");
        let found = vnodes.find(|vnode| vnode["partition"] == partition);
        (found.expect("the repaired vnode is listed")["objects"] == objects).then_some(())
    });
}

#[test]
fn guests_are_notified_of_a_handoff_and_can_postpone_it() {
    let guest = tests::guest("traveller").display().to_string();
    let flags = [
        MEMORY,
        &["--n", "1", "--vnode", &guest, "--transfers-retention", "0s"],
    ]
    .concat();
    let mut cluster = Cluster::apart(2, &flags);
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        assert_eq!(client.run(&format!("PACK bag-{n} things")), Reply::ok());
    }
    cluster.join(2);
    let mut events = cluster.node(1).events();
    cluster.commit();
    events.wait_for("the guest of traveller refuses the handoff: not packed yet");
    eventually("all transfers to finish", || {
        cluster
            .nodes()
            .all(|node| transfers(node).is_empty())
            .then_some(())
    });
    let mut client = cluster.node(2).client();
    for n in 0..100 {
        let bag = retry_until_ok(&mut client, &format!("UNPACK bag-{n}"));
        assert_eq!(bag, "things".into());
    }
    // Wait until the guest's handoff hooks have run. A hook is delayed if its vnode is busy when
    // the transfer finishes.
    cluster.node(1).await_printed("handoff finished", 32);
    cluster.node(1).await_printed("deleted", 1);
    let ended = cluster.take(1).terminate();
    for line in [
        "starting handoff to node2@test",
        "handoff finished: node2@test has it",
        "terminate: another node serves the partition",
        "deleted",
    ] {
        assert!(ended.printed.contains(line), "{line}: {}", ended.printed);
    }
    // The guest's handoff hooks are called for empty partitions too.
    let times = |line: &str| ended.printed.matches(line).count();
    assert_eq!(times("starting handoff"), 32, "{}", ended.printed);
    assert_eq!(times("handoff finished"), 32, "{}", ended.printed);
}

#[test]
fn guests_are_notified_when_a_handoff_is_cancelled() {
    let guest = tests::guest("traveller").display().to_string();
    let slow = ["--transfers-bytes-per-second", "1KiB"];
    let flags = [MEMORY, &["--n", "1", "--vnode", &guest], &slow[..]].concat();
    let mut cluster = Cluster::apart(2, &flags);
    let mut client = cluster.node(1).client();
    // No partition may be small, because a transfer that ends would outdate the plan to leave.
    for n in 0..1000 {
        let bag = "things ".repeat(200);
        assert_eq!(
            client.call(&["PACK", &format!("bag-{n}"), &bag]),
            Reply::ok()
        );
    }
    cluster.join(2);
    cluster.node(1).must(&["cluster", "plan"]);
    cluster.node(1).must(&["cluster", "commit"]);
    eventually("a transfer to start copying rows", || {
        let mut all = transfers(cluster.node(1)).into_iter();
        all.find(|one| one["phase"] == "copying" && one["moved_bytes"] != 0)
    });
    // Lift node 2's rate limit, so that it quickly returns the rows it has received.
    cluster
        .node(2)
        .must(&["transfers", "limit", "--rate", "0", "--here"]);
    cluster.node(1).must(&["cluster", "leave", "node2@test"]);
    cluster.commit_on(1);
    assert_eq!(cluster.take(2).ended().status.code(), Some(0));
    let mut client = cluster.node(1).client();
    for n in 0..1000 {
        let bag = retry_until_ok(&mut client, &format!("UNPACK bag-{n}"));
        assert_eq!(bag, "things ".repeat(200).as_str().into());
    }
    let line = "handoff cancelled: not to node2@test";
    cluster.node(1).await_printed(line, 1);
}

/// Stops the writers on drop, even if the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn nodes_join_and_leave_without_client_errors() {
    come_and_go(3);
}

#[test]
#[ignore = "soak"]
fn twenty_nodes_join_and_leave_without_client_errors() {
    come_and_go(20);
}

/// Adds a node to a two-node cluster and removes it again, `nodes` times. Clients of the two
/// permanent nodes must see no error or wrong reply.
fn come_and_go(nodes: usize) {
    let mut cluster = Cluster::of(2, &[MEMORY, &["--transfers-retention", "1s"]].concat());
    fill(&mut cluster.node(1).client(), 300);
    let clients = [1, 2].map(|number| cluster.node(number).client());
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let stop = &stop;
        let clients = clients.into_iter().enumerate().map(|(writer, mut client)| {
            scope.spawn(move || {
                let mut counted = 0;
                while !stop.load(Ordering::Relaxed) {
                    let reply = client.run(&format!("INCR visits-{writer}"));
                    counted += 1;
                    assert_eq!(
                        reply,
                        Reply::Int(counted),
                        "wrong count for writer {writer}"
                    );
                    let n = counted % 300;
                    let value = format!("{n:08}").repeat(128);
                    assert_eq!(client.run(&format!("GET k{n}")), value.as_str().into());
                    if counted % 50 == 0 {
                        assert_eq!(client.run("DBSIZE"), Reply::Int(300));
                    }
                }
                counted
            })
        });
        let clients: Vec<_> = clients.collect();
        for _ in 0..nodes {
            let number = cluster.add(&[]);
            cluster.join(number);
            cluster.commit_on(1);
            cluster.node(number).must(&["cluster", "leave"]);
            cluster.commit_on(1);
            let ended = cluster.take(number).ended();
            assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
        }
        stop.store(true, Ordering::Relaxed);
        let mut client = cluster.node(1).client();
        for (writer, counted) in clients.into_iter().enumerate() {
            let counted = counted.join().expect("the client thread does not panic");
            assert_eq!(
                client.run(&format!("COUNT visits-{writer}")),
                Reply::Int(counted)
            );
        }
    });
}
