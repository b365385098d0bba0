//! Tests a plan's estimates and warnings, and that the cluster tolerates a node failure as soon as
//! a commit has finished.

use std::collections::BTreeMap;

use serde_json::Value;
use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use super::{MEMORY, seen_unreachable};

/// Objects and bytes in each partition of a node, summed over all services.
fn held(node: &Node) -> BTreeMap<u64, (u64, u64)> {
    let view = node.json("/v1/vnodes");
    let mut held: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for vnode in view["vnodes"]
        .as_array()
        .expect("the JSON field is an array")
    {
        let number = |what: &str| vnode[what].as_u64().expect("the JSON field is a number");
        let all = held.entry(number("partition")).or_default();
        *all = (all.0 + number("objects"), all.1 + number("bytes"));
    }
    held
}

fn moves(plan: &Value) -> &[Value] {
    plan["moves"]
        .as_array()
        .expect("the JSON field is an array")
}

#[test]
fn a_plan_estimates_the_size_and_duration_of_its_transfers() {
    let cluster = Cluster::apart(2, MEMORY);
    let first = cluster.node(1);
    let mut client = first.client();
    for n in 0..200 {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.join(2);
    let held = held(first);
    // Both nodes must report the same partition sizes. The joining node fetches them from the
    // current owner.
    for node in cluster.nodes() {
        let plan = eventually("the joiner to know the plan", || {
            let (status, body) = node.get("/v1/plan");
            (status == 200)
                .then(|| serde_json::from_str::<Value>(&body).expect("the text is valid JSON"))
        });
        let (mut objects, mut bytes) = (0, 0);
        for step in moves(&plan) {
            // Each moved partition holds three ranges. A single-node cluster stores each range only
            // once, in the first partition of its preference list. So add up the sizes of this
            // partition and the two before it.
            let (partition, ring) = (step["partition"].as_u64().unwrap(), held.len() as u64);
            let ranges = [0, 1, 2].map(|behind| held[&((partition + ring - behind) % ring)]);
            let count: u64 = ranges.iter().map(|range| range.0).sum();
            let size: u64 = ranges.iter().map(|range| range.1).sum();
            assert_eq!(
                (&step["objects"], &step["bytes"]),
                (&count.into(), &size.into())
            );
            (objects, bytes) = (objects + count, bytes + size);
        }
        let total = &plan["total"];
        assert_eq!(total["partitions"], moves(&plan).len());
        assert_eq!(total["unknown_partitions"], 0);
        assert_eq!(
            (&total["objects"], &total["bytes"]),
            (&objects.into(), &bytes.into())
        );
        let pair = &plan["transfers"][0];
        assert_eq!(
            (&pair["objects"], &pair["bytes"]),
            (&objects.into(), &bytes.into())
        );
        let rate = total["rate_bytes_per_second"]
            .as_f64()
            .expect("the JSON field is a number");
        let seconds = total["estimated_seconds"]
            .as_f64()
            .expect("the JSON field is a number");
        #[allow(clippy::cast_precision_loss, reason = "few bytes")]
        let expected = bytes as f64 / rate;
        assert!((seconds - expected).abs() < 0.002, "{seconds} {expected}");
        let text = node.must(&["cluster", "plan"]);
        let words = format!(" in {objects} objects, about 1s\n");
        assert!(text.contains(&words), "{words:?} is not in {text}");
    }
}

#[test]
fn a_plan_reports_partition_sizes_as_unknown_if_their_owner_is_down() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.add(&[]);
    cluster.join(4);
    cluster.kill(3);
    let first = cluster.node(1);
    seen_unreachable(&cluster, 3, &[1]);
    let plan = first.json("/v1/plan");
    let from_third = |step: &&Value| step["from"] == "node3@test";
    let unknown = moves(&plan).iter().filter(from_third).count();
    assert!(unknown > 0, "{plan}");
    assert_eq!(plan["total"]["unknown_partitions"], unknown);
    for step in moves(&plan) {
        assert_eq!(step["bytes"].is_null(), from_third(&step), "{step}");
    }
    let text = first.must(&["cluster", "plan"]);
    let words = format!("the size of {unknown} partitions, because their owners did not respond\n");
    assert!(text.contains(&words), "{words:?} is not in {text}");
}

#[test]
fn a_plan_warns_of_down_nodes_that_send_or_receive_partitions() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(3);
    let first = cluster.node(1);
    seen_unreachable(&cluster, 3, &[1]);
    first.must(&["cluster", "leave", "node2@test"]);
    let text = first.must(&["cluster", "plan"]);
    assert!(
        text.contains("node3@test is not up, but receives "),
        "{text}"
    );
    first.must(&["cluster", "clear"]);
    first.must(&["cluster", "down", "node3@test"]);
    let fourth = cluster.add(&[]);
    cluster.join(fourth);
    let text = cluster.node(1).must(&["cluster", "plan"]);
    let says = |line: &str| line.contains("node3@test is not up, but") && line.contains(" sends ");
    assert!(text.lines().any(says), "{text}");
}

#[test]
fn raft_keeps_its_majority_if_a_node_crashes_right_after_a_join_plan_completes() {
    let mut cluster = Cluster::apart(3, MEMORY);
    cluster.join(2);
    cluster.join(3);
    cluster.commit_on(1);
    cluster.kill(1);
    // The two remaining nodes are a majority.
    let change = ["cluster", "location", "node2@test", "here"];
    eventually("a membership change to be accepted", || {
        let output = cluster.node(2).cli(&change);
        output.status.success().then_some(())
    });
}
