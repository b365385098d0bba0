//! Runs a node's background tasks, and keeps the list of those that need attention.
//!
//! A task that panics is restarted with backoff. Stopping the process instead would lose the data
//! of a memory store. A task that cannot be restarted is [essential](crate::task::essential).

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep};
use vnode_ring::backoff::Backoff;

use crate::task::catch_panic;

/// The delay before a task that has panicked is restarted.
const RESTART: Backoff = Backoff::from_millis(100, 30_000);
/// A task that has run for this long since its last panic counts as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(300);

/// Why a background task needs attention.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// It has panicked recently. The fields are the number of its panics and the last message.
    #[error("panicked and was restarted (panics so far: {0}): {1}")]
    Panicked(u64, String),
    /// Its rounds keep failing. The field is the last error.
    #[error("keeps failing: {0:.1000}")]
    Failing(String),
    /// Its current round has made no progress for this long.
    #[error("has made no progress for {} minutes", .0.as_secs() / 60)]
    Stalled(Duration),
}

/// The record of one task, which may run several workers.
#[derive(Default)]
struct Task {
    name: &'static str,
    panics: u64,
    last_panic: Option<(Instant, String)>,
    workers_started: u64,
    /// The troubles of its running workers, by worker number.
    troubles: BTreeMap<u64, Trouble>,
}

tokio::task_local! {
    static TASK: Arc<Mutex<Task>>;
}

fn current_task() -> Arc<Mutex<Task>> {
    TASK.try_with(Arc::clone).unwrap_or_default()
}

/// The background tasks of one node.
#[derive(Default)]
pub struct Supervisor(Mutex<Vec<Arc<Mutex<Task>>>>);

impl Supervisor {
    /// Runs `task` on `state` until it returns, restarting it after each panic.
    pub fn spawn<T, F>(
        &self,
        name: &'static str,
        state: &Arc<T>,
        task: impl Fn(Arc<T>) -> F + Send + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = Arc::clone(state);
        self.supervise(name, Box::new(move || Box::pin(task(Arc::clone(&state)))));
    }

    /// The part of [`spawn`](Self::spawn) that is not generic. tokio compiles its whole task
    /// machinery again for each type of future, and a node has dozens of them.
    fn supervise(&self, name: &'static str, task: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) {
        let record = Arc::<Mutex<Task>>::default();
        record.lock().name = name;
        self.0.lock().push(Arc::clone(&record));
        tokio::spawn(TASK.scope(Arc::clone(&record), async move {
            let mut pauses = RESTART.pauses();
            loop {
                let started = Instant::now();
                let Err(panic) = catch_panic(task()).await else {
                    return;
                };
                if started.elapsed() > RECOVERED_AFTER {
                    pauses.reset();
                }
                let backoff = pauses.after_failure();
                tracing::error!(task = name, panic, ?backoff, "restarting a failed task");
                record.lock().panics += 1;
                record.lock().last_panic = Some((Instant::now(), panic));
                sleep(backoff).await;
            }
        }));
    }

    /// The tasks that need attention, each with its name and one reason.
    pub fn troubles(&self) -> Vec<(&'static str, Trouble)> {
        let trouble = |task: &Arc<Mutex<Task>>| {
            let task = task.lock();
            let trouble = match &task.last_panic {
                Some((at, message)) if at.elapsed() < RECOVERED_AFTER => {
                    Trouble::Panicked(task.panics, message.clone())
                }
                _ => task.troubles.values().next()?.clone(),
            };
            Some((task.name, trouble))
        };
        self.0.lock().iter().filter_map(trouble).collect()
    }

    /// The number of panics of all tasks together.
    pub fn panic_count(&self) -> u64 {
        self.0.lock().iter().map(|task| task.lock().panics).sum()
    }
}

/// A worker's entry in the record of its task. Dropping it withdraws the worker's trouble.
pub(super) struct Reporter {
    task: Arc<Mutex<Task>>,
    number: u64,
}

impl Reporter {
    pub(super) fn new() -> Reporter {
        let task = current_task();
        let number = {
            let mut task = task.lock();
            task.workers_started += 1;
            task.workers_started
        };
        Reporter { task, number }
    }

    /// The name of the current task.
    pub(super) fn task() -> &'static str {
        current_task().lock().name
    }

    /// Sets or clears the worker's trouble, and logs when one begins or ends.
    pub(super) fn set(&self, trouble: Option<Trouble>) {
        let mut task = self.task.lock();
        let had_trouble = task.troubles.remove(&self.number).is_some();
        task.troubles
            .extend(trouble.clone().map(|one| (self.number, one)));
        let name = task.name;
        drop(task);
        match (had_trouble, trouble) {
            (false, Some(trouble)) => {
                let why = trouble.to_string();
                tracing::warn!(task = name, why, "a background task needs attention");
            }
            (true, None) => tracing::info!(task = name, "a background task has recovered"),
            _ => {}
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.task.lock().troubles.remove(&self.number);
    }
}

/// The tasks that a worker has spawned. They are reported under its name, and end with it.
#[derive(Default)]
pub struct Subtasks(JoinSet<()>);

impl Subtasks {
    /// Starts a subtask.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&mut self, task: BoxFuture<'static, ()>) {
        self.0.spawn(TASK.scope(current_task(), task));
    }

    /// Waits until a subtask ends. Passes its panic on, so that the worker is restarted.
    pub async fn next_end(&mut self) {
        let Some(ended) = self.0.join_next().await else {
            return pending().await;
        };
        if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
            std::panic::resume_unwind(panic);
        }
    }
}
