//! Every node serves commands for every key, regardless of which node owns the key.

use std::collections::BTreeSet;

use tests::Cluster;
use tests::resp::{Reply, line};

use super::{MEMORY, get_everywhere, set_and_get_everywhere};

/// The number of services on each node: kv, ping and counter.
const SERVICES: usize = 3;

#[test]
fn pings_are_answered_by_every_node_of_the_cluster() {
    let cluster = Cluster::of(3, MEMORY);
    for node in cluster.nodes() {
        let mut client = node.client();
        let mut answered = BTreeSet::new();
        for n in 0..300 {
            let reply = client.run(&format!("PING.PING {n}")).items();
            assert_eq!(reply[1], Reply::Int(n + 1));
            answered.insert(reply[2].text());
        }
        let all: Vec<_> = cluster.nodes().map(|node| node.name.clone()).collect();
        assert_eq!(answered.into_iter().collect::<Vec<_>>(), all);
    }
}

#[test]
fn info_reports_the_current_epoch_members_and_partitions() {
    let mut cluster = Cluster::of(3, MEMORY);
    let number = |text: &str, name: &str| -> u64 {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|line| line.strip_prefix(':'));
        number.expect(name).parse().expect("the text is a number")
    };
    let mut owned = 0;
    for node in cluster.nodes() {
        let text = node.client().run("INFO cluster").text();
        let epoch = node.json("/v1/status")["epoch"]
            .as_u64()
            .expect("the JSON field is a number");
        assert_eq!(number(&text, "ring_epoch"), epoch);
        assert_eq!(number(&text, "members_valid"), 3);
        assert_eq!(number(&text, "members_up"), 3);
        let primaries = number(&text, "partitions_primary");
        owned += primaries;
        let guests = node.client().run("INFO guests").text();
        assert!(guests.contains(&format!("vnodes={primaries},")), "{guests}");
    }
    assert_eq!(owned, 64);
    cluster.kill(3);
    tests::eventually("INFO to count the killed node as down", || {
        let text = cluster.node(1).client().run("INFO cluster").text();
        (number(&text, "members_up") == 2).then_some(())
    });
}

#[test]
fn a_pipeline_whose_keys_are_on_several_nodes_gets_its_replies_in_order() {
    let cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(2).client();
    let commands: Vec<_> = (0..2000)
        .flat_map(|n| [format!("INCR c{}", n % 50), format!("COUNT c{}", n % 50)])
        .map(|words| line(&words))
        .collect();
    let replies = client.pipeline(&commands);
    for (n, pair) in replies.chunks(2).enumerate() {
        let expected = Reply::Int((n / 50 + 1).try_into().expect("the number is in range"));
        assert_eq!(pair, [expected.clone(), expected], "{n}");
    }
}

#[test]
fn keys_stay_readable_while_partitions_move_to_a_new_node() {
    let cluster = Cluster::apart(2, MEMORY);
    let mut first = cluster.node(1).client();
    assert_eq!(first.run("SET k0 v0"), Reply::ok());
    cluster.join(2);
    cluster.node(1).must(&["cluster", "plan"]);
    cluster.node(1).must(&["cluster", "commit"]);
    tests::eventually("all but one partition to move", || {
        let body = cluster.node(1).json("/v1/transfers");
        let left = body["transfers"].as_array()?.len();
        (left <= 1).then_some(())
    });
    cluster.agree();
    get_everywhere(&cluster, "k", 1);
}

#[test]
fn a_trace_names_the_node_and_the_partition_of_each_step() {
    let cluster = Cluster::of(3, MEMORY);
    set_and_get_everywhere(&cluster, "k", 40);
    let ring = cluster.node(1).json("/v1/ring");
    for node in cluster.nodes() {
        let mut client = node.client();
        for n in 0..40 {
            let traced = client.run(&format!("VNODE.TRACE GET k{n}")).items();
            assert_eq!(traced[0], format!("v{n}").as_str().into());
            let step = traced[1].clone().items()[0].clone().items();
            let partition = usize::try_from(step[1].int()).expect("the number is in range");
            assert_eq!(
                ring["owners"][partition].as_str(),
                Some(step[0].text().as_str())
            );
            assert_eq!(step[2], Reply::Simple("primary".into()));
            assert_eq!(step[3], "ok".into());
        }
        let keys = client.run("VNODE.TRACE KEYS *").items();
        assert_eq!(keys[0].clone().items().len(), 40);
        let parts = keys[1].clone().items();
        assert_eq!(parts.len(), 64);
        let in_parts = |part: &Reply| part.clone().items()[2].clone().items().len();
        assert_eq!(parts.iter().map(in_parts).sum::<usize>(), 40);
    }
    let output = cluster.node(1).must(&["call", "--trace", "get", "k1"]);
    assert!(
        output.starts_with("v1\n") && output.contains("primary") && output.contains("@test"),
        "{output}"
    );
    let mut client = cluster.node(1).client();
    let counted = client.run("VNODE.TRACE EXISTS k1 k2 nokey").items();
    assert_eq!(counted[0], Reply::Int(2));
    // The trace has nine items: three keys with three replicas each.
    assert_eq!(counted[1].clone().items().len(), 9);
    assert!(client.run("VNODE.TRACE PING").is_error("ERR"));
}

#[test]
fn any_node_can_list_all_vnodes_and_report_which_node_produced_each_coverage_result() {
    let cluster = Cluster::of(3, MEMORY);
    set_and_get_everywhere(&cluster, "k", 40);
    let owners = cluster.node(1).json("/v1/ring")["owners"].clone();
    let names = |of: &serde_json::Value| of["node"].as_str().map(str::to_owned);
    for asked in cluster.nodes() {
        for other in cluster.nodes() {
            let found = asked.json(&format!("/v1/vnodes?node={}", other.name));
            let vnodes = found["vnodes"]
                .as_array()
                .expect("the JSON field is an array");
            let owned = vnodes.iter().filter(|vnode| vnode["kind"] == "primary");
            let partitions = owners
                .as_array()
                .expect("the JSON field is an array")
                .iter();
            let partitions = partitions.filter(|owner| **owner == *other.name).count();
            assert_eq!(owned.count(), partitions * SERVICES, "{}", other.name);
            assert!(
                vnodes
                    .iter()
                    .all(|vnode| names(vnode).as_ref() == Some(&other.name))
            );
        }
        let path = "/v1/services/kv/commands/keys";
        let answer = asked.request("POST", path, Some(r#"{"stream": true}"#));
        for line in answer.body.lines() {
            let part: serde_json::Value =
                serde_json::from_str(line).expect("the text is valid JSON");
            let partition = part["partition"]
                .as_u64()
                .expect("the JSON field is a number");
            let partition = usize::try_from(partition).expect("the number is in range");
            assert_eq!(part["node"], owners[partition], "{part}");
        }
        let mut client = asked.client();
        assert!(
            client
                .run("VNODE.WITH TIMEOUT 0 -- KEYS *")
                .is_error("TIMEOUT")
        );
    }
}
