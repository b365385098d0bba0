//! The error of a switch between guest versions.

/// Why a vnode does not run its assigned version.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    /// A transient failure; retrying may succeed.
    #[error("{0}")]
    Transient(String),
    /// The version is available but cannot serve the vnode.
    #[error("{0}")]
    Unfit(String),
}
