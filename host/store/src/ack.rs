//! When a write may be acknowledged.
//!
//! Under `always` an acknowledgement waits until its commit is on disk; under every other durability it does not wait.

use std::sync::Weak;

use tokio::sync::watch;

use super::disk::Shared;
use super::{Commit, Durable};

/// Follows the disk for those who hold acknowledgements back. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Acknowledge {
    progress: Option<watch::Receiver<Durable>>,
    /// The same for acknowledgements that wait for the disk whatever the durability is; none in memory.
    disk: Option<watch::Receiver<Durable>>,
    /// Whose journal can be hurried; nobody's where there is none.
    store: Weak<Shared>,
}

/// What may be said of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It may be acknowledged.
    Now,
    /// Not yet.
    Wait,
    /// The disk failed before it got there: it may be lost.
    Failed,
}

impl Acknowledge {
    /// Acknowledgements that wait for this progress, and those that wait for the disk in any case; none never wait.
    pub(super) fn new(
        progress: Option<watch::Receiver<Durable>>,
        disk: Option<watch::Receiver<Durable>>,
        store: Weak<Shared>,
    ) -> Self {
        Self {
            progress,
            disk,
            store,
        }
    }

    /// Has the disk reach every commit so far now, and not only when its interval is over.
    pub fn hurry(&self) {
        if let Some(store) = self.store.upgrade() {
            store.journal.hurry();
        }
    }

    /// What may be said of a commit at this moment.
    pub fn verdict(&self, commit: Commit) -> Verdict {
        Self::judge(self.progress.as_ref(), commit)
    }

    /// The same for somebody who wants to hear when it is on disk, if `on_disk`.
    pub fn verdict_for(&self, commit: Commit, on_disk: bool) -> Verdict {
        match on_disk {
            true => Self::judge(self.disk.as_ref(), commit),
            false => self.verdict(commit),
        }
    }

    fn judge(progress: Option<&watch::Receiver<Durable>>, commit: Commit) -> Verdict {
        let Some(progress) = progress else {
            return Verdict::Now;
        };
        let now = *progress.borrow();
        if commit <= now.commit {
            Verdict::Now
        } else if now.healthy {
            Verdict::Wait
        } else {
            Verdict::Failed
        }
    }

    /// Waits until some verdict may have changed; for ever when none does.
    pub async fn changed(&mut self) {
        let gone = match &mut self.progress {
            Some(progress) => progress.changed().await.is_err(),
            None => true,
        };
        if gone {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until more is on disk; for ever in memory.
    pub async fn disk_changed(&mut self) {
        let gone = match &mut self.disk {
            Some(disk) => disk.changed().await.is_err(),
            None => true,
        };
        if gone {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for a commit; false when the disk failed before it got there.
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
