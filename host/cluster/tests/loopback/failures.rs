//! Peers that exit, stop reading or send invalid data. `sim/silence.rs` tests the timeouts.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::Instant;
use vnode_cluster::peers::PeerError;
use vnode_cluster::wire::{self, BODY_BYTES_MAX, Message};

use super::nodes::{
    CLUSTER, MockHandler, a_and_listener, call, frame, late, name, pair, peers, peers_in, serve_at,
    until, welcome,
};

#[tokio::test]
async fn restarted_peer_is_redialled_even_at_a_new_address() {
    let (a, handler, served) = pair().await;
    let node = name("b");
    assert!(call(&a, b"").await.is_ok());
    let address = served.address.clone();
    drop(served);
    until("the link is broken", async || !a.is_open(&node)).await;
    let b = peers("b");
    let served = serve_at(&address, &b, &handler).await;
    until("a call succeeds", async || call(&a, b"").await.is_ok()).await;
    drop(served);
    let served = serve_at("127.0.0.1:0", &b, &handler).await;
    a.set_address(&node, &served.address);
    until("a call succeeds at the new address", async || {
        call(&a, b"").await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn peer_that_closes_a_long_lived_link_is_reported_as_having_probably_exited() {
    let (a, mut gone) = peers_in(Some(CLUSTER), "a");
    let b = peers("b");
    let handler = MockHandler::new();
    let served = serve_at("127.0.0.1:0", &b, &handler).await;
    a.set_address(&name("b"), &served.address);
    call(&a, b"").await.unwrap();
    let begin = Instant::now();
    until("the link is steady", async || {
        call(&a, b"").await.is_ok() && begin.elapsed() > Duration::from_millis(1100)
    })
    .await;
    drop(served);
    let reported = tokio::time::timeout_at(late(), gone.recv()).await.unwrap();
    assert_eq!(reported, Some(name("b")));
}

#[tokio::test]
async fn link_ends_when_the_peer_closes_in_the_middle_of_a_frame() {
    let (a, listener) = a_and_listener().await;
    let half = async {
        let mut stream = welcome(&listener).await;
        let frame = frame(&mut stream, 1000).await;
        let Message::Request { id, .. } = wire::message(&frame).unwrap() else {
            panic!("no request")
        };
        let mut reply = Vec::new();
        wire::put_message(&Message::Reply { id, body: b"whole" }, &mut reply).unwrap();
        stream.write_all(&reply[..reply.len() - 2]).await.unwrap();
    };
    let (lost, ()) = tokio::join!(call(&a, b""), half);
    let error = lost.unwrap_err().to_string();
    assert!(error.contains("connection ended after"), "{error}");
}

#[tokio::test]
async fn invalid_message_from_a_peer_closes_the_link() {
    let (a, listener) = a_and_listener().await;
    let nonsense = async {
        let mut stream = welcome(&listener).await;
        stream.write_all(b"\x03\0\0\0abc").await.unwrap();
        stream
    };
    let (lost, _stream) = tokio::join!(call(&a, b""), nonsense);
    // Check only the error text. The variant depends on whether the link closed before or after the
    // call was sent.
    let error = lost.unwrap_err().to_string();
    assert!(error.contains("invalid message"), "{error}");
}

#[tokio::test]
async fn a_dropped_node_closes_its_connections() {
    let (a, listener) = a_and_listener().await;
    a.tell(&name("b"), b"hello");
    let mut stream = welcome(&listener).await;
    until("the link is open", async || a.is_open(&name("b"))).await;
    drop(a);
    let mut rest = Vec::new();
    tokio::time::timeout_at(late(), stream.read_to_end(&mut rest))
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn rpcs_fail_with_a_busy_error_if_the_peer_stops_reading() {
    let (a, listener) = a_and_listener().await;
    a.tell(&name("b"), b"hello");
    let _unread = welcome(&listener).await;
    until("the link is open", async || a.is_open(&name("b"))).await;
    let deadline = Instant::now() + Duration::from_secs(1);
    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let a = Arc::clone(&a);
        calls.spawn(async move {
            a.call(&name("b"), vec![0; BODY_BYTES_MAX / 2], deadline)
                .await
        });
    }
    let outcomes = calls.join_all().await;
    assert!(
        outcomes.contains(&Err(PeerError::Busy { node: name("b") })),
        "{outcomes:?}"
    );
    assert!(
        outcomes.contains(&Err(PeerError::Timeout { node: name("b") })),
        "{outcomes:?}"
    );
}
