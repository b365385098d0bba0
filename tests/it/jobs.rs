//! Listings, jobs and the filling of indexes. `access::jobs` has who may use them.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::resp::{Reply, line};
use tests::site::Site;
use tests::socket::Socket;
use tests::{Node, arg, eventually, guest, text};

use crate::dashboard::{scenario_at, succeeds};
use crate::strong::{SMALL, await_in_sync, in_memory, is_failover, retry};
use crate::web::{assert_has, cluster_of, host};

fn json_of(node: &Node, line: &str) -> Value {
    serde_json::from_str(&host(node, &format!("--format json {line}"))).unwrap()
}

fn send_all(node: &Node, commands: impl IntoIterator<Item = String>) -> Vec<Reply> {
    let commands = Vec::from_iter(commands.into_iter().map(|one| line(&one)));
    let mut client = node.client();
    Vec::from_iter(commands.chunks(100).flat_map(|some| client.pipeline(some)))
}

fn run_all(node: &Node, commands: impl IntoIterator<Item = String>) -> Vec<Reply> {
    let replies = send_all(node, commands);
    assert_eq!(
        replies.iter().find(|one| matches!(one, Reply::Error(_))),
        None
    );
    replies
}

/// Lists entities in pages of seven, calls `between` after the first, and sorts them.
fn listed(node: &Node, service: &str, prefix: &str, between: impl FnOnce()) -> Vec<String> {
    let path = format!("/v1/services/{service}/entities?limit=7&prefix={prefix}");
    let (mut page, mut keys) = (node.json(&path), Vec::new());
    between();
    loop {
        keys.extend(serde_json::from_value::<Vec<String>>(page["keys"].take()).unwrap());
        let Some(cursor) = page["next"].as_str() else {
            keys.sort();
            return keys;
        };
        page = node.json(&format!("{path}&cursor={cursor}"));
    }
}

fn await_job(node: &Node, id: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    eventually("the job to get further", || {
        let (_, body) = node.get(&format!("/v1/services/tracker/jobs/{id}"));
        serde_json::from_str(&body).ok().filter(&is_reached)
    })
}

fn start(node: &Node, command: &str) -> String {
    let job = json_of(
        node,
        &format!("job start tracker --each project: {command}"),
    );
    job["id"].as_str().unwrap().into()
}

fn await_reply(node: &Node, command: &str, wanted: impl Into<Reply>) {
    let wanted = wanted.into();
    eventually(&format!("{command} to answer {wanted:?}"), || {
        (retry(node, command) == wanted).then_some(())
    });
}

#[test]
fn a_listing_has_each_entity_once_through_writes_and_a_resize() {
    let cluster = cluster_of(1, "tracker", SMALL);
    let node = cluster.node(1);
    // Some share a tag, and they have a table, a plain row or both.
    let keys = (0..40).flat_map(|n| [format!("project:{n}"), format!("project:{{t}}{n}")]);
    let keys = Vec::from_iter(BTreeSet::from_iter(keys));
    run_all(
        node,
        keys[..60]
            .iter()
            .map(|key| format!("FILE {key} 1 60 nobody")),
    );
    run_all(node, keys[20..].iter().map(|key| format!("FUND {key} 1")));
    await_reply(node, "ASSIGN 1 1 ann", "project:1#1");
    let resize = || {
        host(node, "cluster resize 8");
        cluster.commit();
    };
    assert_eq!(listed(node, "tracker", "", resize), keys);
    assert_eq!(retry(node, "PROJECTS").int(), 80);
    assert_eq!(
        host(node, "entity list tracker --type project:{t}3")
            .lines()
            .count(),
        11
    );

    // Each listing skips the spans in which the one before has found nothing.
    run_all(node, (0..2000).map(|n| format!("kv.SET user:{n} x")));
    for (command, wanted) in [
        ("SET org:1 x", "org:1"),
        ("SET {org:2}a x", "org:1 org:2"),
        ("SET {org:2}b x", "org:1 org:2"),
        ("DEL org:1", "org:2"),
        ("SET org:1 x", "org:1 org:2"),
    ] {
        retry(node, &format!("kv.{command}"));
        assert_eq!(listed(node, "kv", "org:", || ()).join(" "), wanted);
    }
    let types = eventually("all types", || {
        Some(node.json("/v1/services/kv/entities/types")).filter(|all| all["complete"] == true)
    });
    assert_eq!(types["types"], json!(["org:", "user:"]));
    for query in ["cursor=!", "cursor=AAAA", "limit=0", "limit=1001"] {
        assert_eq!(
            node.get(&format!("/v1/services/kv/entities?{query}")).0,
            422,
            "{query}"
        );
    }
    if let Some(mut command) = scenario_at("data", &format!("http://{}", node.http)) {
        succeeds(&mut command);
    }
}

