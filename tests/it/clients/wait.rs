//! Tests that `WAIT` counts only the replicas that have a connection's writes.

use std::time::{Duration, Instant};

use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, eventually};

use super::{MEMORY, key_on, led_by, send_signal, take_down};
use crate::effects::couriers;

/// Asserts that `WAIT 2` times out and reports one replica. Retries while the count is zero,
/// because the replica may be slow to answer or not yet be seen as up.
fn assert_only_one_replica(client: &mut Client) {
    let count = eventually("a replica to be counted", || {
        Some(client.run("WAIT 2 100").int()).filter(|count| *count > 0)
    });
    assert_eq!(count, 1);
}

/// Asserts that `WAIT` reports that a write may be lost.
fn assert_may_be_lost(client: &mut Client) {
    let error = client.run("WAIT 1 0").text();
    assert!(
        error.starts_with("TIMEOUT") && error.contains("may be lost"),
        "{error}"
    );
}

#[test]
fn the_wait_command_blocks_until_stopped_replicas_have_the_write() {
    let cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let key = key_on(&mut client, "kv", led_by(1));
    send_signal("STOP", cluster.node(2));
    send_signal("STOP", cluster.node(3));
    let write = format!("VNODE.WITH R 1 W 1 -- SET {key} v");
    assert_eq!(client.run(&write), Reply::ok());
    let begun = Instant::now();
    assert_eq!(client.run("WAIT 1 300"), Reply::Int(0));
    assert!(begun.elapsed() >= Duration::from_millis(300));

    client.send(&line("WAIT 1 0"));
    send_signal("CONT", cluster.node(2));
    assert_eq!(client.reply(), Reply::Int(1));
    assert_only_one_replica(&mut client);

    client.send(&line("WAIT 2 0"));
    send_signal("CONT", cluster.node(3));
    assert_eq!(client.reply(), Reply::Int(2));
    let replicas = eventually("all three owners to answer", || {
        let replicas = client.call(&["VNODE.REPLICAS", &key]).items();
        let has_answered = |replica: &Reply| {
            let fields = replica.clone().items();
            fields[2].text() == "primary" && !matches!(fields[3], Reply::Error(_))
        };
        replicas.iter().all(has_answered).then_some(replicas)
    });
    for replica in replicas {
        assert_eq!(replica.items()[3], ["v"].into());
    }
}

#[test]
fn the_wait_command_counts_replicas_after_the_coordinating_replica_dies() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let key = key_on(&mut client, "kv", led_by(3));
    assert_eq!(client.call(&["SET", &key, "v"]), Reply::ok());
    take_down(&mut cluster, 3);
    assert_eq!(client.run("WAIT 1 0"), Reply::Int(1));
    // `WAIT` does not count the fallback that stands in for the dead node.
    assert_only_one_replica(&mut client);

    client.send(&line("WAIT 2 0"));
    drop(client);
    eventually("the blocked connection to be closed", || {
        (cluster.node(1).metric("vnode_resp_connections")? < 1.0).then_some(())
    });
}

#[test]
fn the_wait_command_reports_a_write_whose_only_known_copy_was_on_a_restarted_node() {
    let mut cluster = Cluster::of(3, MEMORY);
    let [mut single, mut double] = [(); 2].map(|()| cluster.node(1).client());
    let key = key_on(&mut single, "kv", led_by(3));
    let write = format!("VNODE.WITH W 1 -- SET {key} v");
    assert_eq!(single.run(&write), Reply::ok());
    assert_eq!(double.call(&["SET", &key, "v"]), Reply::ok());
    take_down(&mut cluster, 3);
    cluster.restart(3);
    cluster.agree();

    assert_may_be_lost(&mut single);
    assert!(double.run("WAIT 1 0").int() >= 1);
    assert_eq!(single.run(&write), Reply::ok());
    assert!(single.run("WAIT 1 0").int() >= 1);
}

#[test]
fn the_wait_command_follows_a_blocking_write_to_a_node_that_came_back_meanwhile() {
    let mut cluster = couriers(3, &["--consistency", "causal"]);
    let [mut taker, mut giver] = [(); 2].map(|()| cluster.node(1).client());
    let key = key_on(&mut taker, "courier", |nodes| nodes == [3, 1, 2]);
    take_down(&mut cluster, 3);
    taker.send(&line(&format!("VNODE.WITH W 1 -- TAKE {key} 0")));
    eventually("the command to block", || {
        (cluster.node(1).metric("vnode_waiting_commands")? > 0.0).then_some(())
    });
    cluster.restart(3);
    cluster.agree();
    assert_eq!(giver.call(&["NOTE", &key, "v"]), Reply::ok());
    assert_eq!(taker.reply().text(), "v;");

    take_down(&mut cluster, 3);
    assert_may_be_lost(&mut taker);
}

#[test]
fn wait_command_returns_even_if_other_clients_keep_writing_the_same_key() {
    let cluster = Cluster::of(3, MEMORY);
    let (mut client, mut other) = (cluster.node(1).client(), cluster.node(2).client());
    let key = key_on(&mut client, "kv", led_by(3));
    let write = line(&format!("SET {key} v"));
    let rounds = [write.clone(), line("WAIT 2 0")];
    let waiting = std::thread::spawn(move || {
        for _ in 0..20 {
            assert_eq!(client.pipeline(&rounds), [Reply::ok(), Reply::Int(2)]);
        }
        assert_eq!(client.run("CLEAR"), Reply::ok());
        assert!(client.run("WAIT 1 0").int() >= 1);
    });
    while !waiting.is_finished() {
        other.pipeline(&vec![write.clone(); 10]);
    }
    waiting.join().unwrap();
}

#[test]
fn wait_command_does_not_block_forever_for_replicas_that_do_not_exist() {
    let node = Node::in_memory();
    let mut client = node.client();
    assert_eq!(client.run("SET k v"), Reply::ok());
    assert_eq!(client.run("WAIT 1 0"), Reply::Int(0));
}
