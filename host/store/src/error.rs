//! The store's errors. Each message tells an operator where to look and what to do.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use vnode_cluster::damage::is_unreadable;

/// A failure of the store. Unless a variant says otherwise, nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("cannot {action} {path}; check the disk and the permissions, then start the node again", path = path.display())]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// Data on disk differs from what was written. The damaged data is not served.
    #[error(
        "{path} is damaged: {what}; `host status` says what is lost and what to do",
        path = path.display()
    )]
    Corrupt {
        /// The damaged file, or the directory when the file is not known.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The file was written by a newer version of this program.
    #[error("{path} has format {found}, but this program reads up to {known}; start the newer program", path = path.display())]
    Newer {
        /// The path of the file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// The disk failed earlier. Writes are refused, but reads still work.
    #[error("writes are refused because of an earlier disk failure at {path}: {why}", path = path.display())]
    Failed {
        /// The file or directory that failed.
        path: PathBuf,
        /// The cause of the failure, and how to fix it.
        why: String,
    },
    /// The disk cannot keep up, and the write buffer is full. The write can be retried.
    #[error(
        "earlier writes to {path} did not finish within {waited:?}; try again later, or find out \
         why the disk is slow",
        path = path.display()
    )]
    Busy {
        /// The directory that is being written.
        path: PathBuf,
        /// How long the call waited.
        waited: Duration,
    },
    /// A read needs the disk, but the caller has asked the store not to block; see
    /// [`Misses`](crate::Misses).
    #[error("the row is not in memory yet; try again")]
    WouldBlock,
    /// The `memory` backend has reached its limit. Reads and deletes still work.
    #[error("the memory store is full: rows use {used} bytes, and the limit is {max} (memory_max)")]
    OutOfMemory {
        /// Bytes in use.
        used: u64,
        /// The limit in bytes.
        max: u64,
    },
    /// The disk has no free space except the headroom that is kept for deletes. Reads and deletes
    /// still work.
    #[error(
        "No space left on the disk for new data: {free} bytes are free, and {headroom} are kept \
         for deletes; delete keys or enlarge the disk"
    )]
    DiskFull {
        /// Free bytes on the disk.
        free: u64,
        /// The free space, in bytes, that must remain after new data is written.
        headroom: u64,
    },
    /// The service has used up its storage quota. Reads and deletes still work.
    #[error(
        "the service has reached its storage quota of {max} bytes on a node; delete keys, or ask \
         an admin to raise it with `host quota set`"
    )]
    OverQuota {
        /// The quota in bytes.
        max: u64,
    },
    /// The engine was closed.
    #[error("the store is closed because the node is stopping; retry on another node")]
    Closed,
    /// A key, an object or a write batch exceeds its size limit.
    #[error("{what} of {size} bytes is too large to store; the limit is {max}")]
    TooLarge {
        /// The kind of item that is too large.
        what: &'static str,
        /// The item's size in bytes.
        size: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The partition's store is already open.
    #[error("partition {partition} of service {service} is already open; close it first")]
    AlreadyOpen {
        /// Name of the service.
        service: String,
        /// Number of the partition.
        partition: u16,
    },
    /// The 16-bit service numbers are used up.
    #[error("cannot add service {service} to {path}: all 65535 service ids are in use", path = path.display())]
    Services {
        /// The service that could not be added.
        service: String,
        /// The catalog file.
        path: PathBuf,
    },
    /// The operating system gave no random bytes.
    #[error("cannot generate a store id: the system's random number generator failed ({0})")]
    Random(getrandom::Error),
}

impl StoreError {
    pub(crate) fn corrupt(path: impl Into<PathBuf>, what: impl Into<String>) -> StoreError {
        let (path, what) = (path.into(), what.into());
        StoreError::Corrupt { path, what }
    }

    pub(crate) fn failed(path: impl Into<PathBuf>, why: impl Into<String>) -> StoreError {
        let (path, why) = (path.into(), why.into());
        StoreError::Failed { path, why }
    }

    /// Whether a file is missing, has wrong bytes or cannot be read.
    #[doc(hidden)]
    pub fn is_damage(&self) -> bool {
        matches!(self, StoreError::Corrupt { .. })
    }

    /// Interprets the error of a read, where an I/O error usually shows that the file is damaged.
    pub(crate) fn of_read(self) -> StoreError {
        match self {
            StoreError::Io { path, source, .. } if is_unreadable(&source) => StoreError::Corrupt {
                path,
                what: format!("it cannot be read ({source})"),
            },
            other => other,
        }
    }
}

/// Like [`io_error`], for reading a file or listing a directory.
pub(crate) fn read_error(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| io_error("read", path)(source).of_read()
}

/// Wraps an I/O error with its operation and path, for `map_err`.
pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        action,
        path: path.to_path_buf(),
        source,
    }
}
