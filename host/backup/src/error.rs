//! The errors of taking, reading and restoring a backup.

use crate::ClusterError;
use crate::format::FormatError;

/// Why a backup operation failed. A message may end with an `in:` line (the location) and a `next:`
/// line (what to do), as CLI errors do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The destination or its settings are invalid.
    #[error("{why}\n  next: {next}")]
    Destination {
        /// What is wrong with the destination.
        why: String,
        /// How to fix the problem.
        next: &'static str,
    },
    /// The directory or the object store has failed.
    #[error("{why}\n  in: {place}\n  next: check the destination and your access to it")]
    Storage {
        /// The file or object.
        place: String,
        /// The store's error message.
        why: String,
    },
    /// A file of a backup is missing or corrupt.
    #[error(
        "the backup is damaged: {why}\n  in: {place}\n  next: take a new backup, which \
         replaces damaged files, or choose another one with --id"
    )]
    Damaged {
        /// The file or object.
        place: String,
        /// What is wrong with the file.
        why: FormatError,
    },
    /// There is no such backup, or it was not finished.
    #[error("{why}\n  in: {place}\n  next: `host backup list` shows the available backups")]
    Absent {
        /// The location that was searched for the backup.
        place: String,
        /// A message that says whether the backup is missing or unfinished.
        why: String,
    },
    /// The cluster's state does not allow the operation.
    #[error("{why}\n  next: {next}")]
    Refused {
        /// What blocks the operation.
        why: String,
        /// Advice on what the operator should do next.
        next: &'static str,
    },
    /// A node's response could not be decoded.
    #[error("the node's response is invalid: {0}\n  next: use the same CLI version as the nodes")]
    Answer(#[from] FormatError),
    /// A restore has failed while it loaded rows. The old services are unchanged.
    #[error(transparent)]
    HalfRestored(Box<Error>),
    /// The operator interrupted the operation.
    #[error("interrupted\n  next: run the command again")]
    Interrupted,
    /// A request to the cluster has failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The system could not provide a thread or random numbers.
    #[error(transparent)]
    System(#[from] std::io::Error),
}

/// A random id of 53 bits, which JSON and JavaScript represent exactly.
pub(crate) fn random_id() -> Result<u64, Error> {
    Ok(getrandom::u64().map_err(std::io::Error::other)? >> 11)
}
