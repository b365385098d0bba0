//! Concurrency for control tasks that stays deterministic in the simulator.

use tokio::task::{JoinError, spawn_blocking};

/// Runs blocking work off the control runtime. The simulator, which has one thread, runs it inline.
///
/// # Errors
/// Fails if `work` panics.
#[allow(
    clippy::disallowed_methods,
    reason = "`spawn_blocking` is called only outside the simulator"
)]
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    match vnode_cluster::simulation::is_active() {
        true => Ok(work()),
        false => spawn_blocking(work).await,
    }
}

/// Awaits all futures concurrently, polling them in order.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.into_iter().map(|f| (Box::pin(f), None)).collect();
    std::future::poll_fn(|cx| {
        let mut pending = false;
        for (future, output) in &mut running {
            if output.is_none() {
                match future.as_mut().poll(cx) {
                    std::task::Poll::Ready(value) => *output = Some(value),
                    std::task::Poll::Pending => pending = true,
                }
            }
        }
        if pending {
            std::task::Poll::Pending
        } else {
            std::task::Poll::Ready(())
        }
    })
    .await;
    running
        .into_iter()
        .filter_map(|(_, output)| output)
        .collect()
}
