//! Detects a panic in any task of one Raft instance.
//!
//! Openraft reports storage errors in its metrics, but not panics. If its core, timer, state
//! machine or replication task panicked, the node would look healthy but make no progress. Openraft
//! spawns all of these tasks through our runtime, which gives each task the supervisor of its
//! parent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;

tokio::task_local! {
    static CURRENT: Supervisor;
}

#[derive(Clone, Default)]
pub(super) struct Supervisor {
    panicked: Arc<AtomicBool>,
}

impl Supervisor {
    /// Runs `future`, supervising the tasks that it [spawns](spawn) and their descendants.
    pub(super) fn watch<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    pub(super) fn has_seen_panic(&self) -> bool {
        self.panicked.load(Ordering::Relaxed)
    }
}

/// Spawns a task under the current task's supervisor, if it has one.
pub(super) fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let supervisor = CURRENT.try_with(Supervisor::clone).unwrap_or_default();
    let guard = PanicGuard(supervisor.clone());
    tokio::spawn(supervisor.watch(async move {
        let _guard = guard;
        future.await
    }))
}

struct PanicGuard(Supervisor);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.panicked.store(true, Ordering::Relaxed);
        }
    }
}
