//! Tests a node whose disk is full. It refuses new data with an explanatory error. Reads and
//! deletes still work, and deletes free disk space.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, Stdio};

use serde_json::Value;
use tests::resp::{Client, Reply, encode};
use tests::{Cluster, Node, Starter, arg, eventually, tool};

use crate::strong::retry;

/// A 20 MiB file system, mounted in the namespace of a helper process that exits on drop.
struct SmallDisk {
    holder: Child,
    root: PathBuf,
    _mount: tempfile::TempDir,
}

impl SmallDisk {
    /// Mounts a small file system. If that is not possible, marks the test as skipped and returns
    /// `None`.
    fn mount() -> Option<SmallDisk> {
        let mount = tempfile::tempdir().unwrap();
        let script = "mount -t tmpfs -o size=20m none $0 && echo && exec cat";
        let mut holder = tool("unshare")?
            .args(["-rm", "sh", "-c", script, arg(&mount.path())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(holder.stdout.take().unwrap()).lines().next();
        let root = format!("/proc/{}/root{}", holder.id(), arg(&mount.path())).into();
        let disk = SmallDisk {
            holder,
            root,
            _mount: mount,
        };
        if line.is_none() {
            tests::skip("cannot mount a file system");
        }
        line.map(|_| disk)
    }

    /// Configures a node on this disk. Its log goes to `/dev/full`, so logging fails too.
    fn node(&self, args: &[&str]) -> Starter {
        Starter::new(&[args, &["--ring-size", "8"]].concat())
            .data(&self.root.join("data"))
            .wrapped(&["sh", "-c", "exec \"$@\" 2>/dev/full", "sh"])
    }

    /// Writes a file of `bytes` bytes, or as many as fit.
    fn add_ballast(&self, name: &str, bytes: u64) -> PathBuf {
        let path = self.root.join(name);
        let mut file = File::create(&path).unwrap();
        drop(io::copy(&mut io::repeat(0).take(bytes), &mut file));
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        drop(self.holder.wait());
    }
}

/// Returns incompressible text.
fn noise() -> String {
    let noise = |n: u64| {
        n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(31)
            .wrapping_mul(n | 1)
    };
    (0..6000).map(|n| format!("{:016x}", noise(n))).collect()
}

/// Writes keys until a write is refused. Returns the number of acknowledged writes and the error.
fn fill(client: &mut Client, value: &str) -> (usize, Reply) {
    for n in 0..1000 {
        let reply = client.call(&["SET", &format!("k{n}"), value]);
        if reply != Reply::ok() {
            return (n, reply);
        }
    }
    panic!("the disk did not fill up")
}

/// Writes `keys` new keys, retrying each until there is room for it.
fn await_room(node: &Node, keys: usize) {
    let (mut client, value) = (node.client(), noise());
    for n in 0..keys {
        eventually("room for new data", || {
            let reply = client.call(&["SET", &format!("again{n}"), &value]);
            (reply == Reply::ok()).then_some(())
        });
    }
}

/// Waits until the node on the small disk has joined the cluster of `first` and owns partitions.
fn await_share(first: &Node) {
    eventually("the small node to own its share", || {
        let view = first.json("/v1/cluster");
        let mut members = view["members"].as_array()?.iter();
        let owns = |member: &Value| member["name"] == "a@test" && member["partitions"] != 0;
        members.any(owns).then_some(())
    });
    first.must(&["cluster", "wait"]);
}

/// Starts a cluster of two nodes in memory, and a third node, `a@test`, on `disk`.
fn two_peers_and_a_node_on(disk: &SmallDisk) -> (Cluster, Node) {
    let cluster = Cluster::of(2, &["--storage", "memory", "--ring-size", "8"]);
    let address = cluster.node(1).http.to_string();
    let guests = ["--vnode", "kv", "--vnode", "ping", "--vnode", "counter"];
    let joins = ["--sync", "always", "--join", &address, "--auto-commit"];
    let small = disk.node(&[&guests[..], &joins].concat()).start();
    await_share(cluster.node(1));
    (cluster, small)
}

fn is_full(node: &Node) -> bool {
    node.metric("vnode_storage_writable") == Some(0.0)
}

#[test]
fn a_node_with_a_full_disk_refuses_writes_until_space_is_freed_and_loses_no_data() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let ballast = disk.add_ballast("ballast", 8 << 20);
    let node = disk.node(&["--vnode", "kv", "--sync", "always"]).start();
    let value = noise();
    let mut client = node.client();
    // Run `DBSIZE` once to turn on row counting: from then on, the node updates its row count on
    // every write.
    assert_eq!(client.run("DBSIZE"), 0.into());
    let (acknowledged, refusal) = fill(&mut client, &value);
    assert!(acknowledged > 5, "{acknowledged}");
    assert!(
        refusal.is_error("ERR") && refusal.text().contains("No space left"),
        "{refusal:?}"
    );
    // Fill the disk further, because a flush that completes could free a little space.
    let more = disk.add_ballast("more", 2 << 20);
    eventually("the node to report a full disk", || {
        is_full(&node).then_some(())
    });
    assert!(client.run("SET next v").is_error("ERR"));
    assert_eq!(client.run("EXISTS next"), 0.into());
    for n in 0..20 {
        let refused = client.run(&format!("SET refused{n} v"));
        assert!(refused.is_error("ERR"), "{refused:?}");
    }
    for n in 0..acknowledged {
        assert_eq!(
            client.run(&format!("GET k{n}")),
            value.as_str().into(),
            "reads must work on a full disk"
        );
    }
    assert_eq!(node.get("/healthz").0, 200);
    assert_eq!(node.get("/readyz").0, 200, "deletes must reach the node");
    let info = client.run("INFO persistence").text();
    assert!(info.contains("aof_last_write_status:err\r\n"), "{info}");
    assert_eq!(node.metric("vnode_storage_writable"), Some(0.0));
    let status = node.json("/v1/status");
    assert_eq!(status["verdict"], "degraded");
    assert_eq!(status["problems"][0]["code"], "storage_read_only");
    assert_eq!(node.cli(&["status"]).status.code(), Some(3));
    fs::remove_file(ballast).unwrap();
    fs::remove_file(more).unwrap();
    await_room(&node, 1);
    for n in 0..acknowledged {
        assert_eq!(client.run(&format!("GET k{n}")), value.as_str().into());
    }
    let keys = client.run("KEYS *").items().len();
    assert_eq!(client.run("DBSIZE"), Reply::Int(keys.try_into().unwrap()));
    assert_eq!(node.json("/v1/status")["verdict"], "ok");
    assert!(node.terminate().status.success());
}

#[test]
fn deleting_or_expiring_keys_frees_space_on_a_full_disk() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let node = disk.node(&["--vnode", "kv"]).start();
    let (mut client, value) = (node.client(), noise());
    let (keys, _) = fill(&mut client, &value);
    for n in (0..keys).step_by(3) {
        let command = [format!("DEL k{n}"), format!("PEXPIRE k{n} 1")];
        assert_eq!(client.run(&command[n % 2]), 1.into());
    }
    await_room(&node, keys / 5);
    drop(node);
    let node = disk.node(&["--vnode", "kv"]).start();
    let mut client = node.client();
    for n in 0..keys {
        let is_kept = client.run(&format!("GET k{n}")) == value.as_str().into();
        assert_eq!(is_kept, n % 3 != 0, "k{n}");
    }
}

