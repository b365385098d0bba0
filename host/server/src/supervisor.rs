//! Supervises background tasks, so that a node does not appear healthy after one of them has
//! panicked.
//!
//! A restartable task is restarted with backoff, and its failure shows in the log, in `host status`
//! and in the metrics. Stopping the process instead would lose the data of a memory store. A task
//! that cannot be restarted is [essential](vnode_cluster::task::essential), and its panic stops the
//! process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use vnode_cluster::task::catch_panic;

/// The delay before a task that has panicked is restarted. It doubles with each consecutive panic.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A task that has run for this long since its last panic counts as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(300);

/// A task's panic count, and the message and time of its last panic.
#[derive(Clone, Debug)]
pub(crate) struct Panics {
    pub(crate) count: u64,
    pub(crate) last_message: String,
    last_at: Instant,
}

impl Panics {
    /// Whether the last panic is too recent for the task to count as recovered.
    pub(crate) fn is_recent(&self) -> bool {
        self.last_at.elapsed() < RECOVERED_AFTER
    }
}

/// Restarts the background loops of one node and records their panics.
#[derive(Clone, Default)]
pub(crate) struct Supervisor(Arc<Mutex<BTreeMap<&'static str, Panics>>>);

impl Supervisor {
    /// Runs `task` on `state` until it returns, restarting it after each panic.
    pub(crate) fn spawn<T, F>(
        &self,
        name: &'static str,
        state: &Arc<T>,
        task: impl Fn(Arc<T>) -> F + Send + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (supervisor, state) = (self.clone(), Arc::clone(state));
        tokio::spawn(async move {
            let mut backoff = BACKOFF_MIN;
            loop {
                let started = Instant::now();
                let Err(message) = catch_panic(task(Arc::clone(&state))).await else {
                    return;
                };
                if started.elapsed() > RECOVERED_AFTER {
                    backoff = BACKOFF_MIN;
                }
                tracing::error!(
                    task = name,
                    panic = message,
                    ?backoff,
                    "restarting a failed task"
                );
                supervisor.record(name, message);
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        });
    }

    /// The tasks that have panicked since the node started.
    pub(crate) fn panics(&self) -> BTreeMap<&'static str, Panics> {
        self.lock().clone()
    }

    /// The number of panics of all tasks together.
    pub(crate) fn panic_count(&self) -> u64 {
        self.lock().values().map(|task| task.count).sum()
    }

    fn record(&self, name: &'static str, last_message: String) {
        let mut all = self.lock();
        let panics = Panics {
            count: all.get(name).map_or(1, |earlier| earlier.count + 1),
            last_message,
            last_at: Instant::now(),
        };
        all.insert(name, panics);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Panics>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn supervisor_restarts_and_reports_a_background_task_that_panics() {
        let supervisor = Supervisor::default();
        let state = Arc::new((AtomicU64::new(0), Notify::new()));
        supervisor.spawn("flaky", &state, async |state| {
            let run = state.0.fetch_add(1, Ordering::Relaxed);
            assert!(run >= 2, "run {run} fails");
            state.1.notify_one();
        });
        state.1.notified().await;
        let panics = &supervisor.panics()["flaky"];
        assert_eq!((panics.count, &*panics.last_message), (2, "run 1 fails"));
        assert!(panics.is_recent());
        assert_eq!(supervisor.panic_count(), 2);
        let problems: Vec<_> = crate::health::failed_tasks(&supervisor).collect();
        assert_eq!((problems.len(), problems[0].code), (1, "task_failed"));
        assert!(problems[0].text.contains("the flaky task panicked"));
    }
}