#[test]
fn a_job_reports_its_failures_and_can_be_cancelled_or_started_by_a_procedure() {
    let cluster = cluster_of(1, "tracker", &in_memory());
    let node = cluster.node(1);
    run_all(
        node,
        ["a", "b", "frozen"].map(|id| format!("FILE project:{id} 1 1 ann")),
    );
    for (command, said) in [
        ("NOTHING", "no such command"),
        ("FUND", "key amount"),
        ("OWNED ann", "must be a write"),
        ("DEFUND", "is internal"),
        (
            "--wait FUND 5",
            "2 done, 1 failed\nfailed    project:frozen: FORBIDDEN it is frozen",
        ),
    ] {
        let words = format!("job start tracker --each project: {command}");
        let output = node.cli(&Vec::from_iter(words.split(' ')));
        assert_has(&text(&output), said);
        assert!(!output.status.success());
    }

    assert_has(
        &host(node, "job start tracker --each porject: --wait FUND 1"),
        "no entity's key starts with \"porject:\"",
    );

    host(node, "effects pause tracker");
    host(
        node,
        &format!("job cancel tracker {}", start(node, "FUND 100")),
    );
    host(node, "effects resume tracker");
    host(node, "job start tracker --each project:a --wait FUND -1");
    assert_has(&host(node, "job list tracker"), "cancelled at 0%");
    assert_eq!(retry(node, "FUND project:a 0").int(), 4);

    let [id, again] = [(); 2].map(|()| retry(node, "VNODE.WITH ID t -- DEFUND_ALL").text());
    assert_eq!(id, again);
    assert_eq!(
        await_job(node, &id, |job| job["state"] == "completed")["done"],
        3
    );
    assert_eq!(retry(node, "FUND project:b 0").int(), 0);

    host(node, "entity erase tracker project:frozen --yes");
    assert!(
        !json_of(node, "job list tracker")
            .to_string()
            .contains("frozen")
    );
}

#[test]
fn a_copy_from_before_an_erasure_runs_its_jobs_and_counts_no_erased_entry() {
    let cluster = cluster_of(1, "tracker", &in_memory());
    let node = cluster.node(1);
    host(node, "service set tracker --history 1h");
    await_reply(node, "ASSIGN frozen 1 ann", "project:frozen#1");
    retry(node, "ASSIGN a 1 ann");
    host(node, "effects pause tracker");
    let id = start(node, "FUND 5");
    retry(node, "FUND project:a 1");
    let time = json_of(node, "entity history tracker project:a")["changes"][0]["time"].take();
    host(node, "effects resume tracker");
    await_job(node, &id, |job| {
        job["failed"] == 1 && job["state"] == "completed"
    });
    retry(node, "ASSIGN a 2 ann");
    host(node, "entity erase tracker project:frozen --yes");
    let time = time.as_str().unwrap();
    host(
        node,
        &format!("history restore-service tracker --to {time} --as copy"),
    );
    host(node, "effects resume copy");
    await_reply(node, "copy.FUND project:a 0", Reply::Int(6));
    await_reply(node, "copy.ASSIGNED ann", "project:a#1");
    assert_eq!(
        retry(node, "copy.FOUND ann").items(),
        [3, 3].map(Reply::Int)
    );
}

