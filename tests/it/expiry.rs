//! Key expiry in causal and strong services.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, arg, eventually, guest};

const SMALL: &[&str] = &["--ring-size", "16"];
/// The services under test: the built-in causal `kv`, and the same guest deployed as the strong
/// service `firm`.
pub(crate) const SERVICES: [&str; 2] = ["kv", "firm"];
const KEYS: u64 = 40;
/// A TTL in seconds that is longer than any test.
const LONG: i64 = 100_000;

pub(crate) fn deploy_firm(node: &Node) {
    node.must(&[
        "service",
        "deploy",
        "kv",
        "--as",
        "firm",
        "--consistency",
        "strong",
    ]);
}

/// Runs a command on each key with the prefix `name`. Repeats the whole pipeline while any reply is
/// a transient error.
fn each(node: &Node, command: &str, name: &str, rest: &str) -> Vec<Reply> {
    let one = |n| line(format!("{command} {name}{n} {rest}").trim());
    let lines: Vec<_> = (0..KEYS).map(one).collect();
    let is_transient = |reply: &Reply| {
        let codes = ["TIMEOUT", "CLUSTERDOWN", "TRYAGAIN", "NOREPLICAS"];
        codes.iter().any(|code| reply.is_error(code))
    };
    eventually(command, || {
        Some(node.client().pipeline(&lines)).filter(|all| !all.iter().any(is_transient))
    })
}

fn all(reply: Reply) -> Vec<Reply> {
    (0..KEYS).map(|_| reply.clone()).collect()
}

/// The total number of rows in a service's replicas, excluding fallbacks.
fn rows(cluster: &Cluster, service: &str) -> u64 {
    let of_node = |node: &Node| -> u64 {
        let all = node.json("/v1/vnodes");
        let vnodes = all["vnodes"].as_array().unwrap().iter();
        let own = vnodes.filter(|vnode| vnode["service"] == service && vnode["kind"] == "primary");
        own.map(|vnode| vnode["objects"].as_u64().unwrap()).sum()
    };
    cluster.alive().map(of_node).sum()
}

fn await_rows(cluster: &Cluster, service: &str, expected: u64) {
    eventually(&format!("{expected} rows of {service}"), || {
        (rows(cluster, service) == expected).then_some(())
    });
}

#[test]
fn pipelined_ttl_commands_are_applied_in_order() {
    let node = Node::in_memory();
    deploy_firm(&node);
    for service in SERVICES {
        let commands = [
            &format!("SET a 1 EX {LONG}"),
            "SET a 2 KEEPTTL",
            "TTL a",
            "PERSIST a",
            "TTL a",
            "EXPIRE a 0",
            "TTL a",
            "MSET a 3 b 4",
            "UNLINK a b c",
        ];
        let lines = commands.map(|command| line(&format!("{service}.{command}")));
        let mut replies = node.client().pipeline(&lines);
        let left = replies.remove(2).int();
        assert!((LONG / 2..=LONG).contains(&left), "{left}");
        let (ok, int) = (Reply::ok, Reply::Int);
        let expected = [ok(), ok(), int(1), int(-1), int(1), int(-2), ok(), int(2)];
        assert_eq!(replies, expected, "{service}");
    }
}

#[test]
fn expired_rows_are_removed_without_a_read_even_after_a_restart() {
    let mut cluster = Cluster::apart(1, SMALL);
    deploy_firm(cluster.node(1));
    cluster
        .node(1)
        .must(&["service", "set", "kv", "--tombstone-grace", "1ms"]);
    for restarts in [false, true] {
        for service in SERVICES {
            let set = each(cluster.node(1), &format!("{service}.SET"), "k", "v PX 1000");
            assert_eq!(set, all(Reply::ok()));
        }
        if restarts {
            cluster.stop(1);
            cluster.restart(1);
        }
        await_rows(&cluster, "firm", 0);
        await_rows(&cluster, "kv", 0);
        if !restarts {
            let metric = |name| {
                cluster
                    .node(1)
                    .metric(name)
                    .filter(|sum| *sum >= KEYS as f64)
            };
            eventually("the tombstones of expired rows to be collected", || {
                metric("vnode_reaped_tombstones_total")
            });
            assert!(metric("vnode_expired_rows_total").is_some());
        }
    }
}

