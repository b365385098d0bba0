//! Why a backup was not taken, read or restored.

use crate::ClusterError;
use crate::format::FormatError;

/// See the module. A message may end in the CLI's `in:` and `next:` lines.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The destination is not usable as it was given.
    #[error("{why}\n  next: {next}")]
    Destination {
        /// What is wrong.
        why: String,
        /// What to do.
        next: &'static str,
    },
    /// The directory or the object store has failed.
    #[error("{why}\n  in: {place}\n  next: check the destination and your access to it")]
    Storage {
        /// The file or object.
        place: String,
        /// What the store said.
        why: String,
    },
    /// A file of a backup is missing or not as it was written.
    #[error(
        "the backup is damaged: {why}\n  in: {place}\n  next: take a new backup, which \
         replaces damaged files, or choose another one with --id"
    )]
    Damaged {
        /// The file or object.
        place: String,
        /// What is wrong with it.
        why: FormatError,
    },
    /// There is no such backup, or it was not finished.
    #[error("{why}\n  in: {place}\n  next: `host backup list` shows what is there")]
    Absent {
        /// The destination.
        place: String,
        /// Which of the two.
        why: String,
    },
    /// The state of the cluster does not allow it.
    #[error("{why}\n  next: {next}")]
    Refused {
        /// What is in the way.
        why: String,
        /// What to do.
        next: &'static str,
    },
    /// A node has sent something that does not decode.
    #[error("the node's answer is invalid: {0}\n  next: use a CLI of the nodes' version")]
    Answer(#[from] FormatError),
    /// A restore has failed while it loaded rows. The old services are unchanged.
    #[error(transparent)]
    HalfRestored(Box<Error>),
    /// The operator has stopped it.
    #[error("interrupted\n  next: run the command again")]
    Interrupted,
    /// A request to the cluster has failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The system has refused a thread or random numbers.
    #[error(transparent)]
    System(#[from] std::io::Error),
}

/// A random id that JSON and JavaScript keep exact.
pub(crate) fn random_id() -> Result<u64, Error> {
    Ok(getrandom::u64().map_err(std::io::Error::other)? >> 11)
}
