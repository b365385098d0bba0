//! Deploying, changing and removing services on a serving cluster.

use serde_json::json;
use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, eventually};

use super::{assert_total, cluster, guest, load_clients};

const SMALL: &[&str] = &["--ring-size", "16"];
const ROWS: usize = 100;

/// Runs `host service` with these arguments, and asserts that it succeeds.
fn service(node: &Node, words: &str) -> String {
    node.must(&[&["service"][..], &Vec::from_iter(words.split(' '))].concat())
}

fn fill(node: &Node, name: &str) {
    let sets: Vec<_> = (0..ROWS)
        .map(|n| line(&format!("{name}.SET k{n} {n}")))
        .collect();
    assert!(
        node.client()
            .pipeline(&sets)
            .iter()
            .all(|reply| *reply == Reply::ok())
    );
}

fn assert_filled(node: &Node, name: &str) {
    let gets: Vec<_> = (0..ROWS)
        .map(|n| line(&format!("{name}.GET k{n}")))
        .collect();
    for (n, reply) in node.client().pipeline(&gets).into_iter().enumerate() {
        assert_eq!(reply, n.to_string().as_str().into(), "at {}", node.name);
    }
}

/// The sum of the JSON field `figure` over the vnodes of a service.
fn sum<'a>(nodes: impl Iterator<Item = &'a Node>, name: &str, figure: &str) -> usize {
    let of_node = |node: &Node| -> u64 {
        let all = node.json("/v1/vnodes");
        let own = all["vnodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|vnode| vnode["service"] == name);
        own.map(|vnode| vnode[figure].as_u64().unwrap()).sum()
    };
    nodes.map(of_node).sum::<u64>().try_into().unwrap()
}

fn await_rows(cluster: &Cluster, name: &str, rows: usize) {
    eventually(&format!("{rows} rows of {name}"), || {
        (sum(cluster.alive(), name, "objects") == rows).then_some(())
    });
}

#[test]
fn deploying_or_removing_a_service_does_not_disrupt_other_services() {
    let cluster = cluster(3, SMALL);
    let (load_clients, node) = (load_clients(&cluster, 1), cluster.node(1));
    assert_eq!(node.client().run("SET k short"), Reply::ok());
    let deployed = service(node, "deploy kv --as carts");
    assert!(deployed.contains("CARTS.GET"), "{deployed}");
    assert_eq!(service(node, "deploy kv --as carts"), deployed);
    fill(cluster.node(2), "carts");
    assert_filled(cluster.node(3), "carts");
    assert_eq!(cluster.node(3).client().run("GET k"), "short".into());

    service(cluster.node(2), "remove carts");
    assert!(service(node, "list").contains("removed"));
    for node in cluster.nodes() {
        assert!(node.client().run("CARTS.GET k1").is_error("ERR"));
    }
    node.refuses(&["service", "show", "carts"], &["was removed"]);
    node.refuses(
        &["service", "deploy", "counter", "--as", "carts"],
        &["rows of the guest kv"],
    );
    service(node, "deploy kv --as Carts");
    assert_filled(cluster.node(2), "carts");

    node.refuses(&["service", "remove", "carts", "--purge"], &["--yes"]);
    service(node, "remove carts --purge --yes");
    assert!(!service(node, "list").contains("carts"));
    service(node, "deploy kv --as carts");
    assert_eq!(cluster.node(3).client().run("CARTS.DBSIZE"), Reply::Int(0));
    load_clients
        .iter()
        .for_each(|load_client| load_client.await_progress(50));
    assert_total(&cluster, load_clients);
}

#[test]
fn purged_rows_stay_deleted_when_a_node_that_missed_the_purge_restarts() {
    let mut cluster = cluster(3, SMALL);
    service(cluster.node(1), "deploy kv --as carts");
    fill(cluster.node(1), "carts");
    await_rows(&cluster, "carts", cluster.copies("carts", "k", ROWS));
    let away = cluster.claimant() % 3 + 1;
    let other = away % 3 + 1;
    cluster.kill(away);
    service(cluster.node(other), "remove carts --purge --yes");
    service(cluster.node(other), "deploy kv --as carts");
    assert_eq!(
        cluster.node(other).client().run("CARTS.SET new 1"),
        Reply::ok()
    );
    cluster.restart(away);
    await_rows(&cluster, "carts", 3);
    assert_eq!(cluster.node(away).client().run("CARTS.GET k1"), Reply::Nil);
}

#[test]
fn a_node_started_without_guests_fetches_every_service_and_keeps_them_after_a_restart() {
    let cluster = Cluster::apart(1, SMALL);
    let first = cluster.node(1);
    service(first, &format!("deploy {} --as bank", guest("clerk")));
    fill(first, "kv");
    assert_eq!(first.client().run("ADD k 7"), Reply::Int(7));
    let (seed, data) = (first.peer.to_string(), cluster.folder().join("bare"));
    let bare = |flags: &[&str]| Starter::new(flags).named("bare@test").data(&data).start();
    let joined = bare(&["--join", &seed, "--auto-commit"]);
    assert_eq!(joined.client().run("BANK.BALANCE k"), Reply::Int(7));
    first.must(&["cluster", "wait"]);
    assert_filled(&joined, "kv");
    assert!(joined.terminate().status.success());
    let restarted = bare(&[]);
    assert!(
        restarted.banner.contains("bank 1.0.0"),
        "{}",
        restarted.banner
    );
    assert_filled(&restarted, "kv");
}

#[test]
fn on_restart_the_stored_service_list_overrides_the_services_on_the_command_line() {
    let mut cluster = Cluster::apart(1, SMALL);
    service(cluster.node(1), "deploy kv --as carts --set a=b");
    fill(cluster.node(1), "carts");
    service(cluster.node(1), "remove ping");
    service(cluster.node(1), "remove counter --purge --yes");
    cluster.restart(1);
    let node = cluster.node(1);
    assert_filled(node, "carts");
    let all = node.json("/v1/services");
    let names = |list: &str| {
        Vec::from_iter(
            all[list]
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one["name"].clone()),
        )
    };
    assert_eq!(
        json!([names("services"), names("removed")]),
        json!([["kv", "carts"], ["ping"]])
    );
    assert_eq!(all["services"][1]["config"], json!({"a": "b"}));
}

