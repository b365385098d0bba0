//! The wire format of frames and messages between nodes.
//!
//! A frame is a length (`u32`, little endian) followed by that many bytes: one message in bincode's
//! standard configuration. Anything else is an error: an unknown variant, trailing bytes, or an
//! oversized or truncated frame. Decoding never panics, and an untrusted length prefix cannot cause
//! a large allocation.

use std::io;

use bincode::config::Config;
use bincode::error::DecodeError;
use bytes::{Buf, BufMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use tokio::io::{AsyncRead, AsyncReadExt};
use vnode_ring::{ClusterId, NodeName};

use super::liveness::Identity;

/// The protocol number of feature level 1, which is the oldest protocol that this host speaks. Each
/// further level adds one, and the handshake negotiates upwards from this number.
pub const PROTOCOL: u16 = 3;

/// The maximum frame size, in bytes, of a [`Hello`] or its [`Answer`].
pub const HELLO_BYTES_MAX: usize = 2 * 1024;

/// The longest frame on a control connection, in bytes.
pub const CONTROL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The longest body of a control request, reply or message, in bytes: a frame minus the message's
/// own fields.
pub const BODY_BYTES_MAX: usize = CONTROL_BYTES_MAX - 64;

/// The longest packet of the liveness protocol, in bytes. Holds 64 members with the longest names.
pub const LIVENESS_BYTES_MAX: usize = 16 * 1024;

/// The maximum number of bytes preallocated for a frame before its contents arrive.
const FRAME_BYTES_FIRST: usize = 16 * 1024;

/// Why a frame could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A frame's length prefix exceeds the limit for this kind of frame.
    #[error(
        "the frame has {found} bytes, but the limit is {max}; the sender is not using the node \
         protocol"
    )]
    FrameTooLong {
        /// The length that the frame's header declares.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The connection ended inside a frame.
    #[error("connection ended after {found} of {expected} bytes of a frame; reconnect and retry")]
    FrameCut {
        /// The number of bytes received.
        found: usize,
        /// The number of bytes expected.
        expected: usize,
    },
    /// A message does not fit into a frame.
    #[error("the message has {found} bytes, but at most {max} fit into a frame; send it in parts")]
    MessageTooLong {
        /// The message's size in bytes.
        found: usize,
        /// The size limit in bytes.
        max: usize,
    },
    /// The bytes are not a valid message of this protocol version.
    #[error("invalid {what} in protocol {PROTOCOL}: {why}; compare the versions of both nodes")]
    Malformed {
        /// The expected kind of message.
        what: &'static str,
        /// The decoding error.
        why: String,
    },
    /// The underlying connection failed.
    #[error("connection broke: {0}")]
    Broken(io::ErrorKind),
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Control-plane RPCs and failure detection; see `link`.
    Control,
    /// The connection carries forwarded commands and replication traffic.
    Requests,
    /// The connection carries bulk transfers.
    Bulk,
}

/// The first frame of a connection, from the node that dialled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The protocol number: [`PROTOCOL`] or higher. It must stay the first field, so that every
    /// host version can read it.
    pub protocol: u16,
    /// The sender's cluster; `None` if it has none yet.
    pub cluster: Option<ClusterId>,
    /// The sender's name.
    pub node: NodeName,
    /// What the connection is for.
    pub purpose: Purpose,
    /// The name of the node that the sender expects to reach. `None` accepts any node; a joining
    /// node uses it because it knows only an address.
    pub to: Option<NodeName>,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The connection is accepted.
    Welcome {
        /// The listener's name.
        node: NodeName,
        /// The listener's cluster; `None` if it has none yet.
        cluster: Option<ClusterId>,
    },
    /// The connection is refused.
    Refused {
        /// A human-readable reason and remedy.
        reason: String,
    },
}

/// A frame on a control connection. The dialling node sends requests and messages, and receives
/// replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// A request, which expects a reply with the same id.
    Request {
        /// Chosen by the caller, and unique on this connection.
        id: u64,
        /// The request.
        #[serde(serialize_with = "as_bytes")]
        body: &'a [u8],
    },
    /// The reply to a request.
    Reply {
        /// The id of the request.
        id: u64,
        /// The reply.
        #[serde(serialize_with = "as_bytes")]
        body: &'a [u8],
    },
    /// The request was not executed, because the peer is already serving too many requests.
    Busy {
        /// The id of the request.
        id: u64,
    },
    /// A one-way message.
    Tell {
        /// The message.
        #[serde(serialize_with = "as_bytes")]
        body: &'a [u8],
    },
    /// A heartbeat.
    Ping,
    /// The reply to a heartbeat.
    Pong,
}

