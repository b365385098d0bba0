//! Periodically restarts vnodes whose guest failed to start.
//!
//! A command for such a vnode would also restart it. But a node with failed vnodes is not ready, so
//! a load balancer sends it no commands.

use std::sync::Arc;
use std::time::Duration;

use vnode::Vnode;
use vnode_cluster::worker::{self, Next};

use crate::Runtime;
use crate::blocking::run_blocking;

/// The pause after each round of restarts and after each failed restart, so that a broken guest
/// uses little CPU.
const PAUSE: Duration = Duration::from_secs(2);

/// Periodically restarts the guests that failed to start, for as long as the node runs.
pub async fn restart_failed(runtime: Arc<Runtime>) {
    worker::run((), async move || {
        for cell in failed_cells(&runtime) {
            let shared = Arc::clone(&runtime);
            let started =
                run_blocking(move || shared.scheduler.cells().with(cell, Vnode::try_start)).await;
            runtime.scheduler.wake(cell);
            if !matches!(started, Ok(Some(true))) {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(Next::After(PAUSE))
    })
    .await;
}

/// Returns the cell numbers of the vnodes that this node owns and whose guest is down. Excludes
/// vnodes that are waiting for another guest version, since the rollout handles them.
fn failed_cells(runtime: &Runtime) -> Vec<usize> {
    let cells = runtime.scheduler.cells().views(runtime.ring_size());
    cells
        .filter(|cell| cell.owned && cell.figures.down.is_some() && !cell.figures.withheld)
        .map(|cell| runtime.scheduler.cell(cell.service, cell.partition))
        .collect()
}