#[test]
fn a_node_can_restart_and_purge_a_service_on_a_disk_that_another_program_has_filled() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let node = disk.node(&["--vnode", "kv"]).start();
    let (keys, _) = fill(&mut node.client(), &noise());
    // The other program keeps writing, so it also takes the space that the node releases.
    let reserved = || fs::metadata(disk.root.join("data/store/reserve")).map(|file| file.len());
    let mut files = 0..;
    let mut fill_up = || disk.add_ballast(&format!("log{}", files.next().unwrap()), u64::MAX);
    eventually("the node to release its reserve", || {
        fill_up();
        (reserved().unwrap() < 1 << 20).then_some(())
    });
    for n in [0, 2, 3] {
        fill_up();
        let command = format!("VNODE.WITH DW 1 -- DEL k{n}");
        assert_eq!(node.client().run(&command), 1.into());
    }
    drop(node);
    fill_up();
    let node = disk.node(&[]).start();
    assert_eq!(node.client().run("EXISTS k0 k1 k2 k3"), 1.into());
    node.must(&["service", "remove", "kv", "--purge", "--yes"]);
    eventually("the node to be writable again", || {
        (!is_full(&node)).then_some(())
    });
    crate::strong::deploy(&node, "kv", &[]);
    await_room(&node, keys / 4);
}

