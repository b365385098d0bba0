//! Tests how long calls wait for a peer that has stopped responding, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep};
use vnode_cluster::hello::{DIAL_TIMEOUT, Me};
use vnode_cluster::link::SILENCE_MAX;
use vnode_cluster::net::TcpListener;
use vnode_cluster::peers::{Handlers, PeerError, Peers};
use vnode_ring::ClusterId;

use crate::node::name;

const PORT: u16 = 7100;
/// The time that a few messages take, which is added to a timeout.
const SLACK: Duration = Duration::from_millis(20);

fn peers(node: &str) -> Arc<Peers> {
    let me = Me::new(name(node), Some(ClusterId([1; 16])), None);
    Peers::new(Arc::new(me), SmallRng::seed_from_u64(1)).0
}

/// Runs `test` on node a. The node `echo` answers every request. The node `stalled` accepts
/// connections, but never reads from them.
fn on_node_a(test: impl AsyncFnOnce(&Peers) + 'static) {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(120))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(1))
        .build();
    sim.host("echo", async || {
        let handlers = Handlers {
            request: Arc::new(|_, body| Box::pin(async { body })),
            message: Arc::new(|_, _| {}),
            connection: Arc::new(|_, _| {}),
        };
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        peers("echo").serve(listener, handlers).await;
        Ok(())
    });
    sim.host("stalled", async || {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        let mut unread = Vec::new();
        loop {
            unread.push(listener.accept().await?);
        }
    });
    sim.client("a", async move {
        let a = peers("a");
        for node in ["echo", "stalled"] {
            a.set_address(&name(node), &format!("{node}:{PORT}"));
        }
        test(&a).await;
        Ok(())
    });
    sim.run().unwrap();
}

/// Calls a node with a distant deadline. Returns the outcome and how long it took.
async fn call(a: &Peers, node: &str) -> (Result<Vec<u8>, PeerError>, Duration) {
    let begin = Instant::now();
    let deadline = begin + Duration::from_secs(60);
    let outcome = a.call(&name(node), Vec::new(), deadline).await;
    (outcome, begin.elapsed())
}

/// Asserts that the next call to a node fails without waiting, and so do those during the redials.
async fn assert_calls_fail_at_once(a: &Peers, node: &str) {
    for _ in 0..50 {
        let called = call(a, node).now_or_never();
        assert!(
            matches!(called, Some((Err(PeerError::Unreachable { .. }), _))),
            "{called:?}"
        );
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn established_link_is_closed_when_the_peer_stops_responding() {
    on_node_a(async |a| {
        call(a, "echo").await.0.unwrap();
        turmoil::hold("a", "echo");
        let (lost, took) = call(a, "echo").await;
        assert!(matches!(lost, Err(PeerError::Lost { .. })), "{lost:?}");
        assert!(took.abs_diff(SILENCE_MAX) < SLACK, "{took:?}");
        assert_calls_fail_at_once(a, "echo").await;
    });
}

#[test]
fn stalled_peer_does_not_delay_calls_to_other_peers() {
    on_node_a(async |a| {
        let ((refused, waited), (answered, took)) =
            tokio::join!(call(a, "stalled"), call(a, "echo"));
        assert!(answered.is_ok() && took < SLACK, "{answered:?} {took:?}");
        assert!(
            matches!(refused, Err(PeerError::Unreachable { .. })),
            "{refused:?}"
        );
        assert!(waited.abs_diff(DIAL_TIMEOUT) < SLACK, "{waited:?}");
        assert_calls_fail_at_once(a, "stalled").await;
    });
}