#[test]
fn a_change_of_configuration_reaches_every_node_unless_the_guest_refuses_it() {
    let cluster = Cluster::of(3, SMALL);
    let node = cluster.node(1);
    let currency_is = |currency: &str| {
        for (node, n) in cluster
            .nodes()
            .flat_map(|node| (0..20).map(move |n| (node, n)))
        {
            assert_eq!(
                node.client().run(&format!("CURRENCY k{n}")),
                currency.into()
            );
        }
    };
    service(
        node,
        &format!("deploy {} --set currency=a&b=€", guest("clerk-quirks")),
    );
    currency_is("a&b=€");
    service(node, "set clerk --set currency=USD --set limit=5");
    currency_is("USD");
    node.refuses(
        &[
            "service",
            "set",
            "clerk",
            "--set",
            "limit=x",
            "--set",
            "currency=CHF",
        ],
        &["configuration key limit"],
    );
    currency_is("USD");
    service(node, "set clerk --unset currency");
    currency_is("");
}

#[test]
fn changing_n_adds_or_removes_replicas_while_reads_stay_correct() {
    let cluster = cluster(3, SMALL);
    let node = cluster.node(1);
    service(node, "deploy kv --as carts --n 1");
    fill(node, "carts");
    await_rows(&cluster, "carts", ROWS);
    for n in [3, 1, 2] {
        node.must(&["cluster", "wait"]);
        service(node, &format!("set carts --n {n}"));
        cluster
            .nodes()
            .for_each(|node| assert_filled(node, "carts"));
        let copies = cluster.copies("carts", "k", ROWS);
        assert_eq!(copies.div_ceil(ROWS), n);
        await_rows(&cluster, "carts", copies);
    }
}

#[test]
fn an_invalid_service_deploy_or_setting_is_refused_and_changes_nothing() {
    let cluster = Cluster::apart(1, SMALL);
    let (node, junk) = (cluster.node(1), cluster.folder().join("junk.wasm"));
    std::fs::write(&junk, "no component").unwrap();
    let before = service(node, "list");
    for (words, why) in [
        (format!("deploy {}", junk.display()), "host inspect"),
        (
            "deploy counter --as kv".into(),
            "already has a service named kv",
        ),
        ("deploy kv --as KV".into(), "already has a service named kv"),
        ("deploy kv --as a/b".into(), "a/b"),
        ("deploy kv --as vnode".into(), "vnode"),
        ("deploy kv --as x --n 9".into(), "must be from 1 to 8"),
        ("deploy kv --as x --n 2 --w 3".into(), "w=3"),
        ("deploy kv --as x --set novalue".into(), "KEY=VALUE"),
        (
            format!("set kv --set big={}", "x".repeat(20_000)),
            "the limit is 16384",
        ),
        ("set kv --memory-per-vnode 1".into(), "memory_per_vnode"),
        ("set kv".into(), "no setting"),
        ("set kv --set a=1 --unset a".into(), "both set and unset"),
        ("set nobody --n 1".into(), "no service"),
        ("remove nobody".into(), "no service"),
    ] {
        node.refuses(
            &[&["service"][..], &Vec::from_iter(words.split(' '))].concat(),
            &[why],
        );
    }
    assert_eq!(
        node.request("PATCH", "/v1/services/kv?n=2", None).status,
        422
    );
    assert_eq!(service(node, "list"), before);
}

#[test]
fn guest_instances_start_on_demand_and_stop_when_idle() {
    let cluster = Cluster::apart(1, &[SMALL, &["--instance-idle-timeout", "200ms"]].concat());
    let node = cluster.node(1);
    service(node, "deploy kv --as carts");
    let memory = || sum(cluster.nodes(), "carts", "guest_memory_bytes");
    assert_eq!(memory(), 0);
    fill(node, "carts");
    eventually("the instances to stop", || (memory() == 0).then_some(()));
    assert_filled(node, "carts");
}

#[test]
fn lowering_n_is_refused_while_a_member_is_down() {
    let mut cluster = Cluster::of(3, SMALL);
    cluster.kill(3);
    let node = cluster.node(1);
    node.refuses(
        &["service", "set", "kv", "--n", "1"],
        &["could miss acknowledged writes"],
    );
    assert_eq!(node.json("/v1/services/kv")["n"], 3);
}

#[test]
fn a_removed_node_cannot_rejoin_while_it_stores_rows_of_a_service_it_no_longer_runs() {
    let cluster = Cluster::apart(1, SMALL);
    let first = cluster.node(1);
    fill(first, "kv");
    let (seed, data) = (first.peer.to_string(), cluster.folder().join("bare"));
    let bare = || {
        Starter::new(&["--join", &seed, "--auto-commit"])
            .named("bare@test")
            .data(&data)
    };
    let mut joined = bare().start();
    first.must(&["cluster", "wait"]);
    first.must(&["cluster", "force-remove", "bare@test"]);
    cluster.commit_on(1);
    eventually("the node to stop", || joined.has_ended().then_some(()));
    let ended = bare().spawn().ended();
    assert!(
        !ended.status.success() && ended.printed.contains("removed"),
        "{}",
        ended.printed
    );
}
