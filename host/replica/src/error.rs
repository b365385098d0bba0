//! The error type of [`Replica`](crate::Replica).

use vnode_ring::ObjectError;
use vnode_store::StoreError;

/// Why a replica could not read or stage a row.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// A stored or received object cannot be decoded.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
