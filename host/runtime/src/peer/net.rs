//! Socket operations of the data plane.
//!
//! A connection belongs to one thread's runtime. To move, it is detached there and attached here.

use std::io::Result;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::io::Interest;
pub use vnode_cluster::net::{Detached, OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream};

/// Takes a connection off this thread.
pub fn detach(stream: TcpStream) -> Result<Detached> {
    stream.into_std()
}

/// Serves a connection from this thread on.
pub fn attach(stream: Detached) -> Result<TcpStream> {
    TcpStream::from_std(stream)
}

/// Accepts on this thread.
pub fn listen(listener: std::net::TcpListener) -> Result<TcpListener> {
    TcpListener::from_std(listener)
}

/// The two directions of a connection.
pub fn split(stream: TcpStream) -> (OwnedReadHalf, OwnedWriteHalf) {
    stream.into_split()
}

/// Both directions as one connection again.
///
/// # Errors
/// They are of different ones.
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

/// Has the system forget with the connection what the other side has not got. It would go on sending that for minutes.
///
/// # Errors
/// The connection is gone already.
pub fn forget_with(half: &OwnedWriteHalf) -> Result<()> {
    half.as_ref().set_zero_linger()
}
