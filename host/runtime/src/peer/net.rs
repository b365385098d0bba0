//! Socket operations of the data plane.
//!
//! A connection belongs to one thread's runtime. To move it, detach it on the old thread and attach
//! it on the new one.

use std::io::Result;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::io::Interest;
pub use vnode_cluster::net::{Detached, OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream};

/// Detaches a connection from this thread's runtime.
pub fn detach(stream: TcpStream) -> Result<Detached> {
    stream.into_std()
}

/// Attaches a connection to this thread's runtime.
pub fn attach(stream: Detached) -> Result<TcpStream> {
    TcpStream::from_std(stream)
}

/// Attaches a listener to this thread's runtime.
pub fn listen(listener: std::net::TcpListener) -> Result<TcpListener> {
    TcpListener::from_std(listener)
}

/// Splits a connection into its read and write halves.
pub fn split(stream: TcpStream) -> (OwnedReadHalf, OwnedWriteHalf) {
    stream.into_split()
}

/// Joins the two halves of a connection again.
///
/// # Errors
/// The halves belong to different connections.
pub fn unite(reader: OwnedReadHalf, writer: OwnedWriteHalf) -> Result<TcpStream> {
    reader.reunite(writer).map_err(std::io::Error::other)
}

/// Whether the other side has closed the connection, even if input is still unread.
pub(crate) fn has_hung_up(half: &OwnedWriteHalf) -> bool {
    let ready = pin!(half.ready(Interest::READABLE));
    match ready.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(ready)) => ready.is_read_closed(),
        Poll::Ready(Err(_)) => true,
        Poll::Pending => false,
    }
}

/// Sets zero linger, so that closing the socket discards unsent data. Otherwise the kernel would
/// keep retransmitting it for minutes.
///
/// # Errors
/// The connection is already closed.
pub fn set_zero_linger(half: &OwnedWriteHalf) -> Result<()> {
    half.as_ref().set_zero_linger()
}

/// Deprecated alias of [`set_zero_linger`].
#[deprecated(since = "0.1.2", note = "renamed to `set_zero_linger`")]
pub fn forget_with(half: &OwnedWriteHalf) -> Result<()> {
    set_zero_linger(half)
}
