//! A file that reserves disk space in case another program fills the disk.
//!
//! The [headroom](crate::space) limits only this node's writes. The reserve is space that no other
//! program can take. Most of it is released when the disk is full, and the rest at the next start.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use super::space::free_bytes;

const FILE: &str = "reserve";
/// The minimum size of the file that reserves disk space for emergencies.
pub(super) const BYTES_MIN: u64 = 1 << 20;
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
    /// The size of the file, or `None` once its disk space has been released.
    bytes: Option<u64>,
}

impl Reserve {
    pub(super) fn open(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let bytes = fs::metadata(&path).map_or(0, |file| file.len());
        Self {
            path,
            bytes: Some(bytes),
        }
    }

    /// Resizes the reserve file to `bytes`. Does nothing if the file would grow by more than
    /// `spare` bytes.
    pub(super) fn resize(&mut self, bytes: u64, spare: u64) {
        if self.bytes == Some(bytes) || bytes.saturating_sub(self.bytes.unwrap_or(0)) > spare {
            return;
        }
        self.bytes = Some(bytes);
        self.change(|file| {
            fallocate(file, FallocateFlags::empty(), 0, bytes)?;
            file.set_len(bytes)
        });
    }

    /// Frees three quarters of the reserve file; the rest is kept for the next start of the node.
    /// Returns false if the reserve was already released.
    pub(super) fn release(&mut self) -> bool {
        let Some(bytes) = self.bytes.take().filter(|bytes| *bytes > 0) else {
            return false;
        };
        tracing::warn!(path = %self.path.display(), "the disk is full; releasing reserved space");
        self.change(|file| file.set_len(bytes / 4));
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
