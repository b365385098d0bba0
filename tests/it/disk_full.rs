//! A full disk: writes are refused and say why, reads go on, and writes too once there is room.

use std::path::PathBuf;

use serde_json::Value;
use tests::resp::{Client, Reply};
use tests::{Cluster, Node, Starter, arg, eventually, text, tool};

/// A node with these flags whose directory is a file system of 20 MiB, most of it ballast, and whose log can be written nowhere; and where
/// the ballast is seen from here.
fn on_a_small_disk(mount: &tempfile::TempDir, args: &[&str]) -> Option<(Node, PathBuf)> {
    let script = format!(
        "mount -t tmpfs -o size=20m none {0} && head -c 13M /dev/zero > {0}/ballast && exec \"$@\" 2>/dev/full",
        mount.path().display()
    );
    let mut trial = tool("unshare")?;
    let trial = trial
        .args(["-rm", "sh", "-c", &script, "sh", "true"])
        .output()
        .unwrap();
    if !trial.status.success() {
        tests::skip(&format!("cannot mount a file system: {}", text(&trial)));
        return None;
    }
    let data = mount.path().join("data");
    let node = Starter::new(args)
        .data(&data)
        .wrapped(&["unshare", "-rm", "sh", "-c", &script, "sh"])
        .start();
    let inside = format!("/proc/{}/root{}/ballast", node.pid(), arg(&mount.path()));
    Some((node, inside.into()))
}

/// Text that does not get smaller when it is compressed.
fn noise() -> String {
    let noise = |n: u64| {
        n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(31)
            .wrapping_mul(n | 1)
    };
    (0..6000).map(|n| format!("{:016x}", noise(n))).collect()
}

/// Writes until it is refused: how many were acknowledged, and the refusal.
fn fill(client: &mut Client, value: &str) -> (usize, Reply) {
    for n in 0..1000 {
        let reply = client.call(&["SET", &format!("k{n}"), value]);
        if reply != Reply::ok() {
            return (n, reply);
        }
    }
    panic!("the disk is never full")
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_room_and_loses_nothing() {
    let mount = tempfile::tempdir().unwrap();
    let flags = ["--vnode", "kv", "--sync", "always"];
    let Some((node, ballast)) = on_a_small_disk(&mount, &flags) else {
        return;
    };
    let value = noise();
    let mut client = node.client();
    // From now on the rows are counted as they come.
    assert_eq!(client.run("DBSIZE"), 0.into());
    let (acknowledged, refusal) = fill(&mut client, &value);
    assert!(acknowledged > 5, "{acknowledged}");
    // Written and not on disk: too few replicas have it for good, and it may yet be there. Where the journal failed between
    // two commands, with what it writes on its own, nothing was tried.
    let tried = refusal.is_error("TIMEOUT");
    assert!(
        tried || refusal.is_error("ERR") && refusal.text().contains("No space left"),
        "{refusal:?}"
    );
    // Those after it are not even tried.
    let next = client.run("SET next v");
    assert!(
        next.is_error("ERR") && next.text().contains("No space left"),
        "{next:?}"
    );
    assert_eq!(client.run("EXISTS next"), 0.into());
    for n in 0..20 {
        let refused = client.run(&format!("SET refused{n} v"));
        assert!(refused.is_error("ERR"), "{refused:?}");
    }
    for n in 0..acknowledged {
        assert_eq!(
            client.run(&format!("GET k{n}")),
            value.as_str().into(),
            "reads go on"
        );
    }
    assert_eq!(node.get("/healthz").0, 200);
    assert_eq!(node.get("/readyz").0, 503);
    let info = client.run("INFO persistence").text();
    assert!(info.contains("aof_last_write_status:err\r\n"), "{info}");
    assert_eq!(node.metric("vnode_storage_writable"), Some(0.0));
    let status = node.json("/v1/status");
    assert_eq!(status["verdict"], "degraded");
    assert_eq!(status["problems"][0]["code"], "storage_read_only");
    assert_eq!(node.cli(&["status"]).status.code(), Some(3));
    std::fs::remove_file(ballast).unwrap();
    eventually("writes to go on", || {
        (client.run("SET more v") == Reply::ok()).then_some(())
    });
    eventually("the node to be ready", || {
        (node.get("/readyz").0 == 200).then_some(())
    });
    for n in 0..acknowledged {
        assert_eq!(client.run(&format!("GET k{n}")), value.as_str().into());
    }
    let keys = client.run("KEYS *").items().len();
    assert_eq!(client.run("DBSIZE"), Reply::Int(keys.try_into().unwrap()));
    assert_eq!(node.json("/v1/status")["verdict"], "ok");
    assert!(node.terminate().status.success());
}

#[test]
fn others_take_the_writes_of_a_node_whose_disk_is_full_and_say_that_it_is() {
    let mount = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(2, &["--storage", "memory"]);
    let first = cluster.node(1);
    let address = first.http.to_string();
    let guests = ["--vnode", "kv", "--vnode", "ping", "--vnode", "counter"];
    let joins = ["--sync", "always", "--join", &address, "--auto-commit"];
    let Some((small, ballast)) = on_a_small_disk(&mount, &[&guests[..], &joins].concat()) else {
        return;
    };
    eventually("the small node to own its share", || {
        let view = first.json("/v1/cluster");
        let mut members = view["members"].as_array()?.iter();
        let owns = |member: &Value| member["name"] == "a@test" && member["partitions"] != 0;
        members.any(owns).then_some(())
    });
    first.must(&["cluster", "wait"]);
    let (mut client, value) = (first.client(), noise());
    for n in 0.. {
        assert!(n < 1000, "the disk is never full");
        let reply = client.call(&["SET", &format!("big{n}"), &value]);
        assert_eq!(reply, Reply::ok(), "big{n}");
        // The disk fills up between these, before the node has told anybody.
        for m in 0..20 {
            assert_eq!(client.run(&format!("SET and{n}-{m} v")), Reply::ok());
        }
        for m in 0..20 {
            assert_eq!(client.run(&format!("GET and{n}-{m}")), "v".into());
        }
        if small.json("/v1/status")["problems"][0]["code"] == "storage_read_only" {
            break;
        }
    }
    let problem = eventually("the others to say so", || {
        let status = first.json("/v1/status");
        let problems = status["problems"].as_array()?.iter();
        let told = |problem: &&Value| problem["code"] == "member_degraded";
        problems.clone().find(told).cloned()
    });
    let said = problem["text"].as_str().unwrap();
    assert!(
        said.starts_with("a@test: writes are refused: ") && said.contains("No space left"),
        "{said}"
    );
    // Whoever is asked, and whose keys they are.
    for (number, node) in [first, cluster.node(2), &small].into_iter().enumerate() {
        let mut client = node.client();
        for n in 0..60 {
            let key = format!("small{number}-{n}");
            assert_eq!(client.run(&format!("SET {key} v")), Reply::ok(), "{key}");
            assert_eq!(client.run(&format!("INCR c{key}")), 1.into(), "{key}");
            assert_eq!(client.run(&format!("GET {key}")), "v".into(), "{key}");
        }
    }
    // What is asked of all vnodes knows of them, too.
    assert_eq!(client.run("KEYS small*").items().len(), 180);
    std::fs::remove_file(ballast).unwrap();
    eventually("nobody to have a problem", || {
        let well = |node: &&Node| node.json("/v1/status")["verdict"] == "ok";
        [first, cluster.node(2), &small]
            .iter()
            .all(well)
            .then_some(())
    });
}