/// Serializes a slice as one byte string; serde would otherwise write it byte by byte.
fn as_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Appends a [`Hello`] to `out` as one frame.
///
/// # Errors
/// The message does not fit into a frame, which cannot happen with valid node names. `out` is then
/// unchanged.
pub fn put_hello(hello: &Hello, out: &mut Vec<u8>) -> Result<(), WireError> {
    put(hello, HELLO_BYTES_MAX, out)
}

/// Appends an answer as one frame.
///
/// # Errors
/// If the reason does not fit into a frame. `out` is unchanged then.
pub fn put_answer(answer: &Answer, out: &mut Vec<u8>) -> Result<(), WireError> {
    put(answer, HELLO_BYTES_MAX, out)
}

/// Appends a frame that contains only a protocol number. The handshake uses it to offer a higher
/// protocol version, or to accept such an offer. [`protocol_of`] decodes it.
pub(crate) fn put_offer(protocol: u16, out: &mut Vec<u8>) -> Result<(), WireError> {
    put(&protocol, HELLO_BYTES_MAX, out)
}

/// Appends a message as one frame.
///
/// # Errors
/// If its body is longer than [`BODY_BYTES_MAX`]. `out` is unchanged then.
pub fn put_message(message: &Message<'_>, out: &mut Vec<u8>) -> Result<(), WireError> {
    put(message, CONTROL_BYTES_MAX, out)
}

/// Reads the protocol version from a `Hello` handshake frame. This field has the same encoding in
/// every protocol version.
///
/// # Errors
/// If the frame is too short.
pub fn protocol_of(frame: &[u8]) -> Result<u16, WireError> {
    let read = bincode::serde::decode_from_slice::<u16, _>(frame, standard_hello());
    let (protocol, _) = read.map_err(|error| malformed("hello", &error))?;
    Ok(protocol)
}

/// Decodes a frame as a hello.
///
/// # Errors
/// If the frame is not a valid hello.
pub fn hello(frame: &[u8]) -> Result<Hello, WireError> {
    decode_exact("hello", frame, standard_hello())
}

/// Decodes a frame as the response to a `Hello` handshake message.
///
/// # Errors
/// If the frame is not a valid response.
pub fn answer(frame: &[u8]) -> Result<Answer, WireError> {
    decode_exact("answer to a hello", frame, standard_hello())
}

/// Decodes a frame of a control connection. The body borrows from the frame.
///
/// # Errors
/// If the frame is not a valid message.
pub fn message(frame: &[u8]) -> Result<Message<'_>, WireError> {
    decode_exact("message", frame, standard())
}

/// Reads one frame into `frame`, replacing its contents. Returns false if the connection ended
/// cleanly before a frame.
///
/// # Errors
/// If the frame is longer than `bytes_max`, or the connection ends or breaks inside it. The
/// connection is then unusable.
pub async fn read_frame<R: AsyncRead + Unpin>(
    from: &mut R,
    bytes_max: usize,
    frame: &mut Vec<u8>,
) -> Result<bool, WireError> {
    let mut head = [0; 4];
    let found = read_some(from, &mut head).await?;
    if found == 0 {
        return Ok(false);
    }
    if found < head.len() {
        return Err(WireError::FrameCut {
            found,
            expected: head.len(),
        });
    }
    let expected = usize::try_from(u32::from_le_bytes(head)).unwrap_or(usize::MAX);
    if expected > bytes_max {
        return Err(WireError::FrameTooLong {
            found: expected,
            max: bytes_max,
        });
    }
    frame.clear();
    frame.reserve(expected.min(FRAME_BYTES_FIRST));
    // Grow the buffer as bytes arrive, rather than trusting the length in the frame's header.
    let mut body = from.take(u64::from(u32::from_le_bytes(head)));
    body.read_to_end(frame).await.map_err(broken)?;
    if frame.len() < expected {
        return Err(WireError::FrameCut {
            found: frame.len(),
            expected,
        });
    }
    Ok(true)
}

