//! Concurrency for control tasks that stays deterministic in the simulator.

use std::io;

use tokio::sync::oneshot;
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
    vnode_cluster::worker::progress();
    match vnode_cluster::simulation::is_active() {
        true => Ok(work()),
        false => spawn_blocking(work).await,
    }
}

/// Runs blocking work on a new thread. Use it for work that may wait for a remote server, which
/// could otherwise occupy all threads that [`run_blocking`] shares.
#[allow(
    clippy::disallowed_methods,
    reason = "the thread is started only outside the simulator"
)]
pub(crate) async fn run_on_own_thread<T: Send + 'static>(
    (name, stack_bytes): (&str, Option<usize>),
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if vnode_cluster::simulation::is_active() {
        return Ok(work());
    }
    let (done, result) = oneshot::channel();
    let mut thread = std::thread::Builder::new().name(name.into());
    if let Some(bytes) = stack_bytes {
        thread = thread.stack_size(bytes);
    }
    thread.spawn(move || drop(done.send(work())))?;
    let panicked = |_| io::Error::other(format!("the {name} thread panicked"));
    result.await.map_err(panicked)
}

/// Lets the executors go before a thread of [`run_on_own_thread`] whenever they compete for a core.
#[allow(unsafe_code, reason = "the standard library has no thread priorities")]
pub(crate) fn lower_priority() {
    // Only Linux has a nice value for each thread.
    if cfg!(target_os = "linux") && !vnode_cluster::simulation::is_active() {
        // SAFETY: the call takes no pointer. If it fails, the thread keeps its priority.
        unsafe { libc::nice(10) };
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
