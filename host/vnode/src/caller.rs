//! Tells the vnodes which user sent a coverage command.
//!
//! A page request is sent as a [`TypedCommand`](vnode_wasm::TypedCommand), whose fields and wire format cannot change. A
//! space and the user's name are therefore appended to the command's name. Command names never
//! contain a space.

pub use crate::op::codec::attach;
