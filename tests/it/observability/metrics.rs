//! Tests that metrics reflect the state of a node and its cluster.

use tests::{Cluster, Node, Starter, eventually, text};

use super::{SMALL, await_above_zero, items, total};

fn await_value(node: &Node, series: &str, value: f64) {
    eventually(series, || {
        (node.metric(series) == Some(value)).then_some(())
    });
}

#[test]
fn metrics_for_peers_fallbacks_hints_and_quorums_change_when_a_node_is_down() {
    let mut cluster = Cluster::of(3, SMALL);
    cluster.seated();
    let peer = r#"vnode_peer_up{peer="node3@test"}"#;
    let node = cluster.node(1);
    await_value(node, "vnode_ring_ready", 1.0);
    await_value(node, peer, 1.0);
    await_above_zero(node, "vnode_ring_changes_total", "");
    await_above_zero(node, "vnode_peer_rtt_seconds", "node3@test");
    assert_eq!(node.metric(r#"vnode_members{status="valid"}"#), Some(3.0));
    let owned = |node| total(node, "vnode_ring_partitions", "primary");
    assert_eq!(cluster.nodes().map(owned).sum::<f64>(), 8.0);

    cluster.kill(3);
    for node in cluster.alive() {
        await_value(node, peer, 0.0);
        await_value(node, "vnode_ring_ready", 0.0);
    }
    let mut client = cluster.node(1).client();
    for key in 0..20 {
        client.run(&format!("SET {key} v"));
    }
    for (metric, labels) in [
        ("vnode_hinted_keys", ""),
        ("vnode_ring_partitions", "fallback"),
        ("vnode_replica_requests_total", r#"fallback",outcome="ok"#),
        ("vnode_replica_requests_total", r#"primary",outcome="ok"#),
    ] {
        let has_some = |node| total(node, metric, labels) > 0.0;
        eventually(metric, || cluster.alive().any(has_some).then_some(()));
    }
    let failures = || total(cluster.node(1), "vnode_quorum_failures_total", "");
    let (before, mut refused) = (failures(), 0);
    for key in 0..20 {
        let reply = client.run(&format!("VNODE.WITH PW 3 -- SET {key} v"));
        refused += u8::from(reply.is_error("NOREPLICAS"));
    }
    assert!(refused > 0);
    assert_eq!(failures() - before, f64::from(refused));
}

#[test]
#[cfg(target_os = "linux")]
fn clock_skew_is_measured_and_reported_until_it_is_corrected() {
    let mut cluster = Cluster::of(2, &["--ring-size", "8"]);
    let distortion = cluster.distort();
    let node = cluster.node(1);
    let has_problem = || {
        let status = node.json("/v1/status");
        items(&status["problems"])
            .iter()
            .any(|one| one["code"] == "clock_skew")
    };
    distortion.shift_clock(2, -3600);
    eventually("the clock skew to be measured and reported", || {
        let skew = node.metric(r#"vnode_peer_clock_skew_seconds{peer="node2@test"}"#)?;
        let status = text(&node.cli(&["status"]));
        let is_reported =
            status.contains("the clock of node2@test is") && status.contains("behind");
        ((skew + 3600.0).abs() < 2.0 && is_reported && has_problem()).then_some(())
    });
    distortion.shift_clock(2, 0);
    eventually("the clock skew problem to clear", || {
        (!has_problem()).then_some(())
    });
}

#[test]
fn a_single_node_exports_disk_guest_and_client_metrics() {
    let flags = ["--vnode", "kv", "--ring-size", "8", "--metrics-per-vnode"];
    let node = Starter::new(&flags).start();
    node.client().run("SET k v");
    for (metric, labels) in [
        ("vnode_storage_sync_duration_seconds_count", ""),
        ("vnode_storage_bytes", "kv"),
        ("vnode_guest_call_duration_seconds_sum", r#"command="SET""#),
        ("vnode_guest_memory_bytes", "kv"),
        ("vnode_partition_keys", "partition="),
        ("process_cpu_seconds_total", ""),
    ] {
        await_above_zero(&node, metric, labels);
    }
    assert_eq!(total(&node, "vnode_guest_vnodes", "kv"), 8.0);
    let free = node.metric("vnode_disk_free_bytes").unwrap();
    assert!(0.0 < free && free < node.metric("vnode_disk_size_bytes").unwrap());

    assert_eq!(node.metric("vnode_resp_protocol_errors_total"), Some(0.0));
    node.talk(b"*1\r\n$x\r\n", |reply| reply.ends_with(b"\r\n"));
    assert_eq!(node.metric("vnode_resp_protocol_errors_total"), Some(1.0));
}
