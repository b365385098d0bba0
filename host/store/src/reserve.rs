//! A file that reserves disk space in case another program fills the disk.
//!
//! The [headroom](crate::space) limits only this node's writes. The reserve is space that no other
//! program can take. A program that keeps writing takes released space at once, so the reserve is
//! released in three parts:
//!
//! - Most of it when the disk is full, for flushes and compactions.
//! - A small step each time that a journal write fails, just before the write is repeated.
//! - The rest at the next start.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use super::space::free_bytes;

const FILE: &str = "reserve";
/// The minimum size of the file that reserves disk space for emergencies.
pub(super) const BYTES_MIN: u64 = 1 << 20;
/// The part of the reserve that only the journal can release.
const JOURNAL_BYTES: u64 = 512 << 10;
/// How much more than its own size a failed journal write releases.
const JOURNAL_STEP_BYTES: u64 = 32 << 10;
/// The free disk space that a node needs to start. With less, the node deletes its reserve file to
/// free space.
const START_BYTES: u64 = 4 << 20;

/// Deletes the reserve file of the store in `directory` if the disk has too little free space for
/// the node to start.
pub(super) fn release_for_start(directory: &Path) {
    if free_bytes(directory) < START_BYTES {
        // Ignore errors, such as a missing reserve file. If no space is freed, the start fails
        // later with a write error.
        drop(fs::remove_file(directory.join(FILE)));
    }
}

/// The file with which a running store reserves disk space. The store also works without it, so
/// errors are only logged.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    /// The size of the file.
    bytes: u64,
    /// The part of the file that is kept for the next start of the node.
    start_bytes: u64,
}

impl Reserve {
    pub(super) fn open(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let bytes = fs::metadata(&path).map_or(0, |file| file.len());
        Self {
            path,
            bytes,
            start_bytes: bytes.saturating_sub(JOURNAL_BYTES) / 4,
        }
    }

    /// Resizes the reserve file to `bytes` plus the journal's part. Does nothing if the file would
    /// grow by more than `spare` bytes.
    pub(super) fn resize(&mut self, bytes: u64, spare: u64) {
        let total = bytes + JOURNAL_BYTES;
        if total.saturating_sub(self.bytes) > spare {
            return;
        }
        // A released reserve can be exactly as large as the whole reserve of a smaller store.
        self.start_bytes = bytes / 4;
        if std::mem::replace(&mut self.bytes, total) == total {
            return;
        }
        self.change(|file| {
            fallocate(file, FallocateFlags::empty(), 0, total)?;
            file.set_len(total)
        });
    }

    /// Frees the part for flushes and compactions. Returns false if it was already released.
    pub(super) fn release(&mut self) -> bool {
        self.shrink(self.start_bytes + JOURNAL_BYTES)
    }

    /// Frees space for a journal write of `bytes` that has just failed. Returns false if only the
    /// part for the next start is left.
    pub(super) fn release_for_journal(&mut self, bytes: u64) -> bool {
        let rest = self.bytes.saturating_sub(bytes + JOURNAL_STEP_BYTES);
        self.shrink(rest.max(self.start_bytes))
    }

    /// Returns whether the file was larger than `bytes`.
    fn shrink(&mut self, bytes: u64) -> bool {
        if self.bytes <= bytes {
            return false;
        }
        tracing::warn!(path = %self.path.display(), "the disk is full; releasing reserved space");
        self.bytes = bytes;
        self.change(|file| file.set_len(bytes));
        true
    }

    fn change(&self, change: impl FnOnce(&File) -> io::Result<()>) {
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).open(&self.path);
        if let Err(error) = file.and_then(|file| change(&file)) {
            tracing::warn!(path = %self.path.display(), %error, "cannot resize the reserve file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_has_a_part_of_its_own_and_leaves_the_part_for_the_next_start() {
        let directory = tempfile::tempdir().unwrap();
        let size = || fs::metadata(directory.path().join(FILE)).unwrap().len();
        let mut reserve = Reserve::open(directory.path());
        reserve.resize(BYTES_MIN, u64::MAX);
        assert!(reserve.release() && !reserve.release());
        assert_eq!(size(), BYTES_MIN / 4 + JOURNAL_BYTES);

        let steps = std::iter::from_fn(|| reserve.release_for_journal(0).then_some(1));
        assert_eq!(steps.sum::<u64>(), JOURNAL_BYTES / JOURNAL_STEP_BYTES);
        assert_eq!(size(), BYTES_MIN / 4);

        reserve.resize(BYTES_MIN, 0);
        assert_eq!(
            size(),
            BYTES_MIN / 4,
            "a full disk has no room to refill it"
        );
        reserve.resize(BYTES_MIN, u64::MAX);
        assert_eq!(size(), BYTES_MIN + JOURNAL_BYTES);
    }

    #[test]
    fn a_reserve_has_the_same_parts_after_the_store_has_shrunk_and_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut reserve = Reserve::open(directory.path());
        reserve.resize(4 * BYTES_MIN, u64::MAX);
        assert!(reserve.release());
        reserve.resize(BYTES_MIN, 0);
        for mut reserve in [Reserve::open(directory.path()), reserve] {
            assert!(reserve.release());
            assert_eq!(reserve.bytes, BYTES_MIN / 4 + JOURNAL_BYTES);
        }
    }
}