#[test]
fn ttls_survive_a_crash_a_join_and_a_resize_and_expired_keys_do_not_reappear() {
    let mut cluster = Cluster::of(3, &[SMALL, &["--sync", "always"]].concat());
    cluster.seated();
    deploy_firm(cluster.node(1));
    let set = |node: &Node, name: &str, rest: &str| {
        for service in SERVICES {
            assert_eq!(
                each(node, &format!("{service}.SET"), name, rest),
                all(Reply::ok())
            );
        }
    };
    set(cluster.node(1), "long", &format!("v EX {LONG}"));
    // Write to all replicas, so that the next write supersedes this value no matter which replica
    // coordinates it.
    each(
        cluster.node(1),
        "VNODE.WITH W 3 -- kv.SET",
        "brief",
        "stale",
    );
    each(cluster.node(1), "firm.SET", "brief", "stale");
    cluster.node(1).must(&["cluster", "wait"]);

    // Kill node 3 so that it keeps the old values, which have no TTL.
    cluster.kill(3);
    set(cluster.node(1), "brief", "v PX 200");
    for service in SERVICES {
        eventually("the keys to expire", || {
            let values = each(cluster.node(2), &format!("{service}.GET"), "brief", "");
            (values == all(Reply::Nil)).then_some(())
        });
    }
    cluster.restart(3);
    cluster.node_mut(3).await_ready();
    let joined = cluster.add(&[]);
    cluster.join(joined);
    cluster.commit();
    cluster.node(1).must(&["cluster", "wait"]);
    cluster.node(1).must(&["cluster", "resize", "32"]);
    cluster.commit();
    cluster.node(1).must(&["cluster", "wait"]);

    for service in SERVICES {
        for node in cluster.nodes() {
            assert_eq!(
                each(node, &format!("{service}.GET"), "brief", ""),
                all(Reply::Nil)
            );
            let left = each(node, &format!("{service}.TTL"), "long", "");
            assert!(left.iter().all(|left| left.int() > LONG / 2), "{left:?}");
        }
        let copies = cluster.copies(service, "long", KEYS.try_into().unwrap());
        await_rows(&cluster, service, copies as u64);
    }
}

#[test]
fn a_ttl_command_without_a_service_prefix_goes_to_a_custom_service_rather_than_kv() {
    let shelf = guest("shelf");
    let together = Starter::three(&["--storage", "memory", "--vnode", arg(&shelf)]).start();
    let later = Node::in_memory();
    assert_eq!(later.client().run("TTL k"), Reply::Int(-2));
    later.must(&["service", "deploy", arg(&shelf)]);
    for node in [&together, &later] {
        assert_eq!(node.client().run("TTL k"), "shelf".into());
        assert_eq!(node.client().run("KV.TTL k"), Reply::Int(-2));
        assert_eq!(node.client().run("PTTL k"), Reply::Int(-2));
    }
    deploy_firm(&later);
    later.must(&["service", "remove", "kv"]);
    assert!(later.client().run("MSET k v").is_error("ERR"));
}

#[test]
fn the_rate_limiter_guest_admits_no_more_than_its_limit_across_a_failover() {
    let mut cluster = Cluster::of(3, SMALL);
    cluster.seated();
    cluster
        .node(1)
        .must(&["service", "deploy", arg(&guest("limiter"))]);
    cluster.node(1).must(&["cluster", "wait"]);
    let take = |node: &Node, token: &str| {
        let one = |n| format!("VNODE.WITH ID {token}{n} -- TAKE b{n} 2 {LONG}000");
        let is_final = |reply: &Reply| matches!(reply, Reply::Int(_)) || reply.is_error("LIMITED");
        let run = |n| {
            eventually("TAKE to succeed or return LIMITED", || {
                Some(node.client().run(&one(n))).filter(is_final)
            })
        };
        Vec::from_iter((0..KEYS).map(run))
    };
    assert_eq!(take(cluster.node(1), "first"), all(Reply::Int(1)));
    cluster.kill(1);
    assert_eq!(take(cluster.node(2), "second"), all(Reply::Int(0)));
    assert!(
        take(cluster.node(3), "third")
            .iter()
            .all(|reply| reply.is_error("LIMITED"))
    );
    let left = each(cluster.node(2), "RESETS_IN", "b", "");
    assert!(left.iter().all(|left| left.int() > LONG * 500), "{left:?}");
}
