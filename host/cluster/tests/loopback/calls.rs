//! Tests of RPCs and one-way messages between healthy nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vnode_cluster::peers::{PeerError, Verdict};
use vnode_cluster::wire::BODY_BYTES_MAX;

use super::nodes::{call, hold_all, late, name, pair, until};

#[tokio::test]
async fn concurrent_rpcs_each_get_their_own_reply() {
    let (a, _desk, _served) = pair().await;
    let mut calls = JoinSet::new();
    for number in 0..500_u32 {
        let a = Arc::clone(&a);
        calls.spawn(async move {
            let body = format!("number {number}").into_bytes();
            assert_eq!(call(&a, &body).await, Ok(body));
        });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap();
    }
}

#[tokio::test]
async fn request_and_reply_of_the_maximum_size_succeed_and_larger_ones_are_refused() {
    let (a, _desk, _served) = pair().await;
    let body = vec![7; BODY_BYTES_MAX];
    assert_eq!(call(&a, &body).await.as_ref(), Ok(&body));
    let refused = call(&a, &vec![7; BODY_BYTES_MAX + 100]).await;
    assert_eq!(
        refused,
        Err(PeerError::TooLong {
            node: name("b"),
            bytes: BODY_BYTES_MAX + 100
        })
    );
    assert_eq!(call(&a, &body).await, Ok(body));
}

#[tokio::test]
async fn slow_rpc_times_out_without_affecting_other_rpcs_on_the_link() {
    let (a, handler, _served) = pair().await;
    let node = name("b");
    let deadline = Instant::now() + Duration::from_millis(200);
    let (held, quick) = tokio::join!(
        a.call(&node, b"held".to_vec(), deadline),
        call(&a, b"quick"),
    );
    assert_eq!(quick, Ok(b"quick".to_vec()));
    assert_eq!(held, Err(PeerError::Timeout { node: node.clone() }));
    assert!(Instant::now() >= deadline);
    handler.go.notify_one();
    assert_eq!(call(&a, b"next").await, Ok(b"next".to_vec()));
}

#[tokio::test]
async fn calls_beyond_the_in_flight_limit_fail_as_busy_at_once() {
    let (a, handler, _served) = pair().await;
    let mut calls = hold_all(&a, &handler).await;
    let refused = call(&a, b"more").now_or_never();
    assert_eq!(refused, Some(Err(PeerError::Busy { node: name("b") })));
    handler.go.notify_waiters();
    while let Some(call) = calls.join_next().await {
        assert_eq!(call.unwrap(), Ok(b"held".to_vec()));
    }
    assert_eq!(call(&a, b"more").await, Ok(b"more".to_vec()));
}

#[tokio::test]
async fn cancelled_rpc_no_longer_counts_towards_the_in_flight_limit() {
    let (a, handler, _served) = pair().await;
    let mut calls = hold_all(&a, &handler).await;
    calls.shutdown().await;
    handler.go.notify_waiters();
    until("a call is accepted again", async || {
        call(&a, b"more").await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn one_way_message_is_delivered() {
    let (a, handler, _served) = pair().await;
    until("a message has arrived", async || {
        a.tell(&name("b"), b"psst");
        handler
            .told
            .lock()
            .unwrap()
            .first()
            .is_some_and(|first| first == b"psst")
    })
    .await;
}

#[tokio::test]
async fn calls_to_a_node_marked_down_fail_as_unreachable() {
    let (a, _desk, _served) = pair().await;
    let node = name("b");
    a.set_down(&node, Verdict::Down);
    assert!(matches!(
        call(&a, b"").await,
        Err(PeerError::Unreachable { .. })
    ));
    a.set_down(&node, Verdict::Up);
    assert!(call(&a, b"").await.is_ok());
}

#[tokio::test]
async fn no_peer_link_task_is_left_running_after_the_nodes_are_dropped() {
    let metrics = tokio::runtime::Handle::current().metrics();
    let before = metrics.num_alive_tasks();
    let (a, handler, served) = pair().await;
    a.set_address(&name("x"), "127.0.0.1:1");
    assert!(a.call(&name("x"), Vec::new(), late()).await.is_err());
    let (b, deadline) = (name("b"), Instant::now() + Duration::from_millis(100));
    let held = a.call(&b, b"held".to_vec(), deadline);
    assert!(held.await.is_err());
    assert!(metrics.num_alive_tasks() > before);
    drop((a, handler, served));
    until("all tasks have ended", async || {
        metrics.num_alive_tasks() == before
    })
    .await;
}