/// Fills the disks of three nodes, then checks that deletes free space on all of them.
fn a_full_cluster_recovers_after_deletes(consistency: &str) {
    let disks: Option<Vec<_>> = (0..3).map(|_| SmallDisk::mount()).collect();
    let Some(disks) = disks else {
        return;
    };
    let mut nodes = vec![disks[0].node(&["--vnode", "ping"]).named("n0").start()];
    let seed = nodes[0].http.to_string();
    for (disk, name) in disks[1..].iter().zip(["n1", "n2"]) {
        let joins = ["--vnode", "ping", "--join", &seed, "--auto-commit"];
        nodes.push(disk.node(&joins).named(name).start());
    }
    crate::strong::deploy(&nodes[0], "kv", &["--consistency", consistency]);
    nodes[0].must(&["cluster", "wait"]);
    let (mut client, value) = (nodes[0].client(), noise());
    let mut keys = 0..;
    eventually("all disks to be full", || {
        for n in keys.by_ref().take(10) {
            client.call(&["SET", &format!("k{n}"), &value]);
        }
        nodes.iter().all(is_full).then_some(())
    });
    assert_eq!(retry(&nodes[1], "DEL k0"), 1.into());
    assert_eq!(retry(&nodes[2], "CLEAR"), Reply::ok());
    eventually("all nodes to be writable again", || {
        (!nodes.iter().any(is_full)).then_some(())
    });
    await_room(&nodes[0], 40);
}

#[test]
fn a_causal_cluster_with_full_disks_recovers_after_deletes() {
    a_full_cluster_recovers_after_deletes("causal");
}

#[test]
fn a_strong_cluster_with_full_disks_recovers_after_deletes() {
    a_full_cluster_recovers_after_deletes("strong");
}

#[test]
fn peers_take_over_writes_from_a_node_with_a_full_disk_and_report_the_problem() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let ballast = disk.add_ballast("ballast", 8 << 20);
    let (cluster, small) = two_peers_and_a_node_on(&disk);
    let first = cluster.node(1);
    let (mut client, value) = (first.client(), noise());
    for n in 0.. {
        assert!(n < 1000, "the disk did not fill up");
        let reply = client.call(&["SET", &format!("big{n}"), &value]);
        assert_eq!(reply, Reply::ok(), "big{n}");
        // The disk fills up during these writes, before the node has notified its peers.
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
    // Fill the disk further, because a flush that completes could free a little space.
    disk.add_ballast("more", 1 << 20);
    let problem = eventually("a peer to report the node as degraded", || {
        let status = first.json("/v1/status");
        let problems = status["problems"].as_array()?.iter();
        let is_degraded = |problem: &&Value| problem["code"] == "member_degraded";
        problems.clone().find(is_degraded).cloned()
    });
    let said = problem["text"].as_str().unwrap();
    assert!(
        said.starts_with("a@test: writes are refused: ") && said.contains("No space left"),
        "{said}"
    );
    // Writes succeed through every node, whichever node owns the key.
    for (number, node) in [first, cluster.node(2), &small].into_iter().enumerate() {
        let mut client = node.client();
        for n in 0..60 {
            let key = format!("small{number}-{n}");
            assert_eq!(client.run(&format!("SET {key} v")), Reply::ok(), "{key}");
            assert_eq!(client.run(&format!("INCR c{key}")), 1.into(), "{key}");
            assert_eq!(client.run(&format!("GET {key}")), "v".into(), "{key}");
        }
    }
    // Coverage commands see the new keys too.
    assert_eq!(client.run("KEYS small*").items().len(), 180);
    fs::remove_file(ballast).unwrap();
    eventually("all nodes to report status ok", || {
        let is_healthy = |node: &&Node| node.json("/v1/status")["verdict"] == "ok";
        [first, cluster.node(2), &small]
            .iter()
            .all(is_healthy)
            .then_some(())
    });
}

