//! Communication with other nodes.
//!
//! Commands and rows are sent over data links, each of which belongs to one executor. `outbound`
//! and [`inbound`] implement the two ends, and `frame` defines the wire format. Everything else is
//! an [`rpc`] on the control link.

pub(crate) mod frame;
pub mod health;
pub mod inbound;
mod names;
pub mod net;
pub(crate) mod outbound;
pub mod rpc;
