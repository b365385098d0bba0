//! Tests that idle clients cannot use up the file descriptors that the node needs.

use std::net::TcpStream;

use tests::resp::Reply;
use tests::{Node, Starter, eventually};

fn start_under(ulimit: &str) -> Node {
    let script = format!(r#"ulimit {ulimit} && exec "$@""#);
    let starter = Starter::three(&["--request-read-timeout", "10m"]);
    starter.wrapped(&["sh", "-c", &script, "sh"]).start()
}

#[test]
fn a_low_soft_limit_on_open_files_is_raised() {
    let node = start_under("-Sn 128");
    let mut clients: Vec<_> = (0..150).map(|_| node.client()).collect();
    for client in &mut clients {
        assert_eq!(client.run("SET k v"), Reply::ok());
    }
}

#[test]
fn idle_clients_do_not_starve_storage_peers_or_health_checks_of_file_descriptors() {
    let node = start_under("-n 256");
    let mut writer = node.client();
    let ports = [node.resp, node.http].repeat(270).into_iter();
    let idle: Vec<_> = ports
        .map(|port| TcpStream::connect(port).unwrap())
        .collect();
    assert_eq!(
        node.client().reply().text(),
        "ERR max number of clients reached"
    );
    assert_eq!(node.get("/healthz").0, 200);

    // With three replicas, these values fill the store's write buffer, so the store must open new
    // files.
    let value = "v".repeat(1 << 20);
    for n in 0..30 {
        assert_eq!(writer.call(&["SET", &format!("k{n}"), &value]), Reply::ok());
    }
    assert_eq!(node.get("/readyz").0, 200);
    let joiner = Starter::three(&["--join", &node.peer.to_string()]);
    let _joiner = joiner.named("b@test").start();
    eventually("the joining node to appear in the cluster", || {
        node.get("/v1/cluster").1.contains("b@test").then_some(())
    });

    let command = || node.post(&super::kv_route("exists"), r#"{"args":["k"]}"#).0;
    assert_eq!(command(), 503);
    drop(idle);
    eventually("HTTP commands to be accepted again", || {
        (command() == 200).then_some(())
    });
}

#[test]
#[cfg(target_os = "linux")]
fn idle_connections_have_tcp_keepalive() {
    const KEEPALIVE_TIMER: &str = "02:";
    let node = Node::in_memory();
    for address in [node.resp, node.http] {
        let client = TcpStream::connect(address).unwrap();
        let [local, remote] =
            [address, client.local_addr().unwrap()].map(|end| format!(":{:04X}", end.port()));
        eventually("the node's socket to have a keepalive timer", || {
            let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
            let mut rows = table
                .lines()
                .map(|row| Vec::from_iter(row.split_whitespace()));
            let row = rows.find(|row| row[1].ends_with(&local) && row[2].ends_with(&remote))?;
            row[5].starts_with(KEEPALIVE_TIMER).then_some(())
        });
    }
}
