//! A TCP connection that the listener can still use after it has lent it to TLS and HTTP.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The kernel probes a connection that is silent for this long, which finds vanished clients.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// A closing connection that is silent for this long has nothing more to send.
const SILENT_FOR: Duration = Duration::from_secs(2);
const DISCARD_BYTES: usize = 16 << 10;

/// A handle to the connection. One thread uses it, but hyper's upgrades require `Send`.
#[derive(Clone)]
pub(crate) struct Transport(Arc<Mutex<State>>);

struct State {
    socket: TcpStream,
    received: usize,
}

impl Transport {
    pub(crate) fn new(socket: std::net::TcpStream) -> io::Result<Transport> {
        let socket = TcpStream::from_std(socket)?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_AFTER))?;
        Ok(Transport(Arc::new(Mutex::new(State {
            socket,
            received: 0,
        }))))
    }

    /// The number of bytes that have been read.
    pub(crate) fn received(&self) -> usize {
        self.0.lock().received
    }

    /// Stops sending, and discards what the client still sends. Closing with unread input would
    /// reset the connection, and the client could lose the refusal (RFC 9112, 9.6).
    pub(crate) async fn close(mut self) {
        drop(self.shutdown().await);
        let mut unread = Vec::with_capacity(DISCARD_BYTES);
        while let Ok(Ok(1..)) = timeout(SILENT_FOR, self.read_buf(&mut unread)).await {
            unread.clear();
        }
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut state, before) = (self.0.lock(), buffer.filled().len());
        let read = Pin::new(&mut state.socket).poll_read(cx, buffer);
        state.received += buffer.filled().len() - before;
        read
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().socket).poll_shutdown(cx)
    }
}
