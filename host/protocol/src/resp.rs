//! RESP, the protocol of Redis clients, without any I/O: bytes in, bytes out.
//!
//! - [`codec`] parses requests in a connection's read buffer.
//! - [`catalog`] looks commands up by name. [`builtin`] runs those that no guest provides, using
//!   the connection's [`session`] and the [`facts`] that the caller supplies.
//! - [`mod@write`] appends replies to the output buffer, [`value`] holds a reply as a tree, and
//!   [`wire`] validates and converts the encoded replies of guests.
//!
//! Nothing here reads a socket, a clock or the ring: callers pass those in as plain data.

pub mod builtin;
pub mod catalog;
pub mod codec;
mod command_docs;
pub mod facts;
pub mod glob;
pub mod session;
pub mod slots;
mod syntax;
pub mod value;
pub mod wire;
pub mod write;

/// The protocol version of a connection: RESP2 until the client sends `HELLO 3`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, the only protocol up to Redis 5.
    #[default]
    Resp2,
    /// The protocol since Redis 6, which adds maps, sets, doubles and a dedicated null type.
    Resp3,
}
