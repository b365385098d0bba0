//! Behaviour of a memory store that reaches `--memory-max`.

use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, Starter, eventually};

const MEMORY: &[&str] = &["--storage", "memory", "--ring-size", "8"];
const LIMIT: &[&str] = &["--memory-max", "1MiB"];

fn value(key: usize) -> String {
    format!("{key:010000}")
}

fn set(client: &mut Client, key: usize) -> Reply {
    client.run(&format!("SET {key} {}", value(key)))
}

/// Writes keys 0, 1, … until a write is refused with OOM, and returns the refused key.
fn fill(client: &mut Client) -> usize {
    let mut replies = (0..200).map(|key| (key, set(client, key)));
    let (key, reply) = replies
        .find(|(_, reply)| *reply != Reply::ok())
        .expect("a write is refused");
    assert!(reply.is_error("OOM"), "{reply:?}");
    key
}

fn assert_readable(node: &Node, keys: impl Iterator<Item = usize>) {
    let mut client = node.client();
    for key in keys {
        assert_eq!(client.run(&format!("GET {key}")).text(), value(key));
    }
}

fn reports_full(node: &Node) -> bool {
    node.get("/v1/status").1.contains("memory_full")
}

#[test]
fn a_full_memory_store_refuses_writes_until_keys_are_deleted() {
    let node = Starter::three(&[MEMORY, LIMIT, &["--n", "1"]].concat()).start();
    let mut client = node.client();
    let refused = fill(&mut client);
    assert!((100..=105).contains(&refused), "{refused}");
    assert!(client.run("INCR hits").is_error("OOM"));
    assert!(client.call(&["VPUT", "new", "v", ""]).is_error("OOM"));
    let (status, body) = node.post("/v1/services/kv/commands/set", r#"{"args":["new","v"]}"#);
    assert_eq!(status, 507, "{body}");
    assert_eq!(client.run(&format!("EXISTS {refused} new")), 0.into());
    assert_readable(&node, 0..refused);

    assert!(reports_full(&node));
    assert_eq!(node.get("/readyz").0, 200, "deletes must reach the node");
    assert!(
        client
            .run("INFO memory")
            .text()
            .contains("maxmemory:1048576")
    );
    assert_eq!(node.metric("vnode_storage_writable"), Some(0.0));
    assert_eq!(node.metric("vnode_storage_max_bytes"), Some(1_048_576.0));
    node.refuses(&["cluster", "resize", "16"], &["memory_max"]);

    // The `SET` and the `DEL` go to the same vnode and are committed together. Only the `SET` must
    // be refused.
    let replies = client.pipeline(&[line("SET {0}new v"), line("DEL 0")]);
    assert!(replies[0].is_error("OOM"), "{replies:?}");
    assert_eq!(replies[1], 1.into());
    assert_eq!(client.run("CLEAR"), Reply::ok());
    assert!(!reports_full(&node));
    assert!(fill(&mut client) >= refused);
}

#[test]
fn a_full_store_accepts_commands_that_set_a_ttl_or_shrink_the_data() {
    let node = Starter::new(&[MEMORY, LIMIT, &["--vnode", "redis"]].concat()).start();
    let mut client = node.client();
    let members: Vec<_> = (0..1000).map(|member| format!("m{member}")).collect();
    for part in members.chunks(200) {
        client.run(&format!("RPUSH list {}", part.join(" ")));
    }
    fill(&mut client);
    assert!(client.run("APPEND 0 x").is_error("OOM"));
    assert_eq!(client.run("EXPIRE 0 1000"), 1.into());
    assert_eq!(client.run("LTRIM list 0 100"), Reply::ok());
}

#[test]
fn a_cluster_at_its_memory_limit_refuses_new_writes_and_keeps_the_acknowledged_ones() {
    let cluster = Cluster::of(3, &[MEMORY, LIMIT].concat());
    let mut client = cluster.node(1).client();
    let refused = fill(&mut client);
    assert_eq!(
        client.run(&format!("VNODE.WITH R 3 -- EXISTS {refused}")),
        0.into()
    );
    cluster
        .nodes()
        .for_each(|node| assert_readable(node, 0..refused));
    for key in 0..refused {
        assert_eq!(
            client.run(&format!("VNODE.WITH W 3 -- DEL {key}")),
            1.into()
        );
    }
    assert_eq!(set(&mut client, refused), Reply::ok());
}

#[test]
fn a_handoff_to_a_full_node_reports_the_memory_limit_and_resumes_after_deletes() {
    const KEYS: usize = 600;
    const KEPT: usize = 20;
    let mut cluster = Cluster::apart(1, &[MEMORY, &["--n", "1"]].concat());
    let small = cluster.add(LIMIT);
    let large = cluster.node(1);
    let mut client = large.client();
    for key in 0..KEYS {
        assert_eq!(set(&mut client, key), Reply::ok());
    }
    cluster.join(small);
    large.must(&["cluster", "plan"]);
    large.must(&["cluster", "commit"]);
    for path in ["/v1/transfers", "/v1/status"] {
        eventually("the sender to report memory_max as the reason", || {
            large.get(path).1.contains("memory_max").then_some(())
        });
    }
    assert_readable(large, 0..KEYS);
    for key in KEPT..KEYS {
        assert_eq!(client.run(&format!("DEL {key}")), 1.into());
    }
    large.must(&["cluster", "wait", "--for", "settled"]);
    assert_readable(cluster.node(small), 0..KEPT);
}

#[test]
fn a_node_at_its_memory_limit_returns_every_acknowledged_key_and_recovers_after_deletes() {
    let mut cluster = Cluster::of(2, MEMORY);
    let small = cluster.add(LIMIT);
    cluster.join(small);
    cluster.commit();
    let small = cluster.node(small);
    let mut client = small.client();
    let acknowledged: Vec<_> = (0..300)
        .filter(|key| set(&mut client, *key) == Reply::ok())
        .collect();
    assert!(acknowledged.len() > 150, "{}", acknowledged.len());
    assert!(small.metric("vnode_storage_used_bytes") < Some(1_500_000.0));
    assert_readable(small, acknowledged.iter().copied());
    for key in acknowledged {
        assert_eq!(client.run(&format!("DEL {key}")), 1.into());
    }
    eventually("room on the small node", || {
        (!reports_full(small)).then_some(())
    });
}
