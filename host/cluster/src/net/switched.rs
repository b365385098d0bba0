//! The part of tokio's TCP API that nodes use, on either the real or the simulated network.
#![allow(
    missing_docs,
    reason = "the methods match tokio's methods of the same name, which are documented there"
)]

use std::future::{pending, poll_fn};
use std::io::{ErrorKind, Result};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::tcp;

use crate::simulation;

/// Turmoil's write half has no `try_write`, so both halves share the whole stream.
type Shared = Arc<Mutex<turmoil::net::TcpStream>>;

/// An address on the real or the simulated network.
pub trait Address: tokio::net::ToSocketAddrs + turmoil::ToSocketAddrs {}

impl<A: tokio::net::ToSocketAddrs + turmoil::ToSocketAddrs> Address for A {}

/// Evaluates the same expression on the inner socket, whether it is real or simulated.
macro_rules! either {
    ($value:expr, $socket:ident => $call:expr) => {
        match $value {
            Self::Real($socket) => $call,
            Self::Simulated($socket) => $call,
        }
    };
}

pub enum TcpListener {
    Real(tokio::net::TcpListener),
    Simulated(turmoil::net::TcpListener),
}

impl TcpListener {
    pub async fn bind(address: impl Address) -> Result<Self> {
        Ok(match simulation::is_active() {
            false => Self::Real(tokio::net::TcpListener::bind(address).await?),
            true => Self::Simulated(turmoil::net::TcpListener::bind(address).await?),
        })
    }

    pub fn from_std(listener: std::net::TcpListener) -> Result<Self> {
        tokio::net::TcpListener::from_std(listener).map(Self::Real)
    }

    pub async fn accept(&self) -> Result<(TcpStream, SocketAddr)> {
        either!(self, listener => listener.accept().await.map(|(socket, from)| (socket.into(), from)))
    }

    pub fn local_addr(&self) -> Result<SocketAddr> {
        either!(self, listener => listener.local_addr())
    }
}

#[derive(Debug)]
pub enum TcpStream {
    Real(tokio::net::TcpStream),
    Simulated(turmoil::net::TcpStream),
}

/// A TCP stream that is not registered with any async runtime.
#[derive(Debug)]
pub enum Detached {
    Real(std::net::TcpStream),
    Simulated(turmoil::net::TcpStream),
}

impl Detached {
    pub fn local_addr(&self) -> Result<SocketAddr> {
        either!(self, socket => socket.local_addr())
    }

    pub fn peer_addr(&self) -> Result<SocketAddr> {
        either!(self, socket => socket.peer_addr())
    }
}

impl From<tokio::net::TcpStream> for TcpStream {
    fn from(socket: tokio::net::TcpStream) -> Self {
        Self::Real(socket)
    }
}

impl From<turmoil::net::TcpStream> for TcpStream {
    fn from(socket: turmoil::net::TcpStream) -> Self {
        Self::Simulated(socket)
    }
}

impl From<std::net::TcpStream> for Detached {
    fn from(socket: std::net::TcpStream) -> Self {
        Self::Real(socket)
    }
}

impl TcpStream {
    pub async fn connect(address: impl Address) -> Result<Self> {
        Ok(match simulation::is_active() {
            false => tokio::net::TcpStream::connect(address).await?.into(),
            true => turmoil::net::TcpStream::connect(address).await?.into(),
        })
    }

    pub fn from_std(socket: Detached) -> Result<Self> {
        match socket {
            Detached::Real(socket) => tokio::net::TcpStream::from_std(socket).map(Self::Real),
            Detached::Simulated(socket) => Ok(Self::Simulated(socket)),
        }
    }