/// Fills `into`, stopping early at the end of the stream. Returns the number of bytes read.
async fn read_some<R: AsyncRead + Unpin>(
    from: &mut R,
    into: &mut [u8],
) -> Result<usize, WireError> {
    let mut found = 0;
    while let Some(rest) = into.get_mut(found..).filter(|rest| !rest.is_empty()) {
        match from.read(rest).await.map_err(broken)? {
            0 => break,
            more => found += more,
        }
    }
    Ok(found)
}

fn broken(error: io::Error) -> WireError {
    WireError::Broken(error.kind())
}

/// The encoding of all messages: little endian, with variable-length integers. A decoded message
/// borrows its body from the frame, so an untrusted body length causes no allocation.
fn standard() -> impl Config {
    bincode::config::standard()
}

/// The encoding for a [`Hello`]. Decoding allocates its strings, so the size is limited to
/// [`HELLO_BYTES_MAX`].
fn standard_hello() -> impl Config {
    bincode::config::standard().with_limit::<HELLO_BYTES_MAX>()
}

/// The encoding for SWIM packets, limited to the size of a packet.
fn standard_packet() -> impl Config {
    bincode::config::standard().with_limit::<LIVENESS_BYTES_MAX>()
}

fn put(value: &impl Serialize, bytes_max: usize, out: &mut Vec<u8>) -> Result<(), WireError> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let written = bincode::serde::encode_into_std_write(value, out, standard());
    let length = out.len() - start - 4;
    let fits = u32::try_from(length)
        .ok()
        .filter(|_| written.is_ok() && length <= bytes_max);
    match (fits, out.get_mut(start..start + 4)) {
        (Some(length), Some(head)) => {
            head.copy_from_slice(&length.to_le_bytes());
            Ok(())
        }
        _ => {
            out.truncate(start);
            Err(WireError::MessageTooLong {
                found: length,
                max: bytes_max,
            })
        }
    }
}

fn decode_exact<'a, T: Deserialize<'a>>(
    what: &'static str,
    frame: &'a [u8],
    config: impl Config,
) -> Result<T, WireError> {
    let read = bincode::serde::borrow_decode_from_slice(frame, config);
    let (value, length) = read.map_err(|error| malformed(what, &error))?;
    if length < frame.len() {
        let why = format!(
            "{} bytes are left over after decoding",
            frame.len() - length
        );
        return Err(WireError::Malformed { what, why });
    }
    Ok(value)
}

fn malformed(what: &'static str, error: &DecodeError) -> WireError {
    WireError::Malformed {
        what,
        why: error.to_string(),
    }
}

/// The codec for SWIM packets.
#[derive(Clone, Copy, Debug)]
pub(super) struct PacketCodec;

impl foca::Codec<Identity> for PacketCodec {
    type Error = WireError;

    fn encode_header(
        &mut self,
        header: &foca::Header<Identity>,
        buf: impl BufMut,
    ) -> Result<(), WireError> {
        put_part(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<foca::Header<Identity>, WireError> {
        take_part("liveness packet", buf)
    }

    fn encode_member(
        &mut self,
        member: &foca::Member<Identity>,
        buf: impl BufMut,
    ) -> Result<(), WireError> {
        put_part(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<foca::Member<Identity>, WireError> {
        take_part("member in a liveness packet", buf)
    }
}

/// Appends all of `part` or nothing, so that a part that does not fit leaves the packet unchanged.
fn put_part(part: &impl Serialize, mut packet: impl BufMut) -> Result<(), WireError> {
    let too_long = |found| WireError::MessageTooLong {
        found,
        max: packet.remaining_mut(),
    };
    let bytes = bincode::serde::encode_to_vec(part, standard()).map_err(|_| too_long(0))?;
    if bytes.len() > packet.remaining_mut() {
        return Err(too_long(bytes.len()));
    }
    packet.put_slice(&bytes);
    Ok(())
}

fn take_part<T: DeserializeOwned>(
    what: &'static str,
    mut packet: impl Buf,
) -> Result<T, WireError> {
    let read = bincode::serde::decode_from_slice(packet.chunk(), standard_packet());
    let (part, length) = read.map_err(|error| malformed(what, &error))?;
    packet.advance(length);
    Ok(part)
}

#[cfg(test)]
mod tests;