#[test]
fn a_version_without_indexes_holds_up_neither_their_messages_nor_an_erasure() {
    let cluster = cluster_of(1, "tracker_old", &in_memory());
    let (node, new) = (cluster.node(1), guest("tracker"));
    let upgrade = format!(
        "guest upgrade tracker {} --all-at-once --soak 0s --wait",
        arg(&new)
    );
    retry(node, "FILE project:a 1 2 ann");
    retry(node, "FILE project:b 1 1 ann");
    host(node, &upgrade);
    await_reply(node, "ASSIGNED ann", "project:a#1 project:b#1 project:a#2");
    host(node, "effects pause tracker");
    retry(node, "CLOSE project:a 1");
    retry(node, "FILE project:a 3 4 ann");
    let pending = || json_of(node, "entity show tracker project:a")["tasks"].take();
    assert_has(&pending().to_string(), "INDEX.SET");
    host(node, "guest rollback tracker");
    host(node, "effects resume tracker");
    eventually("the messages to leave", || {
        (pending() == json!([])).then_some(())
    });
    host(node, "entity erase tracker project:b --yes");
    retry(node, "CLOSE project:a 4");
    host(node, &upgrade);
    await_reply(node, "ASSIGNED ann", "project:a#2 project:a#3");
    assert_eq!(retry(node, "FOUND ann").items(), [3, 4].map(Reply::Int));
}

#[test]
fn jobs_apply_once_through_the_loss_of_the_claimant_and_a_resize() {
    const PROJECTS: usize = 1500;
    let mut cluster = cluster_of(3, "tracker", SMALL);
    // A transaction answers before its entities have applied it.
    await_reply(cluster.node(1), "ASSIGNED ann", "");
    for n in 1..=10 {
        let counts = retry(cluster.node(1), &format!("FOUND n{n}-")).items();
        assert_eq!(counts, [2 * n, 2].map(Reply::Int));
    }
    // A stalled disk may cause a failover, and adding nothing is safe to repeat.
    let fund = |node: &Node| {
        let commands = Vec::from_iter((0..PROJECTS).map(|n| format!("FUND project:{n} 0")));
        let replies = send_all(node, commands.clone()).into_iter().zip(commands);
        BTreeSet::from_iter(replies.map(|(reply, command)| match is_failover(&reply) {
            true => retry(node, &command).int(),
            false => reply.int(),
        }))
    };
    assert_eq!(fund(cluster.node(1)), [0].into());
    let victim = cluster.claimant();
    let survivor = victim % 3 + 1;
    let first = start(cluster.node(survivor), "FUND 1");
    await_job(cluster.node(survivor), &first, |job| {
        job["done"].as_u64() > Some(0)
    });
    cluster.kill(victim);
    await_job(cluster.node(survivor), &first, |job| {
        job["state"] == "completed"
    });
    cluster.restart(victim);
    await_in_sync(&cluster);

    let node = cluster.node(survivor);
    host(node, "cluster resize 8");
    let others = ["FUND 10", "FUND 100"].map(|command| start(node, command));
    cluster.commit();
    for id in others.iter().chain([&first]) {
        let job = await_job(node, id, |job| job["state"] == "completed");
        assert_eq!(job["done"], PROJECTS + 20, "{job}");
    }
    await_in_sync(&cluster);
    assert_eq!(fund(node), [111].into());
}

#[test]
fn new_indexes_need_no_flag_and_miss_no_write_under_the_guard() {
    let cluster = cluster_of(1, "tracker_old", &in_memory());
    let (node, new) = (cluster.node(1), guest("tracker"));
    retry(node, "FILE project:a 1 2 ann");
    let upgrade = format!("guest upgrade tracker {} --soak 0s --wait", arg(&new));
    assert_has(&host(node, &upgrade), "still guarded");
    await_reply(node, "ASSIGNED ann", "project:a#1 project:a#2");
    retry(node, "CLOSE project:a 1");
    assert_eq!(
        retry(node, "ASSIGN a 3 ann").text(),
        "project:a#2 project:a#3"
    );
    assert_eq!(retry(node, "ASSIGN a 2 bob").text(), "project:a#2");
    assert_eq!(retry(node, "FOUND eve").items(), [3, 2].map(Reply::Int));
    host(node, "guest finalize tracker");
    assert_eq!(retry(node, "ASSIGNED ann").text(), "project:a#3");
    await_reply(node, "OWNED project:a ann", Reply::Int(1));
}

