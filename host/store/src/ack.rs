//! Decides when a write may be acknowledged.
//!
//! With durability `always`, an acknowledgement waits until its commit is on disk. With any other
//! setting it does not wait.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::watch;

use super::disk::Shared;
use super::{Commit, Durable};

/// The journal's progress, packed into one atomic: the commit number, with the health in the lowest
/// bit. Executors check the progress for every waiting reply, so a watch channel would cause lock
/// contention.
#[derive(Debug)]
pub(super) struct LatestDurable(AtomicU64);

impl LatestDurable {
    pub(super) fn new(durable: Durable) -> Self {
        Self(AtomicU64::new(Self::pack(durable)))
    }

    pub(super) fn set(&self, durable: Durable) {
        self.0.store(Self::pack(durable), Ordering::Release);
    }

    fn get(&self) -> Durable {
        let bits = self.0.load(Ordering::Acquire);
        Durable {
            commit: Commit(bits >> 1),
            healthy: bits & 1 == 1,
        }
    }

    fn pack(durable: Durable) -> u64 {
        durable.commit.0 << 1 | u64::from(durable.healthy)
    }
}

/// Tracks which commits are durable, so that callers can delay acknowledgements until then. Cheap
/// to clone.
#[derive(Clone, Debug)]
pub struct Acknowledge {
    progress: Option<watch::Receiver<Durable>>,
    /// The journal's sync progress, for acknowledgements that must wait for the disk under any
    /// durability setting. `None` for the memory backend.
    disk: Option<watch::Receiver<Durable>>,
    /// The store whose journal is synced by [`hurry`](Self::hurry). If there is no journal, this
    /// weak reference points to nothing.
    store: Weak<Shared>,
    /// The latest sync progress, as published through `progress` and `disk`. `None` if there is no
    /// journal.
    latest: Option<Arc<LatestDurable>>,
}

/// Whether a commit may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The commit may be acknowledged now.
    Now,
    /// The commit is not on disk yet.
    Wait,
    /// The disk failed before the commit was durable, so it may be lost.
    Failed,
}

impl Acknowledge {
    /// Creates the handle. Ordinary acknowledgements wait on `progress`. Those that need the write
    /// on disk regardless of the durability setting wait on `disk`. If a receiver is `None`, its
    /// acknowledgements do not wait.
    pub(super) fn new(
        progress: Option<watch::Receiver<Durable>>,
        disk: Option<watch::Receiver<Durable>>,
        store: Weak<Shared>,
    ) -> Self {
        Self {
            progress,
            disk,
            latest: store.upgrade().map(|store| store.journal.latest()),
            store,
        }
    }

    /// Starts an immediate sync of all commits so far, instead of waiting for the sync interval.
    pub fn hurry(&self) {
        if let Some(store) = self.store.upgrade() {
            store.journal.hurry();
        }
    }

    /// Whether a commit may be acknowledged now.
    pub fn verdict(&self, commit: Commit) -> Verdict {
        self.judge(self.progress.as_ref(), commit)
    }

    /// Like [`verdict`](Self::verdict). If `on_disk` is true, the commit must be on disk regardless
    /// of the durability setting.
    pub fn verdict_for(&self, commit: Commit, on_disk: bool) -> Verdict {
        match on_disk {
            true => self.judge(self.disk.as_ref(), commit),
            false => self.verdict(commit),
        }
    }

    fn judge(&self, progress: Option<&watch::Receiver<Durable>>, commit: Commit) -> Verdict {
        let Some(progress) = progress else {
            return Verdict::Now;
        };
        let now = match &self.latest {
            Some(latest) => latest.get(),
            None => *progress.borrow(),
        };
        if commit <= now.commit {
            Verdict::Now
        } else if now.healthy {
            Verdict::Wait
        } else {
            Verdict::Failed
        }
    }

    /// Waits until another commit may be ready to acknowledge, or the disk has failed. Never
    /// returns if the durability setting acknowledges commits without waiting for the disk.
    pub async fn changed(&mut self) {
        let gone = match &mut self.progress {
            Some(progress) => progress.changed().await.is_err(),
            None => true,
        };
        if gone {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until more commits are on disk. Never returns for the memory backend.
    pub async fn disk_changed(&mut self) {
        let gone = match &mut self.disk {
            Some(disk) => disk.changed().await.is_err(),
            None => true,
        };
        if gone {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until a commit may be acknowledged. Returns false if the disk failed first.
    pub async fn wait_for(&mut self, commit: Commit) -> bool {
        loop {
            match self.verdict(commit) {
                Verdict::Now => return true,
                Verdict::Failed => return false,
                Verdict::Wait => self.changed().await,
            }
        }
    }
}
