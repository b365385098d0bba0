//! Tests that a ring with hash slots reports each key's node to Redis Cluster clients.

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

/// The RESP address for each slot, according to `CLUSTER SLOTS`.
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

/// Whether `CLUSTER SLOTS` maps each sampled key to the node that holds the key's first replica.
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
fn cluster_slots_maps_keys_to_their_coordinator_or_primary_even_if_a_node_is_down() {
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
            eventually("the slots to point to the first replicas", || {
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
fn redis_cli_and_redis_benchmark_work_in_cluster_mode() {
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

/// Starts three nodes with a short request timeout and kills one. Returns the cluster and a key
/// whose range is now unavailable.
fn with_unavailable_ranges() -> (Cluster, String) {
    let flags = [
        FLAGS,
        &[
            "--n",
            "2",
            "--request-timeout",
            "300ms",
            "--command-budget",
            "300ms",
        ],
    ];
    let mut cluster = Cluster::of_redis(3, "sharded", &flags.concat());
    let mut client = cluster.node(1).client();
    let mut keys = (0..).map(|number: u32| number.to_string());
    let is_on_third = |key: &String| {
        let mut replicas = client.call(&["VNODE.PREFLIST", key]).items().into_iter();
        replicas.any(|one| one.items()[1].text() == "node3@test")
    };
    let key = keys.find(is_on_third).unwrap();
    cluster.kill(3);
    eventually("the range to become unavailable", || {
        client
            .call(&["GET", &key])
            .is_error("CLUSTERDOWN")
            .then_some(())
    });
    (cluster, key)
}

#[test]
fn only_redis_cluster_clients_get_tryagain_for_an_unavailable_range() {
    let (cluster, key) = with_unavailable_ranges();
    for (greeting, word) in [
        ("PING", "CLUSTERDOWN"),
        ("READONLY", "TRYAGAIN"),
        ("CLIENT SETINFO LIB-NAME redis-py", "TRYAGAIN"),
    ] {
        let mut client = cluster.node(1).client();
        client.run(greeting);
        for command in ["GET", "VNODE.WITH TIMEOUT 100 -- GET"] {
            let reply = client.run(&format!("{command} {key}"));
            assert!(reply.is_error(word), "{greeting}, {command}: {reply:?}");
        }
    }
}

#[test]
fn cluster_aware_clients_are_redirected_and_each_key_is_listed_by_exactly_one_node() {
    let cluster = Cluster::of_redis(3, "sharded", FLAGS);
    let mut plain = cluster.node(1).client();
    let addresses = addresses(cluster.node(1));
    assert_eq!(
        BTreeSet::from_iter(&addresses).len(),
        3,
        "all three nodes must have slots after commit --wait"
    );
    for key in 0..60 {
        crate::strong::retry(cluster.node(1), &format!("SET {key} v"));
    }
    let greetings = ["CLUSTER SLOTS", "CLUSTER SHARDS", "READWRITE"];
    let aware = cluster.nodes().zip(greetings).map(|(node, greeting)| {
        let mut client = node.client();
        client.run(greeting);
        client
    });
    let mut aware = Vec::from_iter(aware);
    let counts = aware.iter_mut().map(|client| client.run("DBSIZE").int());
    assert_eq!(counts.sum::<i64>(), 60);
    let keys = aware
        .iter_mut()
        .flat_map(|client| client.run("KEYS *").items());
    assert_eq!(keys.count(), 60);
    assert_eq!(plain.run("DBSIZE").int(), 60);

    let slot = usize::try_from(plain.run("CLUSTER KEYSLOT 0").int()).unwrap();
    let moved = Reply::Error(format!("MOVED {slot} {}", addresses[slot]));
    for (node, client) in cluster.nodes().zip(&mut aware) {
        match node.resp.to_string() == addresses[slot] {
            true => assert_eq!(client.run("GET 0"), "v".into()),
            false => eventually("a MOVED redirection", || {
                (client.run("GET 0") == moved).then_some(())
            }),
        }
        client.run("RESET");
        assert_eq!(client.run("GET 0"), "v".into());
    }
}

/// Runs a script from `tests/libraries` against a node. `redis_py` selects a release other than the
/// pinned one.
fn run_script(script: &str, redis_py: Option<&str>, node: &Node) {
    let (scripts, installed) = (
        root().join("tests/libraries"),
        root().join("target/libraries"),
    );
    let output = finish(&mut Command::new(scripts.join("install.sh")));
    assert!(output.status.success(), "{}", text(&output));
    let mut command = match script.ends_with(".py") {
        true => Command::new(installed.join("venv/bin/python")),
        false => Command::new("node"),
    };
    if let Some(release) = redis_py {
        command.env("PYTHONPATH", installed.join(format!("redis-py-{release}")));
    }
    command.env("NODE_PATH", installed.join("node_modules"));
    let output = finish(
        command
            .arg(scripts.join(script))
            .arg(node.resp.port().to_string()),
    );
    assert!(
        output.status.success(),
        "{script}, {redis_py:?}: {}",
        text(&output)
    );
}

#[test]
#[ignore = "soak"]
fn the_cluster_clients_of_redis_py_and_ioredis_send_each_key_to_its_node() {
    for (script, redis_py) in [
        ("cluster.py", None),
        ("cluster.py", Some("8.1")),
        ("cluster.cjs", None),
    ] {
        let cluster = Cluster::of_redis(3, "sharded", FLAGS);
        cluster.node(1).must(&["cluster", "wait"]);
        run_script(script, redis_py, cluster.node(1));
        for node in cluster.nodes() {
            let sets = r#"vnode_commands_total{service="redis",command="SET",outcome="ok"}"#;
            assert!(node.metric(sets) > Some(30.0), "{script}: {}", node.name);
        }
    }
}

#[test]
#[ignore = "soak"]
fn a_redis_py_pipeline_is_applied_once_even_if_a_range_is_unavailable() {
    let (cluster, _) = with_unavailable_ranges();
    let dead = cluster.node(3).resp.to_string();
    eventually("the slots to leave the dead node", || {
        let mut alive = cluster.alive();
        alive
            .all(|node| !addresses(node).contains(&dead))
            .then_some(())
    });
    for redis_py in [None, Some("8.1")] {
        run_script("cluster-pipeline.py", redis_py, cluster.node(1));
    }
}
