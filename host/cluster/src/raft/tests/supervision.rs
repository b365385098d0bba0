//! Tests that a panic inside openraft is reported, and that Raft then restarts from its log.

use std::time::Duration;

use openraft::AsyncRuntime;
use tokio::time::timeout;

use super::*;
use crate::raft::runtime::Runtime;
use crate::{Cluster, Founding};

/// Runs `fault` inside openraft's core task, and checks that the node recovers.
async fn recovers_from(fault: fn()) {
    let directory = tempfile::tempdir().unwrap();
    let founding = Founding {
        name: name(),
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
        location: None,
        n: 3,
        replicas: BTreeMap::new(),
        ring: (RingSize::new(8).unwrap(), HashId::V1),
        tls: None,
    };
    let opened = Cluster::open(
        directory.path().into(),
        founding,
        SmallRng::seed_from_u64(1),
    );
    let (cluster, _) = opened.await.unwrap();
    assert_eq!(cluster.propose(event(1)).await.unwrap(), 2);
    assert!(!cluster.restart_failed_raft().await);

    cluster.consensus().raft.external_request(move |_| fault());
    let noticed = timeout(Duration::from_secs(60), async {
        while cluster.consensus().failure().is_none() {
            tokio::task::yield_now().await;
        }
    });
    noticed.await.expect("the panic is noticed");
    assert_eq!(cluster.claimant(), None);

    assert!(cluster.restart_failed_raft().await);
    let events = cluster.feed().since(0);
    assert!(events.iter().any(|event| event.text.contains("panicked")));
    assert_eq!(cluster.propose(event(2)).await.unwrap(), 3);
    assert!(!cluster.restart_failed_raft().await);
}

#[tokio::test]
async fn raft_restarts_after_a_panic_in_the_openraft_core_task() {
    recovers_from(|| panic!("injected")).await;
}

#[tokio::test]
async fn raft_restarts_after_a_panic_in_a_task_spawned_by_the_openraft_core() {
    recovers_from(|| drop(Runtime::spawn(async { panic!("injected") }))).await;
}
