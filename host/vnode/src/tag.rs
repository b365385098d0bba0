//! Extends a quorum read to all rows of a command's tag, including rows that the command does not
//! declare.
//!
//! Only the typed interface can access undeclared rows. Before a command runs through that
//! interface, the replicas compare their [digests](vnode_replica::Replica::tag_digest) of the whole
//! tag, in addition to the command's keys.

pub use crate::op::codec::query;
pub use crate::request::replies::TagDigest;
