//! A member repairs itself from the other members.

use std::fs;

use tests::resp::Reply;
use tests::{Cluster, arg, eventually};

use super::{
    Harm, KEYS, await_all_keys, await_status, damage_throughout, largest_table, misses, raft_log,
    value, write,
};

/// A cluster whose keys are all in tables.
fn filled(count: usize) -> Cluster {
    filled_after(count, |_| {})
}

fn filled_after(count: usize, prepare: impl FnOnce(&Cluster)) -> Cluster {
    let cluster = Cluster::of_redis(count, "sharded", &["--vnode", "kv", "--ring-size", "8"]);
    cluster.seated();
    prepare(&cluster);
    write(cluster.node(1), 0..KEYS);
    cluster.node(1).must(&["cluster", "wait"]);
    cluster.node(1).must(&["scrub", "--wait"]);
    cluster
}

#[test]
fn a_scrub_repairs_two_members_whose_copies_then_replace_the_third() {
    let mut cluster = filled(3);
    for (number, harm) in [(1, Harm::WrongBytes), (2, Harm::Missing)] {
        harm.apply(&largest_table(&cluster.node(number).data));
        // A background read may find the damage first, so the node may be restarting already.
        cluster.node(3).cli(&["scrub", "--wait"]);
        await_status(
            cluster.node(3),
            &format!("node{number}@test: the node has repaired"),
        );
        cluster.node(3).must(&["cluster", "wait"]);
    }
    await_status(cluster.node(2), "a damaged store was moved");
    fs::remove_dir_all(cluster.node(2).data.join("damaged")).unwrap();
    cluster.node(3).must(&["scrub", "--wait"]);
    await_status(cluster.node(3), "no problems");
    cluster.kill(3);
    await_all_keys(cluster.node(1));
}

#[test]
fn a_member_repairs_each_kind_of_file_when_it_starts() {
    let mut cluster = filled(3);
    let cases = [
        ("table", Harm::WrongBytes),
        ("store/catalog.toml", Harm::Unreadable),
        ("log", Harm::CutShort),
        ("cluster/standing", Harm::Missing),
    ];
    for ((file, harm), number) in cases.into_iter().zip([1, 2, 3, 1]) {
        cluster.stop(number);
        let data = &cluster.node(number).data;
        harm.apply(&match file {
            "table" => largest_table(data),
            "log" => raft_log(data),
            file => data.join(file),
        });
        cluster.restart(number);
        let other = cluster.node(number % 3 + 1);
        await_all_keys(other);
        await_status(cluster.node(number), "has repaired damage");
        other.must(&["cluster", "wait"]);
    }
    // The two members whose cluster state was rebuilt form a majority.
    cluster.kill(2);
    await_all_keys(cluster.node(1));
}

#[test]
fn a_member_keeps_its_damaged_store_until_another_confirms_a_whole_copy() {
    let mut cluster = filled(2);
    let (data, port) = (cluster.node(2).data.clone(), cluster.node(2).resp.port());
    (1..=2).for_each(|number| cluster.kill(number));
    Harm::CutShort.apply(&largest_table(&data));
    await_status(cluster.spawn(2, port, &[]), "no other whole copy");
    assert!(
        cluster
            .node(2)
            .client()
            .run("kv.GET k0")
            .is_error("LOADING")
    );
    assert!(!data.join("damaged").exists());
    cluster.restart(1);
    eventually("the store to be set aside", || {
        data.join("damaged/store-1").exists().then_some(())
    });
    cluster.node_mut(2).await_ready();
    await_all_keys(cluster.node(2));
}

#[test]
fn writes_that_no_other_member_has_survive_a_store_that_is_set_aside() {
    let mut cluster = Cluster::of(2, &["--ring-size", "8"]);
    cluster.node(1).must(&["cluster", "wait"]);
    cluster.stop(1);
    let await_replies = |cluster: &Cluster, command: &str, expected: Reply| {
        let mut client = cluster.node(2).client();
        for n in 0..20 {
            let command = command.replace('#', &n.to_string());
            eventually(&command, || {
                (client.run(&command) == expected).then_some(())
            });
        }
    };
    await_replies(&cluster, "kv.SET k# alone", Reply::ok());
    cluster.stop(2);
    Harm::Missing.apply(&cluster.node(2).data.join("store/catalog.toml"));
    (1..=2).for_each(|number| cluster.restart(number));
    await_replies(&cluster, "kv.GET k#", "alone".into());
    cluster.stop(2);
    cluster.restart(2);
    await_status(cluster.node(2), "may be lost");
}

#[test]
fn a_range_without_another_copy_holds_up_no_other_repair() {
    let mut cluster = filled_after(2, |cluster| {
        cluster.node(1).must(&["service", "set", "kv", "--n", "1"]);
        cluster.node(1).must(&["cluster", "wait"]);
    });
    cluster.stop(2);
    let data = cluster.node(2).data.clone();
    damage_throughout(&largest_table(&data), 8);
    cluster.restart(2);
    await_status(cluster.node(2), "has repaired damage");
    await_status(cluster.node(2), "no other whole copy");
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        let (command, expected) = (format!("redis.GET k{n}"), Reply::from(value(n).as_str()));
        eventually(&command, || {
            (client.run(&command) == expected).then_some(())
        });
    }
    eventually("retryable errors for the lost keys", || {
        let lost = misses(cluster.node(1), 0..KEYS);
        (!lost.is_empty() && lost.iter().all(|reply| reply.is_error("TRYAGAIN"))).then_some(())
    });
    cluster.stop(2);
    assert!(
        tests::run(&["scrub", "--accept-loss", arg(&data)])
            .status
            .success()
    );
    cluster.restart(2);
    await_status(cluster.node(2), "are lost");
    write(cluster.node(1), 0..KEYS);
}

#[test]
fn a_backup_and_a_refill_do_without_a_member_that_cannot_repair_itself() {
    let mut cluster = Cluster::faulty(4, &["--ring-size", "8"]).joined();
    cluster.seated();
    cluster.node(1).must(&["cluster", "wait"]);
    let mut client = cluster.node(3).client();
    for n in 0..KEYS {
        let command = format!("VNODE.WITH W 3 -- kv.SET k{n} {}", value(n));
        assert_eq!(client.run(&command), Reply::ok());
    }
    cluster.fail_at(1, "repair-room", usize::MAX);
    // The restart moves the rows into a table, and empties the caches.
    cluster.stop(1);
    Harm::WrongBytes.apply(&largest_table(&cluster.node(1).data));
    cluster.restart(1);
    cluster.node(1).cli(&["scrub"]);
    await_status(cluster.node(1), "free some space");

    let backup = cluster.folder().join("backup");
    cluster.node(3).must(&["backup", "create", arg(&backup)]);
    let restored = Cluster::of(1, &["--ring-size", "8"]);
    restored
        .node(1)
        .must(&["backup", "restore", arg(&backup), "--yes"]);
    assert_eq!(
        usize::try_from(restored.node(1).client().run("kv.DBSIZE").int()),
        Ok(KEYS)
    );

    // Every range of the damaged member is also on one of these two.
    for number in [2, 3] {
        cluster.stop(number);
        fs::remove_dir_all(cluster.node(number).data.join("store")).unwrap();
        cluster.restart(number);
        cluster.node(number).must(&["cluster", "wait"]);
    }
    await_status(cluster.node(1), "free some space");
    cluster.kill(1);
    for n in 0..KEYS {
        let (command, expected) = (format!("kv.GET k{n}"), Reply::from(value(n).as_str()));
        eventually(&command, || {
            (cluster.node(2).client().run(&command) == expected).then_some(())
        });
    }
}
