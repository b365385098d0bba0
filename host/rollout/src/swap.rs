//! Another version for one vnode, between two of its commands.
//!
//! Its commands wait in their mailbox until it is over, in order; none fails because of it. What the vnode holds is not touched:
//! the old version would find the same rows again, and does when the new one does not start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vnode::guard::Assignment;
use vnode_cluster::failpoint;
use vnode_runtime::blocking::run_blocking;

use crate::RolloutManager;
use crate::versions::Obstacle;

/// A vnode that is not back in its cell for that long keeps its version for now.
const BACK_WITHIN: Duration = Duration::from_secs(30);

/// Upper bounds of the buckets of [`Pauses`], microseconds; the last bucket has none.
pub const PAUSE_BUCKETS_US: [u64; 10] = [
    500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 500_000, 1_000_000,
];

/// For how long the commands of vnodes waited because those got another version.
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

    /// How many there were in each bucket, and their sum in microseconds.
    pub fn counts(&self) -> ([u64; PAUSE_BUCKETS_US.len() + 1], u64) {
        let counts = self.buckets.each_ref();
        let counts = counts.map(|count| count.load(Ordering::Relaxed));
        (counts, self.total_us.load(Ordering::Relaxed))
    }
}

/// Commands of a cell wait as long as it lives.
pub(crate) struct Held<'a> {
    rollouts: &'a RolloutManager,
    number: usize,
}

impl<'a> Held<'a> {
    pub(crate) fn new(rollouts: &'a RolloutManager, number: usize) -> Held<'a> {
        if let Some(mut cell) = rollouts.runtime.scheduler.cells().lock(number) {
            cell.set_held(true);
        }
        Held { rollouts, number }
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        if let Some(mut cell) = self.rollouts.runtime.scheduler.cells().lock(self.number) {
            cell.set_held(false);
        }
        self.rollouts.runtime.scheduler.wake(self.number);
    }
}

impl RolloutManager {
    /// Gives the vnode of a cell another version.
    ///
    /// # Errors
    /// Why the new version does not start, and the vnode runs the old one then; or that there is no vnode.
    pub(crate) async fn swap(&self, number: usize, assignment: Assignment) -> Result<(), Obstacle> {
        let runtime = Arc::clone(&self.runtime);
        let since = Instant::now();
        let held = Held::new(self, number);
        self.settled(number).await?;
        failpoint("swap-held");
        // A guest must not keep a control thread.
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
            Ok(None) => Err(gone()),
            Err(error) => Err(Obstacle::Unfit(error.to_string())),
        }
    }

    /// Has the vnode of a cell serve nothing until it gets another version.
    pub(crate) async fn withhold(&self, number: usize, why: &str) {
        let _held = Held::new(self, number);
        if self.settled(number).await.is_ok() {
            self.runtime
                .scheduler
                .cells()
                .with(number, |vnode| vnode.withhold(why));
        }
    }

    /// Waits until the vnode of a cell that is held is there.
    ///
    /// # Errors
    /// When the cell has none any more, or its vnode is not back in time.
    pub(crate) async fn settled(&self, number: usize) -> Result<(), Obstacle> {
        let returned = self.runtime.scheduler.vnode_returned(number);
        if tokio::time::timeout(BACK_WITHIN, returned).await.is_err() {
            return Err(Obstacle::Unfit(format!(
                "the vnode was busy for {BACK_WITHIN:?}"
            )));
        }
        match self.runtime.scheduler.cells().is_vacant(number) {
            true => Err(gone()),
            false => Ok(()),
        }
    }
}

fn gone() -> Obstacle {
    Obstacle::Passing("the vnode was taken away".into())
}
