//! Transactions, `WATCH`, `PUBLISH` and blocking pops between several clients.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use tests::eventually;
use tests::resp::{Reply, line};

use super::{primary, run, sharded, shown, single};
use crate::strong::retry;

#[test]
fn a_command_on_keys_with_different_hash_tags_is_split_up_or_refused_with_crossslot() {
    let cluster = sharded(1);
    let client = &mut cluster.node(1).client();
    assert_eq!(run(client, "MSET a 1 b 2; MGET a b c"), "[1 2 nil]");
    assert_eq!(run(client, "DEL a b c"), "2");
    assert_eq!(run(client, "RANDOMKEY"), "nil");
    // Some of these key pairs happen to hash to the same range. The command is refused for those
    // pairs too, because a resize could separate the keys.
    for nth in 0..64 {
        assert_eq!(run(client, &format!("MSETNX a 1 k{nth} 1")), "CROSSSLOT");
        assert_eq!(run(client, &format!("ZUNION 2 a k{nth}")), "CROSSSLOT");
    }
    assert!(
        client
            .run("RENAME a b")
            .text()
            .contains("placement = \"single\"")
    );
    assert_eq!(run(client, "WATCH a; MULTI; SET b 1; EXEC"), "[OK]");
    for (script, expected) in [
        ("WATCH a; SET a 0; MULTI; SET b 2; EXEC", "nil"),
        (
            "MULTI; MSET a x b 2 c 3 d 4 e 5; INCR a; INCR b; MGET a b e; EXEC",
            "[OK ERR 3 [x 3 5]]",
        ),
        ("MULTI; DEL a b c z; EXEC; DBSIZE", "2"),
        ("MULTI; SET a 1; RENAME d e; EXEC", "CROSSSLOT"),
    ] {
        assert_eq!(run(client, script), expected, "{script}");
    }
    let keys = String::from_iter((0..100).map(|nth| format!(" k{nth}")));
    assert_eq!(run(client, &format!("MULTI; DEL{keys}; EXEC")), "[0]");
    assert_eq!(run(client, &format!("MULTI; DEL d{keys}; EXEC")), "TOOBIG");
    assert_eq!(
        run(client, "MULTI; MSET {u}a 1 {u}b 2; MGET {u}a {u}b; EXEC"),
        "[OK [1 2]]"
    );
    assert_eq!(run(client, "MULTI; DBSIZE; EXEC"), "EXECABORT");
}

#[test]
fn a_transaction_aborts_when_its_watched_key_changes_but_not_when_another_key_does() {
    let cluster = single(1);
    let (client, other) = (&mut cluster.node(1).client(), &mut cluster.node(1).client());
    for (change, reply) in [
        ("SET {u}b 1", "[PONG nil]"),
        ("DEL {u}a", "[PONG nil]"),
        ("SET {u}a 1; DEL {u}a", "nil"),
        ("SET {u}a 1", "nil"),
        ("SET {u}a 1 NX", "[PONG 1]"),
        ("FLUSHALL", "nil"),
    ] {
        run(client, "WATCH {u}a");
        run(other, change);
        assert_eq!(
            run(client, "MULTI; PING; GET {u}a; EXEC"),
            reply,
            "{change}"
        );
    }
    assert_eq!(run(client, "WATCH k; SET k 1; MULTI; EXEC"), "nil");
    assert_eq!(
        run(client, "WATCH k; SET k 2; WATCH k; MULTI; GET k; EXEC"),
        "nil"
    );
    assert_eq!(
        run(client, "WATCH k; SET k 3; UNWATCH; MULTI; GET k; EXEC"),
        "[3]"
    );

    let failed = format!("WATCH k {}; MULTI; SET k 4; EXEC", "k".repeat(5000));
    assert_eq!(run(client, &failed), "nil");
    let odd = &b"\xffhost:k"[..];
    client.call(&[b"WATCH", odd]);
    other.call(&[b"SET", odd, b"1"]);
    assert_eq!(run(client, "MULTI; EXEC"), "nil");

    if run(client, "SET k 1 PX 200; WATCH k; EXISTS k") == "1" {
        eventually("k to expire", || {
            (run(other, "EXISTS k") == "0").then_some(())
        });
        assert_eq!(run(client, "MULTI; GET k; EXEC"), "nil");
    }
}

