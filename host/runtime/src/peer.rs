//! Communication with other nodes.
//!
//! Commands and rows travel on data links that belong to executors (`outbound`, [`inbound`], in the
//! format of `frame`). Everything else is an [`rpc`] on the control link.

pub(crate) mod frame;
pub mod health;
pub mod inbound;
mod names;
pub mod net;
pub(crate) mod outbound;
pub mod rpc;
