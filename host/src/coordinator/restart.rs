//! Retries vnodes whose guest failed to start.
//!
//! A command retries its own vnode, but a node with failed vnodes is not ready, and a load balancer
//! sends it no commands.

use std::sync::Arc;
use std::time::Duration;

use super::Coordinator;
use super::apart::apart;
use crate::vnode::Vnode;

/// Pause after each round and each failure, so that a broken guest costs little.
const PAUSE: Duration = Duration::from_secs(2);

/// Runs for as long as the node does.
pub(crate) async fn restart_failed(coordinator: Arc<Coordinator>) {
    loop {
        for seat in failed_seats(&coordinator) {
            let node = Arc::clone(&coordinator);
            let started = apart(move || node.seats().with(seat, Vnode::try_start)).await;
            coordinator.look(seat);
            if !matches!(started, Ok(Some(true))) {
                tokio::time::sleep(PAUSE).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A vnode that waits for another version of its guest is left to the rollout.
fn failed_seats(coordinator: &Coordinator) -> Vec<usize> {
    let seats = coordinator.seats().views(coordinator.ring_size());
    seats
        .filter(|seat| seat.owned && seat.figures.down.is_some() && !seat.figures.withheld)
        .map(|seat| coordinator.seat(seat.service, seat.partition))
        .collect()
}
