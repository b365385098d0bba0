//! Swaps the guest version of one vnode, between two of its commands.
//!
//! Commands wait in the mailbox during the swap, in order, and none fails because of it. The rows
//! are not touched, so the old version can resume if the new one does not start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use vnode::Vnode;
use vnode::guard::Assignment;
use vnode_cluster::failpoint;
use vnode_runtime::Runtime;
use vnode_runtime::blocking::run_blocking;

use crate::obstacle::Obstacle;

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
    runtime: &'a Arc<Runtime>,
    number: usize,
}

impl<'a> CommandHold<'a> {
    /// Pauses the commands of a cell, and waits until no thread is running its vnode.
    ///
    /// # Errors
    /// If the cell has no vnode, or if the vnode does not become idle in time.
    pub(crate) async fn acquire(
        runtime: &'a Arc<Runtime>,
        number: usize,
    ) -> Result<Self, Obstacle> {
        if let Some(mut cell) = runtime.scheduler.cells().lock(number) {
            cell.set_held(true);
        }
        let hold = CommandHold { runtime, number };
        let returned = runtime.scheduler.vnode_returned(number);
        if timeout(VNODE_RETURN_TIMEOUT, returned).await.is_err() {
            let why = format!("the vnode was still busy after {VNODE_RETURN_TIMEOUT:?}");
            return Err(Obstacle::Unfit(why));
        }
        match runtime.scheduler.cells().is_vacant(number) {
            true => Err(vnode_removed()),
            false => Ok(hold),
        }
    }

    /// Runs `act` on a blocking thread, because guest code must not block a control thread. Its
    /// second argument says whether this node owns the vnode's partition.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Vnode, bool) -> T + Send + 'static,
    ) -> Result<T, Obstacle> {
        let (runtime, number) = (Arc::clone(self.runtime), self.number);
        let acted = run_blocking(move || {
            let cells = runtime.scheduler.cells();
            let is_owned = cells.lock(number).is_some_and(|cell| cell.is_owned());
            cells.with(number, |vnode| act(vnode, is_owned))
        });
        let acted = acted.await.map_err(|why| Obstacle::Unfit(why.to_string()));
        acted?.ok_or_else(vnode_removed)
    }
}

impl Drop for CommandHold<'_> {
    fn drop(&mut self) {
        if let Some(mut cell) = self.runtime.scheduler.cells().lock(self.number) {
            cell.set_held(false);
        }
        self.runtime.scheduler.wake(self.number);
    }
}

/// Swaps the guest version of the vnode in a cell.
///
/// # Errors
/// If the cell has no vnode, or if the new version does not start. In the second case the vnode
/// keeps its old version.
pub(crate) async fn swap(
    runtime: &Arc<Runtime>,
    pauses: &Pauses,
    number: usize,
    assignment: Assignment,
) -> Result<(), Obstacle> {
    let since = Instant::now();
    let hold = CommandHold::acquire(runtime, number).await?;
    failpoint("swap-held");
    let swapped = hold.run(move |vnode, is_owned| vnode.assign(assignment, is_owned));
    let swapped = swapped.await;
    failpoint("swapped");
    drop(hold);
    pauses.add(since.elapsed());
    swapped?.map_err(Obstacle::Unfit)
}

/// Suspends the vnode in a cell. It serves no commands until it is assigned another version.
pub(crate) async fn withhold(runtime: &Arc<Runtime>, number: usize, why: &str) {
    if let Ok(_hold) = CommandHold::acquire(runtime, number).await {
        let cells = runtime.scheduler.cells();
        cells.with(number, |vnode| vnode.withhold(why));
    }
}

fn vnode_removed() -> Obstacle {
    Obstacle::Transient("the vnode was removed".into())
}
