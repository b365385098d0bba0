//! A blocking command waits until a row changes that has the same tag as the command's key. It
//! waits on the node that the client is connected to, so it does not occupy a vnode.

use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node};

use super::{MODES, await_total, couriers, notes, ok};
use crate::strong::retry;

const WAITING: &str = "vnode_waiting_commands";

fn waiter(node: &Node, command: &str) -> Client {
    let mut client = node.client();
    client.send(&line(command));
    client
}

fn await_waiters(cluster: &Cluster, count: u32) {
    await_total(cluster, WAITING, count.into());
}

#[test]
fn each_written_value_is_consumed_by_exactly_one_blocked_client_on_any_node() {
    for mode in MODES {
        let cluster = couriers(3, &["--consistency", mode]);
        let mut waiters: Vec<_> = cluster
            .nodes()
            .map(|node| waiter(node, "TAKE k 0"))
            .collect();
        for left in (1..=3).rev() {
            await_waiters(&cluster, left);
            ok(cluster.node(1), &format!("NOTE k {left}"));
        }
        let mut taken: Vec<_> = waiters.iter_mut().map(|one| one.reply().text()).collect();
        taken.sort();
        assert_eq!(taken, ["1;", "2;", "3;"]);
    }
}

#[test]
fn a_blocking_command_times_out_and_a_disconnected_waiter_consumes_nothing() {
    let cluster = couriers(1, &[]);
    let node = cluster.node(1);
    assert_eq!(node.client().run("TAKE k 30"), Reply::Nil);
    let (status, body) = node.post(
        "/v1/services/courier/commands/TAKE",
        r#"{"args":["k","30"]}"#,
    );
    assert_eq!((status, body.trim()), (200, r#"{"value":null}"#));

    let shows_blocked = |count: u32| {
        let info = node.client().run("INFO clients").text();
        info.contains(&format!("blocked_clients:{count}\r\n"))
    };
    assert!(shows_blocked(0));
    let leaving = waiter(node, "TAKE k 0");
    tests::eventually("INFO to count one blocked client", || {
        shows_blocked(1).then_some(())
    });
    await_waiters(&cluster, 1);
    drop(leaving);
    await_waiters(&cluster, 0);
    ok(node, "NOTE k kept");
    assert_eq!(notes(node, "k"), "kept;");

    // Half-close the connection, as `nc` does. A command that need not wait is still answered.
    let mut closing = waiter(node, "TAKE k 0");
    closing
        .stream()
        .shutdown(std::net::Shutdown::Write)
        .unwrap();
    assert_eq!(closing.reply().text(), "kept;");
}

#[test]
fn a_blocking_command_retried_with_its_idempotency_token_returns_the_same_reply() {
    let cluster = couriers(1, &[]);
    let (node, take) = (cluster.node(1), "VNODE.WITH ID t1 -- TAKE k 0");
    let mut client = waiter(node, take);
    await_waiters(&cluster, 1);
    ok(node, "NOTE k x");
    assert_eq!(client.reply().text(), "x;");
    assert_eq!(node.client().run(take).text(), "x;");
}

#[test]
fn a_blocking_command_survives_a_failover_and_does_not_delay_a_shutdown() {
    let mut cluster = couriers(3, &[]);
    let keys: Vec<_> = (0..8).map(|nth| format!("k{nth}")).collect();
    let take = |key| waiter(cluster.node(1), &format!("TAKE {key} 0"));
    let mut waiters: Vec<_> = keys.iter().map(take).collect();
    let mut stopped = waiter(cluster.node(2), "TAKE other 0");
    await_waiters(&cluster, 9);
    cluster.stop(2);
    assert!(stopped.reply().is_error("TRYAGAIN"));
    for (key, waiter) in keys.iter().zip(&mut waiters) {
        retry(
            cluster.node(3),
            &format!("VNODE.WITH ID {key} -- NOTE {key} x"),
        );
        assert_eq!(waiter.reply().text(), "x;");
    }
}

#[test]
fn a_write_wakes_only_the_oldest_of_many_identical_blocked_commands() {
    const WORKERS: u32 = 50;
    let cluster = couriers(1, &["--consistency", "strong"]);
    let node = cluster.node(1);
    let runs = || {
        let (_, metrics) = node.get("/metrics");
        let counts = metrics.lines().filter(|line| {
            line.starts_with("vnode_version_commands_total") && line.contains("\"TAKE\"")
        });
        let counts = counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap());
        counts.sum::<u32>()
    };
    let mut workers = Vec::new();
    for count in 1..=WORKERS {
        workers.push(waiter(node, "TAKE k 0"));
        await_waiters(&cluster, count);
        tests::eventually("the worker's first run", || (runs() >= count).then_some(()));
    }
    let before = runs();
    for (job, worker) in workers.iter_mut().enumerate() {
        ok(node, &format!("NOTE k {job}"));
        assert_eq!(worker.reply().text(), format!("{job};"));
    }
    let runs = runs() - before;
    assert!(runs < 8 * WORKERS, "{runs}");
}

#[test]
fn a_command_that_waits_undoes_its_own_writes_and_no_others_of_its_commit() {
    for mode in MODES {
        let cluster = couriers(1, &["--consistency", mode]);
        let node = cluster.node(1);
        ok(node, "NOTE {k}first 1");
        ok(node, "NOTE {k}last 2");
        assert_eq!(node.client().run("TAKE {k}empty 1"), Reply::Nil);
        let keys = ["{k}first", "{k}empty", "{k}last"];
        let mut clients = keys.map(|_| node.client());
        for client in &mut clients {
            assert_eq!(client.run("ECHO accepted").text(), "accepted");
        }
        // The node finds all commands at once, and so runs them in one turn.
        tests::signal("STOP", &node.pid().to_string());
        for (client, key) in clients.iter_mut().zip(keys) {
            client.send(&line(&format!("TAKE {key} 0 {{k}}runs")));
        }
        tests::signal("CONT", &node.pid().to_string());

        let [first, empty, last] = &mut clients;
        assert_eq!([first.reply().text(), last.reply().text()], ["1;", "2;"]);
        await_waiters(&cluster, 1);
        assert_eq!(notes(node, "{k}runs"), "ran;ran;");
        ok(node, "NOTE {k}empty 3");
        assert_eq!(empty.reply().text(), "3;");
        assert_eq!(notes(node, "{k}runs"), "ran;ran;ran;");
    }
}
