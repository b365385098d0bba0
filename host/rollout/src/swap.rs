//! Swaps the guest version of one vnode, between two of its commands.
//!
//! Commands wait in the mailbox during the swap, in order, and none fails because of it. The rows
//! are not touched, so the old version can resume if the new one does not start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vnode::guard::Assignment;
use vnode_cluster::failpoint;
use vnode_runtime::blocking::run_blocking;

use crate::RolloutManager;
use crate::versions::Obstacle;

/// How long a version swap waits for a busy vnode to become idle before giving up.
const VNODE_RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// Upper bounds of the buckets of [`Pauses`], in microseconds. An additional last bucket is
/// unbounded.
pub const PAUSE_BUCKETS_US: [u64; 10] = [
    500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 500_000, 1_000_000,
];

/// A histogram of how long commands waited during guest version swaps.
#[derive(Default)]
pub struct Pauses {
    buckets: [AtomicU64; PAUSE_BUCKETS_US.len() + 1],
    total_us: AtomicU64,
}

impl Pauses {
    fn add(&self, pause: Duration) {
        let us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        let bucket = PAUSE_BUCKETS_US.partition_point(|bound| *bound < us);
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.total_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Returns the count in each histogram bucket, and the total pause time in microseconds.
    pub fn counts(&self) -> ([u64; PAUSE_BUCKETS_US.len() + 1], u64) {
        let counts = self.buckets.each_ref();
        let counts = counts.map(|count| count.load(Ordering::Relaxed));
        (counts, self.total_us.load(Ordering::Relaxed))
    }
}

/// A guard that pauses a vnode's commands. They stay queued until the guard is dropped.
pub(crate) struct CommandHold<'a> {
    rollouts: &'a RolloutManager,
    number: usize,
}

impl<'a> CommandHold<'a> {
    pub(crate) fn new(rollouts: &'a RolloutManager, number: usize) -> CommandHold<'a> {
        if let Some(mut cell) = rollouts.runtime.scheduler.cells().lock(number) {
            cell.set_held(true);
        }
        CommandHold { rollouts, number }
    }
}

impl Drop for CommandHold<'_> {
    fn drop(&mut self) {
        if let Some(mut cell) = self.rollouts.runtime.scheduler.cells().lock(self.number) {
            cell.set_held(false);
        }
        self.rollouts.runtime.scheduler.wake(self.number);
    }
}

impl RolloutManager {
    /// Swaps the guest version of the vnode in a cell.
    ///
    /// # Errors
    /// If the cell has no vnode, or if the new version does not start. In the second case the vnode
    /// keeps its old version.
    pub(crate) async fn swap(&self, number: usize, assignment: Assignment) -> Result<(), Obstacle> {
        let runtime = Arc::clone(&self.runtime);
        let since = Instant::now();
        let held = CommandHold::new(self, number);
        self.await_vnode(number).await?;
        failpoint("swap-held");
        // Switch the guest version on a blocking thread, because the switch runs guest code, which
        // must not block a control thread.
        let swapped = run_blocking(move || {
            let cells = &runtime.scheduler.cells();
            let starts = cells.lock(number).is_some_and(|cell| cell.is_owned());
            cells.with(number, |vnode| vnode.assign(assignment, starts))
        });
        let swapped = swapped.await;
        failpoint("swapped");
        drop(held);
        self.pauses.add(since.elapsed());
        match swapped {
            Ok(Some(outcome)) => outcome.map_err(Obstacle::Unfit),
            Ok(None) => Err(vnode_removed()),
            Err(error) => Err(Obstacle::Unfit(error.to_string())),
        }
    }

    /// Suspends the vnode in cell `number`. It serves no commands until it is assigned another
    /// version.
    pub(crate) async fn withhold(&self, number: usize, why: &str) {
        let _held = CommandHold::new(self, number);
        if self.await_vnode(number).await.is_ok() {
            self.runtime
                .scheduler
                .cells()
                .with(number, |vnode| vnode.withhold(why));
        }
    }

    /// Waits until no thread is running the vnode of a cell. The caller must have paused the cell's
    /// commands with a `CommandHold`.
    ///
    /// # Errors
    /// If the cell has no vnode, or if the vnode does not become idle in time.
    pub(crate) async fn await_vnode(&self, number: usize) -> Result<(), Obstacle> {
        let returned = self.runtime.scheduler.vnode_returned(number);
        if tokio::time::timeout(VNODE_RETURN_TIMEOUT, returned)
            .await
            .is_err()
        {
            return Err(Obstacle::Unfit(format!(
                "the vnode was still busy after {VNODE_RETURN_TIMEOUT:?}"
            )));
        }
        match self.runtime.scheduler.cells().is_vacant(number) {
            true => Err(vnode_removed()),
            false => Ok(()),
        }
    }
}

fn vnode_removed() -> Obstacle {
    Obstacle::Transient("the vnode was removed".into())
}
