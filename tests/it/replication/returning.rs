//! The first moments of a node that starts again in a cluster that runs: it has heard of nobody yet, and is not alone.

use tests::resp::{Client, Reply};
use tests::{Cluster, copy, eventually, signal};

use super::{MEMORY, hints, hints_gone, seen_down, settle};

const KEYS: usize = 60;

/// Reads these keys over and over until each was there, and takes no other answer than its value or an error.
fn found_or_refused(client: &mut Client, keys: &[usize]) {
    let mut left = keys.to_vec();
    eventually("every key to be found", || {
        left.retain(|n| match client.run(&format!("GET k{n}")) {
            Reply::Error(_) => true,
            value => {
                assert_eq!(value, format!("v{n}").as_str().into(), "k{n}");
                false
            }
        });
        left.is_empty().then_some(())
    });
}

#[test]
fn a_node_that_comes_back_empty_never_answers_for_the_others_from_nothing() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        settle(&mut client, &format!("k{n}"), &format!("v{n}"));
    }
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    found_or_refused(&mut third, &Vec::from_iter(0..KEYS));
}

/// With one copy of each key there is nobody else to ask.
#[test]
fn a_node_that_comes_back_leaves_keys_of_one_copy_to_their_owners() {
    let mut cluster = Cluster::of(3, &[MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat());
    let mut client = cluster.node(1).client();
    let owner = |client: &mut Client, n: usize| {
        let list = client.run(&format!("VNODE.PREFLIST k{n}")).items();
        list[0].clone().items()[1].text()
    };
    let others: Vec<usize> = (0..KEYS)
        .filter(|n| owner(&mut client, *n) != "node3@test")
        .collect();
    assert!(others.len() > KEYS / 3, "{others:?}");
    for n in &others {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    found_or_refused(&mut third, &others);
    assert_eq!(hints(cluster.node(3)), Vec::<serde_json::Value>::new());
}

#[test]
fn what_is_written_through_a_node_that_has_just_come_back_is_no_hint() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    let mut wrote = 0;
    for n in 0..KEYS {
        if third.run(&format!("SET k{n} v{n}")) == Reply::ok() {
            wrote += 1;
        }
    }
    assert_eq!(wrote, KEYS, "the others are there");
    assert_eq!(hints(cluster.node(3)), Vec::<serde_json::Value>::new());
}

/// Others ran the commands of its keys meanwhile, and their hints are not home yet.
#[test]
fn a_plain_write_replaces_what_was_written_while_its_owner_was_away() {
    let mut cluster = Cluster::of(3, super::ALWAYS);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(1).client();
    for n in 0..600 {
        settle(&mut client, &format!("k{n}"), "old");
    }
    let waits = hints(cluster.node(1)).pop().expect("a hint");
    assert_eq!(waits["reason"], "node3@test is not up");
    assert!(waits["since"].is_string(), "{waits}");
    let waited = "vnode_transfer_oldest_wait_seconds";
    eventually("hints to have an age", || {
        (cluster.node(1).metric(waited)? > 0.0).then_some(())
    });
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    for n in 0..600 {
        settle(&mut third, &format!("k{n}"), "new");
    }
    hints_gone(&cluster);
    for n in 0..600 {
        let parts = client.run(&format!("VGET k{n}")).items();
        assert_eq!(parts[1].clone().items(), ["new".into()], "k{n}");
    }
}

/// Until it has heard of all that may be there it says that it is not ready, and then that it is, whoever is missing.
#[test]
fn a_node_that_comes_back_is_ready_when_it_has_looked_for_the_others() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(2);
    cluster.kill(3);
    seen_down(&cluster, &[2, 3]);
    cluster.restart(3);
    let third = cluster.node(3);
    eventually("the node to be ready", || {
        let (status, text) = third.get("/readyz");
        let looks = |line| ["[-]peers failed", "[-]replicas failed", "not ready"].contains(&line);
        assert!(status == 200 || text.lines().all(looks), "{status} {text}");
        (status == 200).then_some(())
    });
    let view = third.json("/v1/cluster");
    assert_eq!(tests::up(&view), ["node1@test", "node3@test"]);
}

/// How much is left on disk of what has been removed is an estimate, which nobody waits for.
#[test]
fn what_has_gone_home_is_no_hint_any_more() {
    let mut cluster = Cluster::of(3, &[]);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(1).client();
    // More than a node keeps in memory before it puts rows into tables.
    let value = "v".repeat(900 << 10);
    for n in 0..120 {
        settle(&mut client, &format!("k{n}"), &value);
    }
    cluster.restart(3);
    hints_gone(&cluster);
}

/// While an owner does not answer, the node with the hints may be the one that stands in for it: it must not confirm them to itself.
#[test]
fn hints_outlive_an_owner_that_freezes_while_they_go_home() {
    let mut cluster = Cluster::of(2, &[MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat());
    cluster.kill(2);
    seen_down(&cluster, &[2]);
    let mut client = cluster.node(1).client();
    let value = "v".repeat(3000);
    for n in 0..600 {
        assert_eq!(client.call(&["SET", &format!("k{n}"), &value]), Reply::ok());
    }
    // Several pages go over within the time that it takes to miss a node.
    let first = cluster.node(1);
    first.must(&["transfers", "limit", "1", "--rate", "128KiB", "--here"]);
    let before = hints(first).len();
    cluster.restart(2);
    eventually("some hints to be home", || {
        (hints(cluster.node(1)).len() + 3 < before).then_some(())
    });
    let frozen = cluster.node(2).pid().to_string();
    signal("STOP", &frozen);
    seen_down(&cluster, &[2]);
    signal("CONT", &frozen);
    cluster.agree();
    let hurry = ["transfers", "limit", "4", "--rate", "100MiB", "--here"];
    cluster.node(1).must(&hurry);
    hints_gone(&cluster);
    for n in 0..600 {
        let there = client.run(&format!("GET k{n}"));
        assert_eq!(there, value.as_str().into(), "k{n}");
    }
}

/// Ends a node in good order.
fn end(cluster: &mut Cluster, number: usize) {
    cluster.node(number).ask_to_end();
    eventually("the node to end", || {
        cluster.node_mut(number).has_ended().then_some(())
    });
}

/// The others know what it had written since, and would take its next writes for those.
#[test]
fn a_node_whose_rows_are_put_back_from_a_copy_loses_no_new_write() {
    let mut cluster = Cluster::of(3, &[]);
    let write = |cluster: &Cluster, value: &str| {
        let mut client = cluster.node(1).client();
        (0..KEYS).for_each(|n| settle(&mut client, &format!("k{n}"), value));
    };
    let read = |cluster: &Cluster, value: &str| {
        for node in cluster.nodes() {
            let mut client = node.client();
            (0..KEYS).for_each(|n| assert_eq!(client.run(&format!("GET k{n}")), value.into()));
        }
    };
    write(&cluster, "first");
    end(&mut cluster, 3);
    let (rows, kept) = (
        cluster.node(3).data.join("store"),
        cluster.folder().join("kept"),
    );
    copy(&rows, &kept);
    cluster.restart(3);
    cluster.agree();
    for value in ["more", "and more", "second"] {
        write(&cluster, value);
    }
    end(&mut cluster, 3);
    std::fs::remove_dir_all(&rows).expect("it can go");
    copy(&kept, &rows);
    cluster.restart(3);
    cluster.agree();
    read(&cluster, "second");
    write(&cluster, "third");
    read(&cluster, "third");
}