#[test]
fn the_wait_command_follows_a_write_that_a_node_with_a_full_disk_has_forwarded() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let (mut cluster, small) = two_peers_and_a_node_on(&disk);
    let (mut client, mut value) = (cluster.node(1).client(), noise());
    let mut keys = (0..10_000).map(|n| format!("k{n}"));
    // The full node is the key's first replica, `runner` its second, and `other` its third.
    let with_replicas = |key: String| {
        let replicas = client.call(&["VNODE.PREFLIST", &key]).items().into_iter();
        let nodes: Vec<_> = replicas.map(|one| one.items()[1].text()).collect();
        let fits = |(runner, other): &(usize, usize)| {
            nodes.join(" ") == format!("a@test node{runner}@test node{other}@test")
        };
        Some((key, [(1, 2), (2, 1)].into_iter().find(fits)?))
    };
    let (key, (runner, other)) = keys.find_map(with_replicas).unwrap();
    eventually("the disk to fill up", || {
        disk.add_ballast(&keys.next().unwrap(), 20 << 20);
        client.call(&["SET", &key, &value]);
        is_full(&small).then_some(())
    });

    // The full node forwards a peer's write, and a write of its own client.
    let mut clients = [cluster.node(other).client(), small.client()];
    let mut write = |client: &mut Client| {
        // The value grows, because a full store accepts a write that adds no data.
        value.push_str(&"more".repeat(100));
        let write = ["VNODE.WITH", "W", "1", "--", "SET", &key, &value];
        assert_eq!(client.call(&write), Reply::ok());
    };
    for client in &mut clients {
        write(client);
        assert!(client.run("WAIT 1 0").int() >= 1);
        write(client);
    }
    cluster.kill(runner);
    for node in [cluster.node(other), &small] {
        eventually("the killed node to be seen as down", || {
            (tests::up(&node.json("/v1/cluster")).len() == 2).then_some(())
        });
    }
    for client in &mut clients {
        let error = client.run("WAIT 1 1000");
        assert!(error.is_error("TIMEOUT"), "{error:?}");
        assert!(error.text().contains(&format!("node{runner}")), "{error:?}");
    }
}

#[test]
fn pipelined_commands_keep_their_order_while_a_disk_fills_up() {
    const CLIENTS: usize = 6;
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    let cluster = Cluster::of(2, &["--storage", "memory", "--ring-size", "8"]);
    let address = cluster.node(1).http.to_string();
    let guests = ["--vnode", "kv", "--vnode", "ping", "--vnode", "counter"];
    let joins = ["--executors", "3", "--join", &address, "--auto-commit"];
    let small = disk.node(&[&guests[..], &joins].concat()).start();
    await_share(cluster.node(1));
    let (nodes, noise) = ([cluster.node(1), cluster.node(2), &small], noise());
    let run = |number: usize, round: usize, client: &mut Client| {
        // The clients share a tag, so that executors run each other's commands.
        let key = format!("{{{round}}}{number}");
        let values = Vec::from_iter((1..=20).map(|nth| &noise[round..round + 1000 * nth]));
        let pair = |value: &&str| [encode(&["SET", &key, value]), encode(&["GET", &key])];
        let mut commands = Vec::from_iter(values.iter().flat_map(pair));
        commands.extend(values.iter().map(|value| encode(&["SET", &key, value])));
        let replies = client.pipeline(&commands);
        for (replies, value) in replies.chunks(2).zip(&values) {
            assert_eq!(replies[0], Reply::ok(), "{key}");
            assert_eq!(replies[1].text().len(), value.len(), "{key}");
        }
        assert_eq!(client.call(&["GET", &key]).text().len(), 20_000, "{key}");
    };
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            let (run, small, mut client) = (&run, &small, nodes[number % 3].client());
            scope.spawn(move || {
                let mut rounds_when_full = 0;
                for round in 0.. {
                    assert!(round < 2000, "the disk did not fill up");
                    run(number, round, &mut client);
                    rounds_when_full += usize::from(rounds_when_full > 0 || is_full(small));
                    if rounds_when_full == 8 {
                        break;
                    }
                }
            });
        }
    });
}
