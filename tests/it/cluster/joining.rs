//! Joining a cluster: which addresses work, the errors for wrong addresses, and interrupted joins.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::thread::JoinHandle;

use tests::resp::Reply;
use tests::{Cluster, eventually};

use super::{DISK, MEMORY};

#[test]
fn a_node_can_join_through_either_the_peer_address_or_the_http_address_of_a_member() {
    let cluster = Cluster::apart(4, MEMORY);
    let (peer, http) = (cluster.node(1).peer, cluster.node(1).http);
    let addresses = [
        peer.to_string(),
        http.to_string(),
        format!("http://{http}/"),
    ];
    for (number, address) in (2..).zip(&addresses) {
        cluster.node(number).must(&["cluster", "join", address]);
    }
    cluster.commit();
}

#[test]
fn joining_a_resp_address_is_refused_with_an_explanation() {
    let cluster = Cluster::apart(2, MEMORY);
    let resp = cluster.node(1).resp.to_string();
    let words = [
        &*format!("{resp} is for Redis clients"),
        "use the peer or http address that a member prints at startup",
    ];
    cluster.node(2).refuses(&["cluster", "join", &resp], &words);
    let data = cluster.folder().join("third");
    let started = tests::run(&[
        "--vnode",
        "kv",
        "--port",
        "0",
        "--data",
        tests::arg(&data),
        "--join",
        &resp,
    ]);
    assert_eq!(started.status.code(), Some(1));
    let said = tests::text(&started);
    assert!(said.contains(words[0]), "{said}");
    assert!(
        !data.exists(),
        "a refused start must not create the data directory"
    );
}

#[test]
fn a_staged_join_is_committed_when_the_joining_node_restarts_with_auto_commit() {
    let mut cluster = Cluster::apart(1, DISK);
    let first = cluster.node(1).http.to_string();
    let second = cluster.add(&["--join", &first]);
    let staged = |cluster: &Cluster| cluster.node(1).json("/v1/cluster")["staged"].clone();
    eventually("the join to be staged", || {
        (staged(&cluster) != serde_json::json!([])).then_some(())
    });
    cluster.kill(second);
    cluster.restart_with(second, &["--join", &first, "--auto-commit"]);
    eventually("the node to be admitted to the cluster", || {
        let view = cluster.node(second).json("/v1/cluster");
        let all = view["members"].as_array()?.iter();
        let valid = all.filter(|member| member["status"] == "valid");
        (valid.count() == 2).then_some(())
    });
    cluster.agree();
}

#[test]
fn the_only_remaining_member_restarts_although_its_join_seed_has_left_the_cluster() {
    let mut cluster = Cluster::apart(2, DISK);
    let first = cluster.node(1).http.to_string();
    cluster.join(2);
    cluster.commit();
    let mut client = cluster.node(2).client();
    assert_eq!(client.run("SET k v"), Reply::ok());
    cluster.node(2).must(&["cluster", "leave", "node1@test"]);
    cluster.commit_on(2);
    eventually("node1 to exit after leaving", || {
        cluster.node_mut(1).has_ended().then_some(())
    });
    cluster.kill(2);
    cluster.restart_with(2, &["--join", &first]);
    assert_eq!(cluster.node(2).client().run("GET k"), "v".into());
}

/// Starts a TCP server on a free port that imitates an unrelated program. It accepts `connections`
/// connections. On each, it reads once, sends `answer` and closes the connection.
fn foreign_server(answer: &'static [u8], connections: usize) -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("the listener has an address");
    let serving = std::thread::spawn(move || {
        for stream in listener.incoming().take(connections) {
            let mut stream = stream.expect("the connection is accepted");
            // Ignore errors: the client may close the connection first.
            drop(stream.read(&mut [0; 1024]));
            drop(stream.write_all(answer));
        }
    });
    (address, serving)
}

#[test]
fn joining_an_address_that_is_not_a_node_gives_an_error_that_describes_the_response() {
    let cluster = Cluster::apart(1, MEMORY);
    let page: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello";
    // The node probes each address with HTTP, then with the peer protocol, and finally with RESP if
    // the peer handshake gets no reply.
    for (answer, connections, words) in [
        (
            page,
            2,
            "speaks HTTP, but did not report a node's peer address",
        ),
        (
            b"SSH-2.0-OpenSSH_9.2\r\n",
            2,
            "belongs to a program that is not a node",
        ),
        (b"", 3, "gave no valid answer to the handshake"),
    ] {
        let (address, serving) = foreign_server(answer, connections);
        let address = address.to_string();
        let join = ["cluster", "join", &address];
        cluster.node(1).refuses(&join, &[&address, words]);
        serving.join().expect("the server thread does not panic");
    }
}

