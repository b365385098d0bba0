//! One partition's rows as a replica.

mod gaps;
mod id;

pub use self::gaps::Gaps;
pub use self::id::{ReplicaId, position};
