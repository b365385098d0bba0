//! Tests which consistency guarantees hold when the `vault` guest runs as a causal service.

use tests::checkers::Verdict;
use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, eventually, signal, up};

use super::{Load, SMALL, deploy};

fn causal_vaults() -> Cluster {
    let cluster = Cluster::of(3, SMALL);
    cluster.seated();
    deploy(cluster.node(1), "vault", &[]);
    cluster
}

#[test]
fn the_history_of_a_causal_service_stays_serial_across_graceful_restarts() {
    let mut cluster = causal_vaults();
    let mut load = Load::start(cluster.nodes(), false);
    for number in [1, 2, 3, 1, 2, 3] {
        cluster.stop(number);
        load.await_progress();
        cluster.restart(number);
        cluster.node_mut(number).await_ready();
        load.await_progress();
    }
    load.verdict().require();
}

#[test]
fn causal_commands_succeed_on_other_nodes_while_one_node_restarts_gracefully() {
    let mut cluster = causal_vaults();
    let mut load = Load::start([cluster.node(1), cluster.node(2)], false);
    for _ in 0..3 {
        cluster.stop(3);
        load.await_progress();
        cluster.restart(3);
        cluster.node_mut(3).await_ready();
        load.await_progress();
    }
    load.verdict().require();
    assert_eq!(load.calls.failures(), []);
}

#[test]
fn a_node_restarted_at_a_new_address_accepts_writes_as_soon_as_it_reports_startup() {
    let cluster = Cluster::apart(1, SMALL);
    let (seed, data) = (cluster.node(1).peer.to_string(), cluster.folder().join("b"));
    let start = |flags: &[&str]| Starter::new(flags).named("b@test").data(&data).start();
    let mut node = start(&["--join", &seed, "--auto-commit"]);
    cluster.node(1).must(&["cluster", "wait"]);
    let sets = Vec::from_iter((0..50).map(|n| line(&format!("SET k{n} v"))));
    for _ in 0..3 {
        assert!(node.terminate().status.success());
        eventually("the stopped node to be seen as down", || {
            (up(&cluster.node(1).json("/v1/cluster")).len() == 1).then_some(())
        });
        node = start(&[]);
        assert_eq!(node.client().pipeline(&sets), vec![Reply::ok(); 50]);
        node.await_ready();
    }
}

#[test]
fn a_stale_coordinator_reads_from_a_quorum_even_rows_that_the_command_does_not_declare() {
    /// The number of writes to each vault. The first vault's rows span several pages.
    const WRITES: [i64; 3] = [2000, 1, 1];
    let cluster = causal_vaults();
    let mut client = cluster.node(2).client();
    let names = (0..).map(|n| format!("v{n}")).filter(|name| {
        let replicas = client.call(&["VNODE.REPLICAS", name, "SERVICE", "vault"]);
        replicas.items().remove(0).items()[0].text() == cluster.node(1).name
    });
    let vaults: Vec<_> = WRITES.into_iter().zip(names).collect();

    cluster.node(2).must(&["transfers", "pause"]);
    signal("STOP", &cluster.node(1).pid().to_string());
    eventually("the other nodes to see the stalled node as down", || {
        let misses = |number: usize| up(&cluster.node(number).json("/v1/cluster")).len() == 2;
        (misses(2) && misses(3)).then_some(())
    });
    for (writes, name) in &vaults {
        // The status can show a node as down before commands are routed around it. A write that
        // still went there would fail, whereas the host repeats this read on another replica.
        client.run(&format!("PEEK {name}"));
        let stores = (1..=*writes).map(|id| line(&format!("STORE {name} {id}")));
        for (id, state) in (1..).zip(client.pipeline(&stores.collect::<Vec<_>>())) {
            assert_eq!(state.items()[..2], [id, id].map(Reply::Int), "{name}");
        }
    }
    signal("CONT", &cluster.node(1).pid().to_string());
    cluster.agree();

    for (writes, name) in vaults {
        // Use `R 3`, because two of the replicas may be on the node that missed the writes.
        let state = super::retry(cluster.node(1), &format!("VNODE.WITH R 3 -- PEEK {name}"));
        let expected = [writes, writes, writes - 1].map(Reply::Int);
        assert_eq!(state.items()[..3], expected, "{name}");
    }
}

#[test]
fn scan_cursor_forged_by_a_guest_reveals_no_row_of_another_hash_range() {
    let node = Node::in_memory();
    deploy(&node, "hostile", &["--as", "forger"]);
    let for_all_keys = |command: &str, rest: &str| {
        let commands = (0..200).map(|n| line(&format!("FORGER.{command} k{n}{rest}")));
        node.client().pipeline(&commands.collect::<Vec<_>>())
    };
    for_all_keys("SET", " v");
    for counts in for_all_keys("ROWS", "").into_iter().map(Reply::items) {
        assert!(counts[0].int() > 0 && counts[0] == counts[1], "{counts:?}");
    }
}