    pub fn into_std(self) -> Result<Detached> {
        match self {
            Self::Real(socket) => socket.into_std().map(Detached::Real),
            Self::Simulated(socket) => Ok(Detached::Simulated(socket)),
        }
    }

    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        match self {
            Self::Real(socket) => {
                let (reader, writer) = socket.into_split();
                (OwnedReadHalf::Real(reader), OwnedWriteHalf::Real(writer))
            }
            Self::Simulated(socket) => {
                let shared = Arc::new(Mutex::new(socket));
                let reader = OwnedReadHalf::Simulated(Arc::clone(&shared));
                (reader, OwnedWriteHalf::Simulated(shared))
            }
        }
    }

    pub fn local_addr(&self) -> Result<SocketAddr> {
        either!(self, socket => socket.local_addr())
    }

    pub fn peer_addr(&self) -> Result<SocketAddr> {
        either!(self, socket => socket.peer_addr())
    }

    pub fn set_nodelay(&self, nodelay: bool) -> Result<()> {
        either!(self, socket => socket.set_nodelay(nodelay))
    }

    pub fn try_write(&self, bytes: &[u8]) -> Result<usize> {
        either!(self, socket => socket.try_write(bytes))
    }

    pub async fn peek(&mut self, into: &mut [u8]) -> Result<usize> {
        either!(self, socket => socket.peek(into).await)
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_read(cx, into))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_shutdown(cx))
    }
}

#[derive(Debug)]
pub enum OwnedReadHalf {
    Real(tcp::OwnedReadHalf),
    Simulated(Shared),
}

impl OwnedReadHalf {
    pub fn reunite(self, writer: OwnedWriteHalf) -> Result<TcpStream> {
        let whole = match (self, writer) {
            (Self::Real(reader), OwnedWriteHalf::Real(writer)) => {
                reader.reunite(writer).ok().map(TcpStream::Real)
            }
            (Self::Simulated(reader), writer) => {
                drop(writer);
                Arc::into_inner(reader).map(|socket| socket.into_inner().into())
            }
            (Self::Real(_), OwnedWriteHalf::Simulated(_)) => None,
        };
        whole.ok_or_else(|| ErrorKind::InvalidInput.into())
    }
}

impl AsyncRead for OwnedReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        match self.get_mut() {
            Self::Real(half) => Pin::new(half).poll_read(cx, into),
            Self::Simulated(socket) => Pin::new(&mut *socket.lock()).poll_read(cx, into),
        }
    }
}

#[derive(Debug)]
pub enum OwnedWriteHalf {
    Real(tcp::OwnedWriteHalf),
    Simulated(Shared),
}

impl OwnedWriteHalf {
    pub fn try_write(&self, bytes: &[u8]) -> Result<usize> {
        match self {
            Self::Real(half) => half.try_write(bytes),
            Self::Simulated(socket) => socket.lock().try_write(bytes),
        }
    }

    pub async fn writable(&self) -> Result<()> {
        match self {
            Self::Real(half) => half.writable().await,
            // A new future can be created on each poll, because Turmoil's future keeps no state
            // between polls.
            Self::Simulated(socket) => poll_fn(|cx| pin!(socket.lock().writable()).poll(cx)).await,
        }
    }

    /// Waits until the socket is ready for `interest`. In the simulator this never resolves,
    /// because the simulator reports a closed connection only to a reader.
    pub async fn ready(&self, interest: Interest) -> Result<Ready> {
        match self {
            Self::Real(half) => half.ready(interest).await,
            Self::Simulated(_) => pending().await,
        }
    }

    /// Sets `SO_LINGER` to zero. Does nothing in the simulator, which always delivers data that was
    /// sent.
    pub fn set_zero_linger(&self) -> Result<()> {
        match self {
            Self::Real(half) => half.as_ref().set_zero_linger(),
            Self::Simulated(_) => Ok(()),
        }
    }

    fn with<T>(&mut self, call: impl FnOnce(Pin<&mut (dyn AsyncWrite + Unpin)>) -> T) -> T {
        match self {
            Self::Real(half) => call(Pin::new(half)),
            Self::Simulated(socket) => call(Pin::new(&mut *socket.lock())),
        }
    }
}

/// Mirrors tokio's write half, which exposes socket options through `as_ref`.
impl AsRef<Self> for OwnedWriteHalf {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl AsyncWrite for OwnedWriteHalf {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.get_mut().with(|half| half.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.get_mut().with(|half| half.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.get_mut().with(|half| half.poll_shutdown(cx))
    }
}
