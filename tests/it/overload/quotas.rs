//! A quota limits its own service, and no other.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, eventually};

use super::{during, flood, problem};
use crate::strong::{await_in_sync, deploy, in_memory};

fn quota(node: &Node, arguments: &str) -> String {
    node.must(&Vec::from_iter(format!("quota {arguments}").split(' ')))
}

#[test]
fn commands_beyond_the_rate_are_refused_on_every_node_and_by_every_route() {
    let cluster = Cluster::of(2, &in_memory());
    cluster.seated();
    deploy(
        cluster.node(1),
        "kv",
        &["--as", "team", "--consistency", "strong"],
    );
    await_in_sync(&cluster);
    assert!(quota(cluster.node(1), "set team --rate 1").contains("1/s"));

    let node = cluster.node(2);
    let mut client = node.client();
    let mut is_refused = |commands: &[&str]| {
        let replies = client.pipeline(&Vec::from_iter(commands.iter().map(|one| line(one))));
        assert!(client.run("counter.INCR other").int() > 0);
        replies.last().unwrap().is_error("BUSY").then_some(())
    };
    for commands in [
        &["team.GET k"][..],
        &["team.MGET a b"],
        &["MULTI", "team.SET k v", "EXEC"],
    ] {
        eventually("a command to be refused", || is_refused(commands));
    }
    let text = eventually("the quota to be reported", || {
        let (status, _) = node.post("/v1/services/team/commands/get", r#"{"args": ["k"]}"#);
        problem(node, "quota_reached").filter(|_| status == 503)
    });
    assert!(text.contains("host quota set team --rate"), "{text}");

    quota(cluster.node(1), "set team --rate 0");
    let replies = client.pipeline(&vec![line("team.SET k v"); 100]);
    assert_eq!(replies, vec![Reply::ok(); 100]);
}

#[test]
fn a_service_at_its_storage_quota_can_read_and_delete_but_not_grow() {
    let cluster = Cluster::of(1, &in_memory());
    cluster.seated();
    let node = cluster.node(1);
    deploy(node, "kv", &["--as", "team", "--consistency", "strong"]);
    await_in_sync(&cluster);
    quota(node, "set team --storage 100KiB");

    let (mut client, value, mut keys) = (node.client(), "x".repeat(20_000), 0);
    eventually("a write to be refused", || {
        keys += 1;
        let reply = client.run(&format!("team.SET key{keys} {value}"));
        reply.is_error("OOM").then_some(())
    });
    assert!(keys > 5);
    assert_eq!(client.run("team.GET key1").text(), value);
    assert_eq!(client.run(&format!("kv.SET key1 {value}")), Reply::ok());
    for key in 1..keys {
        assert_eq!(client.run(&format!("team.DEL key{key}")), Reply::Int(1));
    }
    eventually("writes to be accepted again", || {
        (client.run("team.SET key1 new") == Reply::ok()).then_some(())
    });
}

#[test]
fn a_service_at_its_cpu_quota_is_slowed_and_loses_no_command() {
    let flags = [in_memory(), vec!["--n", "1", "--request-timeout", "60s"]].concat();
    let cluster = Cluster::of(1, &flags);
    cluster.seated();
    let node = cluster.node(1);
    quota(node, "set counter --cpu 1");
    let mut client = node.client();
    during((2, || flood(node, "counter.INCR hot", 500)), || {
        let mut count = 0;
        let text = eventually("the quota to be reported", || {
            count += 1;
            assert_eq!(client.run("counter.INCR calm"), Reply::Int(count));
            problem(node, "quota_reached")
        });
        assert!(text.contains("counter has reached its CPU quota"), "{text}");
        assert_eq!(problem(node, "overloaded"), None);
    });
    assert_eq!(client.run("counter.INCR hot").int() % 500, 1);
}

#[test]
fn a_quota_survives_a_restart_and_a_limit_out_of_range_is_refused() {
    let mut cluster = Cluster::of(1, &["--ring-size", "8"]);
    cluster.seated();
    quota(cluster.node(1), "set kv --cpu 50% --rate 100");
    quota(cluster.node(1), "set kv --storage 1GiB --rate 0");
    let path = "/v1/services/kv/quota";
    let answer = (cluster.node(1)).request("PATCH", path, Some(r#"{"cpu_percent": 101}"#));
    assert_eq!(answer.status, 422);
    cluster.stop(1);
    cluster.restart(1);
    let all = cluster.node(1).json("/v1/quotas");
    let mut all = all["services"].as_array().unwrap().iter();
    let kv = all.find(|one| one["service"] == "kv").unwrap();
    let limits =
        ["cpu_percent", "storage_bytes", "commands_per_second"].map(|one| kv[one].as_u64());
    assert_eq!(limits, [Some(50), Some(1 << 30), None]);
}