#[test]
fn indexes_follow_a_deploy_writes_an_undo_an_erasure_and_a_rollback() {
    let cluster = cluster_of(1, "tracker_old", &in_memory());
    let (node, new) = (cluster.node(1), guest("tracker"));
    let site = Site::of(node);
    let upgrade = || {
        host(
            node,
            &format!(
                "guest upgrade tracker {} --expect-divergence=OWNED --all-at-once --soak 0s --wait",
                arg(&new)
            ),
        )
    };
    // One table is too large to be scanned in place of its index.
    for n in 0..41 {
        run_all(
            node,
            [format!(
                "FILE project:big {} {} nobody",
                n * 500,
                n * 500 + 499
            )],
        );
    }
    host(node, "service set tracker --history 1h");
    retry(node, "FILE project:a 1 2 ann");
    retry(node, "FILE project:b 1 1 ann");
    let moment = || json_of(node, "entity history tracker project:a")["changes"][0]["time"].take();
    let unindexed = moment();

    host(node, "effects pause tracker");
    upgrade();
    let early = site.call("tracker/ASSIGNED", &json!(["ann"]));
    assert_eq!(early.status, 503);
    assert_has(&early.json().to_string(), "INDEXING");
    eventually("the status to show the filling", || {
        text(&node.cli(&["status"])).find("tracker is filling issues.assigned, issues.owner")
    });
    let mut socket = Socket::open(&site);
    socket.send(&json!({"id": 1, "service": "tracker", "watch": "ASSIGNED", "args": ["ann"]}));
    host(node, "effects resume tracker");
    socket.await_value(&json!("project:a#1 project:b#1 project:a#2"));
    assert_eq!(retry(node, "OWNED project:big nobody").int(), 20_500);

    assert_eq!(retry(node, "ASSIGN a 1 bob").text(), "project:a#1");
    assert_eq!(retry(node, "OWNED project:a bob").int(), 1);
    let reassigned = moment();
    run_all(
        node,
        (0..50).map(|n| format!("FILE project:a 3 3 {}", ["bob", "ann"][n % 2])),
    );
    retry(node, "CLOSE project:a 2");
    socket.await_value(&json!("project:b#1 project:a#3"));
    for (time, of_ann, of_bob) in [
        (reassigned, "project:b#1 project:a#2", "project:a#1"),
        (unindexed, "project:a#1 project:b#1 project:a#2", ""),
    ] {
        let time = time.as_str().unwrap();
        let said = host(
            node,
            &format!("history restore-entity tracker project:a --to {time} --yes"),
        );
        assert!(!said.contains("INDEX.SET"), "{said}");
        socket.await_value(&json!(of_ann));
        await_reply(node, "ASSIGNED bob", of_bob);
    }
    host(node, "entity erase tracker project:b --yes");
    let feed = host(node, "changes tracker");
    let copies = |of| {
        feed.lines()
            .any(|line| line.contains("vnode.entries") && line.contains(of))
    };
    assert_eq!(["project:a", "project:b"].map(copies), [true, false]);
    assert_eq!(
        retry(node, "ASSIGNED ann").text(),
        "project:a#1 project:a#2"
    );
    socket.await_value(&json!("project:a#1 project:a#2"));

    // The old version knows nothing of the entries, and empties a table.
    let printed = host(node, "guest rollback tracker");
    assert!(!printed.contains("index entries"), "{printed}");
    for command in [
        "CLOSE project:a 1",
        "CLOSE project:a 2",
        "FILE project:c 7 7 ann",
    ] {
        retry(node, command);
    }
    let stale = json_of(node, "entity history tracker project:c")["changes"][0]["time"].take();
    upgrade();
    await_reply(node, "ASSIGNED ann", "project:c#7");
    host(node, "guest finalize tracker");
    host(
        node,
        &format!(
            "history restore-service tracker --to {} --as copy",
            stale.as_str().unwrap()
        ),
    );
    host(node, "effects resume copy");
    await_reply(node, "copy.ASSIGNED ann", "project:c#7");
}