#[test]
fn an_uncommitted_join_can_be_cancelled() {
    let mut cluster = Cluster::apart(3, DISK);
    let mut own = cluster.node(2).client();
    for n in 0..300 {
        assert_eq!(own.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.join(2);
    cluster.join(3);
    eventually(
        "the joining node's keys to be visible in the cluster",
        || (cluster.node(1).client().run("DBSIZE") == Reply::Int(300)).then_some(()),
    );
    // Node 3 cancels its own join, and a member cancels node 2's.
    cluster.node(3).must(&["cluster", "leave"]);
    cluster.node(1).must(&["cluster", "leave", "node2@test"]);
    for number in [2, 3] {
        eventually("the node to exit", || {
            cluster.node_mut(number).has_ended().then_some(())
        });
        cluster.restart(number);
        let view = cluster.node(number).json("/v1/cluster");
        assert_eq!(view["members"].as_array().map(Vec::len), Some(1), "{view}");
    }
    let view = cluster.node(1).json("/v1/cluster");
    assert_eq!(view["members"].as_array().map(Vec::len), Some(1), "{view}");
    let mut own = cluster.node(2).client();
    for n in 0..300 {
        assert_eq!(
            own.run(&format!("GET k{n}")),
            format!("v{n}").as_str().into()
        );
    }
    // Node 2 may join again with the same data, because its first join was never committed.
    cluster.join(2);
}

#[test]
fn a_join_can_be_cancelled_when_the_cluster_is_unreachable() {
    let mut cluster = Cluster::apart(2, DISK);
    let mut own = cluster.node(2).client();
    assert_eq!(own.run("SET k v"), Reply::ok());
    cluster.join(2);
    cluster.kill(1);
    let said = cluster.node(2).must(&["cluster", "leave"]);
    assert!(said.contains("cancels its join and shuts down"), "{said}");
    assert!(said.contains("was joining did not respond"), "{said}");
    eventually("the node to exit", || {
        cluster.node_mut(2).has_ended().then_some(())
    });
    cluster.restart(2);
    assert_eq!(cluster.node(2).client().run("GET k"), "v".into());
    cluster.node_mut(2).await_ready();
    assert_eq!(cluster.node(2).json("/v1/status")["verdict"], "ok");
}

#[test]
fn a_service_introduced_by_a_new_member_is_served_by_all_nodes() {
    let mut cluster = Cluster::apart(1, MEMORY);
    let clerk = tests::guest("clerk").display().to_string();
    cluster.add(&["--vnode", &clerk]);
    assert_eq!(cluster.node(2).client().run("ADD a 5"), Reply::Int(5));
    cluster.join(2);
    cluster.commit();
    for node in cluster.nodes() {
        eventually("the node to know the new service", || {
            (node.get("/v1/services/clerk").0 == 200).then_some(())
        });
        assert_eq!(node.client().run("BALANCE a"), Reply::Int(5));
    }
}

#[test]
fn a_node_that_crashes_just_after_admission_completes_its_join_on_restart() {
    let mut cluster = Cluster::faulty(2, DISK);
    assert_eq!(cluster.node(2).client().run("SET k v"), Reply::ok());
    cluster.end_at(2, "let-in", 0);
    let first = cluster.node(1).http.to_string();
    let joined = cluster.node(2).cli(&["cluster", "join", &first]);
    assert!(!joined.status.success());
    cluster.restart(2);
    cluster.commit();
    assert_eq!(cluster.node(1).client().run("GET k"), "v".into());
}

#[test]
fn a_join_is_refused_while_the_cluster_has_no_majority() {
    let mut cluster = Cluster::of(2, DISK);
    let third = cluster.add(&[]);
    let follower = 3 - cluster.claimant();
    cluster.kill(3 - follower);
    let address = cluster.node(follower).http.to_string();
    let join = ["cluster", "join", &address];
    cluster
        .node(third)
        .refuses(&join, &["cannot admit this node"]);
    assert_eq!(cluster.node(third).json("/v1/status")["verdict"], "ok");
    cluster.restart(3 - follower);
    eventually("the node to be admitted to the cluster", || {
        // Ignore the result: a join that times out may still take effect.
        cluster.node(third).cli(&join);
        let view = cluster.node(1).json("/v1/cluster");
        (view["members"].as_array()?.len() == 3).then_some(())
    });
    cluster.commit();
}

/// Starts node 2 on `data`, asserts that it exits with an error, and returns its output.
fn refused_start(data: &Path, flags: &[&str]) -> String {
    let node = ["--vnode", "kv", "--name", "node2@test", "--port", "0"];
    let started = tests::run(&[&node[..], &["--data", tests::arg(&data)], flags].concat());
    assert_eq!(started.status.code(), Some(1), "{}", tests::text(&started));
    tests::text(&started)
}

#[test]
fn a_node_with_a_mismatched_replication_factor_can_neither_join_nor_restart() {
    let words = "has n=3 in the cluster and n=1 on this node; start this node with --n 3";
    let mut cluster = Cluster::of(2, DISK);
    let first = cluster.node(1).http.to_string();
    let third = cluster.add(&["--n", "1"]);
    cluster
        .take(third)
        .refuses(&["cluster", "join", &first], &[words]);
    cluster.kill(2);
    let peer = cluster.node(2).peer.to_string();
    let said = refused_start(&cluster.node(2).data, &["--n", "1", "--peer", &peer]);
    assert!(said.contains(words), "{said}");
    cluster.restart(2);
    cluster.agree();
}

#[test]
fn a_node_refuses_to_start_on_a_data_directory_copied_from_a_running_member() {
    let mut cluster = Cluster::of(2, DISK);
    let copy = cluster.folder().join("copy");
    cluster.kill(2);
    tests::copy(&cluster.node(2).data, &copy);
    cluster.restart(2);
    let said = refused_start(&copy, &[]);
    let words = format!(
        "node2@test, which is still running at {}",
        cluster.node(2).peer
    );
    assert!(said.contains(&words), "{said}");
    cluster.agree();
}
