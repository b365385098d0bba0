//! The types through which a node drives the vnodes of a strong service. Each such vnode stores one
//! copy of a range; the `replication` module runs that copy's state machine.
//!
//! [`coordination`] is the state that the vnodes of a service share with the node's control task.

pub mod coordination;

use bincode::{Decode, Encode};
use vnode_ring::strong::{Answer, MemberId};

pub use crate::request::replies::Exchange;

/// An event that a node sends to one of its own vnodes, in a
/// [`Work::Notify`](crate::request::Work::Notify).
#[derive(Debug, Encode, Decode)]
pub enum Event {
    /// The service's [`Layout`](coordination::Layout) has changed.
    Changed,
    /// A periodic tick, which drives timeouts.
    Tick,
    /// A member has replied to the replication request with this term and sequence number.
    Answered(MemberId, (u64, u64), Answer),
}

/// The status of a strong vnode, which the scheduler caches beside the vnode's mailbox.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The node is in the range's in-sync set.
    pub is_member: bool,
    /// Whether this copy of the range is in sync; see
    /// [`Machine::is_in_sync`](vnode_ring::strong::Machine::is_in_sync).
    pub is_in_sync: bool,
    /// Whether the vnode is paused, so that commands must stay in its mailbox.
    pub is_paused: bool,
    /// The vnode needs an [`Event::Tick`].
    pub is_busy: bool,
}
