//! A socket that moves between threads together with its HTTP connection.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::Placement;

/// A TCP socket that registers with the current thread's reactor on its first use after a move.
/// Otherwise its previous thread would have to wake the new one for each request.
pub(in crate::http) struct Socket {
    /// The socket. It is closed and set to `None` if registering it with a runtime fails.
    stream: Option<TcpStream>,
    placement: Arc<Placement>,
    /// The connection's count of moves between threads, at the time when the socket was registered.
    moves: u64,
}

impl Socket {
    pub(in crate::http) fn new(stream: TcpStream, placement: Arc<Placement>) -> Socket {
        Socket {
            stream: Some(stream),
            moves: placement.moves(),
            placement,
        }
    }

    fn registered(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let moves = self.placement.moves();
        if let Some(stream) = self.stream.take_if(|_| moves != self.moves) {
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
            self.moves = moves;
        }
        let stream = self.stream.as_mut().ok_or(ErrorKind::NotConnected)?;
        Ok(Pin::new(stream))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.registered()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.registered()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.registered()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered()?.poll_shutdown(context)
    }
}