#[test]
fn an_oversized_command_aborts_its_transaction() {
    let cluster = single(1);
    let client = &mut cluster.node(1).client();
    run(client, "MULTI; SET a 1");
    assert!(
        client
            .call(&["SET", "b", &"x".repeat(40 << 20)])
            .is_error("TOOBIG")
    );
    assert_eq!(run(client, "EXEC"), "EXECABORT");
    assert_eq!(run(client, "EXISTS a b"), "0");
}

#[test]
fn account_transfers_using_the_watch_command_preserve_the_total_if_the_primary_is_killed() {
    let mut cluster = single(3);
    let primary = primary(&cluster, "a");
    let others = [primary % 3 + 1, (primary + 1) % 3 + 1];
    retry(cluster.node(primary), "MSET a 0 b 0");
    let clients = [others, others].concat().into_iter();
    let clients: Vec<_> = clients.map(|nth| cluster.node(nth).client()).collect();
    let (done, unknown, stop) = (AtomicI64::new(0), AtomicI64::new(0), AtomicBool::new(false));
    let transfer = |client: &mut tests::resp::Client| {
        let is_watched = run(client, "UNWATCH; WATCH a b") == "OK";
        let (true, Reply::Array(both)) = (is_watched, client.run("MGET a b")) else {
            return;
        };
        let [a, b] = [0, 1].map(|nth| both[nth].text().parse::<i64>().unwrap());
        assert_eq!(a + b, 0, "MGET is atomic");
        let script = format!("MULTI; SET a {}; SET b {}; EXEC", a + 1, b - 1);
        match run(client, &script).as_str() {
            "[OK OK]" => done.fetch_add(1, Ordering::Relaxed),
            "TIMEOUT" => unknown.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
    };
    let await_progress = || {
        let enough = done.load(Ordering::Relaxed) + 50;
        eventually("50 more transfers to commit", || {
            (done.load(Ordering::Relaxed) > enough).then_some(())
        });
    };
    std::thread::scope(|scope| {
        for mut client in clients {
            let (stop, transfer) = (&stop, &transfer);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    transfer(&mut client);
                }
            });
        }
        let faults = scope.spawn(|| {
            await_progress();
            cluster.kill(primary);
            await_progress();
        });
        let outcome = faults.join();
        stop.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    let a: i64 = retry(cluster.node(others[0]), "GET a")
        .text()
        .parse()
        .unwrap();
    let (done, unknown) = (done.into_inner(), unknown.into_inner());
    assert!(
        (done..=done + unknown).contains(&a),
        "a is {a} after {done} acknowledged and {unknown} unknown transfers"
    );
}

#[test]
fn published_messages_and_list_pushes_reach_waiting_clients_on_other_nodes() {
    let cluster = single(2);
    let (writer, reader) = (&mut cluster.node(1).client(), &mut cluster.node(2).client());
    reader.send(&line("BLMPOP 0 3 x y z LEFT"));
    eventually("BLMPOP to block", || {
        (cluster.node(2).metric("vnode_waiting_commands") == Some(1.0)).then_some(())
    });
    run(writer, "RPUSH z job");
    assert_eq!(shown(reader.reply()), "[z [job]]");

    run(reader, "SUBSCRIBE news");
    run(
        writer,
        "WATCH k; SET k 0; MULTI; SET k 1; PUBLISH news aborted; EXEC",
    );
    assert_eq!(
        run(writer, "MULTI; SET k 2; PUBLISH news committed; EXEC"),
        "[OK 0]"
    );
    assert_eq!(shown(reader.reply()), "[message news committed]");
    assert_eq!(
        run(&mut cluster.node(2).client(), "PUBLISH news local"),
        "1"
    );
}

#[test]
fn mset_with_a_repeated_key_keeps_the_last_value_in_a_causal_service() {
    let cluster = tests::Cluster::of(3, &["--storage", "memory"]);
    crate::strong::deploy(cluster.node(1), "redis", &["--consistency", "causal"]);
    cluster.seated();
    let client = &mut cluster.node(1).client();
    for nth in 0..200 {
        let commands = format!("redis.MSET k{nth} first k{nth} last; redis.GET k{nth}");
        assert_eq!(run(client, &commands), "last");
    }
}
