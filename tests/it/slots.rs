//! A ring with hash slots tells clients of Redis Cluster where each key runs.

use std::collections::BTreeSet;
use std::process::Command;

use tests::resp::Reply;
use tests::{Cluster, Node, eventually, finish, root, text, tool};

const FLAGS: &[&str] = &[
    "--hash",
    "slots",
    "--ring-size",
    "16",
    "--storage",
    "memory",
];

/// The RESP address of each slot, by `CLUSTER SLOTS`.
fn addresses(node: &Node) -> Vec<String> {
    let mut all = Vec::new();
    for run in node.client().run("CLUSTER SLOTS").items() {
        let [first, last, master]: [Reply; 3] = run.items().try_into().unwrap();
        let master = master.items();
        assert_eq!(first.int(), i64::try_from(all.len()).unwrap());
        all.extend(
            (first.int()..=last.int()).map(|_| format!("{}:{}", master[0].text(), master[1].int())),
        );
    }
    assert_eq!(all.len(), 16384);
    all
}

/// Whether the slots name the first replica of each key.
fn leads_to_the_first_replica(cluster: &Cluster, node: &Node, service: &str) -> bool {
    let (addresses, mut client) = (addresses(node), node.client());
    (0..200).all(|key| {
        let slot = client.run(&format!("CLUSTER KEYSLOT {key}")).int();
        let list = client.run(&format!("VNODE.PREFLIST {key} SERVICE {service}"));
        let first = list.items().remove(0).items()[1].text();
        let mut alive = cluster.alive();
        alive.any(|one| {
            one.name == first && one.resp.to_string() == addresses[usize::try_from(slot).unwrap()]
        })
    })
}

#[test]
fn the_slots_follow_coordinators_and_primaries_also_when_a_node_is_down() {
    let kinds = [
        ("kv", Cluster::of as fn(usize, &[&str]) -> Cluster),
        ("redis", |nodes, flags| {
            Cluster::of_redis(nodes, "sharded", flags)
        }),
        ("redis", |nodes, flags| {
            Cluster::of_redis(nodes, "single", flags)
        }),
    ];
    for (service, start) in kinds {
        let mut cluster = start(3, FLAGS);
        cluster.seated();
        crate::strong::await_in_sync(&cluster);
        for round in 0..2 {
            eventually("the slots to lead to the first replicas", || {
                let mut alive = cluster.alive();
                alive
                    .all(|node| leads_to_the_first_replica(&cluster, node, service))
                    .then_some(())
            });
            for node in cluster.alive() {
                assert_eq!(crate::strong::retry(node, "SET any node"), Reply::ok());
            }
            if round == 0 {
                cluster.kill(3);
            }
        }
    }
}

#[test]
fn the_tools_of_redis_take_it_for_a_cluster() {
    if tool("redis-cli").is_none() || tool("redis-benchmark").is_none() {
        return;
    }
    let cluster = Cluster::of(3, FLAGS);
    let node = cluster.node(1);
    let run = |program: &str, args: &str| {
        let mut command = Command::new(program);
        command.args(["-p", &node.resp.port().to_string()]);
        let output = finish(command.args(args.split(' ')));
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    };
    let checked = run("redis-cli", &format!("--cluster check {}", node.resp));
    assert!(checked.contains("All 16384 slots covered"), "{checked}");
    let measured = run("redis-benchmark", "--cluster -t set,get -n 300 -c 6 -r 100");
    assert!(
        measured.contains("Cluster has 3 master nodes"),
        "{measured}"
    );
    let mut client = node.client();
    assert!(client.run("DBSIZE").int() > 0);
    assert!(
        client
            .run("INFO cluster")
            .text()
            .contains("cluster_enabled:1")
    );
    assert_eq!(client.run("CLUSTER SHARDS").items().len(), 3);
    let (id, nodes) = (
        client.run("CLUSTER MYID").text(),
        client.run("CLUSTER NODES").text(),
    );
    assert!(
        nodes.contains(&format!("{id} {}@0 myself,master", node.resp)),
        "{nodes}"
    );
}

#[test]
#[ignore = "soak"]
fn the_cluster_clients_of_redis_py_and_ioredis_send_each_key_to_its_node() {
    let (scripts, installed) = (
        root().join("tests/libraries"),
        root().join("target/libraries"),
    );
    let output = finish(&mut Command::new(scripts.join("install.sh")));
    assert!(output.status.success(), "{}", text(&output));
    let python = installed.join("venv/bin/python");
    for (program, script) in [(python, "cluster.py"), ("node".into(), "cluster.cjs")] {
        let cluster = Cluster::of_redis(3, "sharded", FLAGS);
        cluster.node(1).must(&["cluster", "wait"]);
        eventually("each node to lead ranges", || {
            (BTreeSet::from_iter(addresses(cluster.node(1))).len() == 3).then_some(())
        });
        let mut command = Command::new(program);
        command
            .arg(scripts.join(script))
            .arg(cluster.node(1).resp.port().to_string());
        let output = finish(command.env("NODE_PATH", installed.join("node_modules")));
        assert!(output.status.success(), "{script}: {}", text(&output));
        for node in cluster.nodes() {
            let sets = r#"vnode_commands_total{service="redis",command="SET",outcome="ok"}"#;
            assert!(node.metric(sets) > Some(30.0), "{script}: {}", node.name);
        }
    }
}
