//! A connection with another node or a RESP client, plain or with TLS.
//!
//! [`PeerStream`] is generic over its socket, so it can be a whole connection, one half of one, or
//! one being moved to another thread. The TLS state is a separate [`Session`] that holds no socket,
//! so a TLS connection is split and moved like a plain one. Without TLS the only overhead is the
//! check for a session.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::{Mutex, MutexGuard};
use rustls::Connection;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::net::TcpStream;

/// The number of bytes at the start of a connection that are needed to tell TLS from plaintext.
pub(crate) const HEAD_BYTES: usize = 4;

/// The size of the read buffer during a TLS handshake.
const CHUNK_BYTES: usize = 4 * 1024;

/// A connection with another node; `S` is its socket, or a half of it.
#[derive(Debug)]
pub struct PeerStream<S = TcpStream> {
    socket: S,
    session: Option<Session>,
}

impl<S> PeerStream<S> {
    /// Wraps a socket that has completed its TLS handshake, or does not use TLS.
    pub(crate) fn new(socket: S, session: Option<Session>) -> PeerStream<S> {
        PeerStream { socket, session }
    }

    /// Wraps a socket without TLS.
    pub fn plain(socket: S) -> PeerStream<S> {
        PeerStream::new(socket, None)
    }

    /// Discards the TLS session and returns the socket, for a final plaintext message.
    pub(crate) fn into_socket(self) -> S {
        self.socket
    }

    /// The underlying socket, for awaiting readiness. Reading or writing it directly bypasses TLS.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    /// Converts the socket, for example to move it to another thread, and keeps the TLS session.
    ///
    /// # Errors
    /// The error from `change`. The connection is then closed.
    pub fn map<T>(self, change: impl FnOnce(S) -> io::Result<T>) -> io::Result<PeerStream<T>> {
        Ok(PeerStream::new(change(self.socket)?, self.session))
    }

    /// Splits the stream into read and write halves, using `split` for the socket.
    pub fn split<R, W>(self, split: impl FnOnce(S) -> (R, W)) -> (PeerStream<R>, PeerStream<W>) {
        let (from, to) = split(self.socket);
        let session = self.session.clone();
        (
            PeerStream::new(from, session),
            PeerStream::new(to, self.session),
        )
    }

    /// Rejoins the read half and the write half of a connection, using `unite` to join their
    /// sockets.
    ///
    /// # Errors
    /// The error from `unite`. The connection is then closed.
    pub fn unite<W, T>(
        self,
        writer: PeerStream<W>,
        unite: impl FnOnce(S, W) -> io::Result<T>,
    ) -> io::Result<PeerStream<T>> {
        Ok(PeerStream::new(
            unite(self.socket, writer.socket)?,
            self.session,
        ))
    }

    /// Writes without blocking, using `write` for the socket. After `WouldBlock` the caller must
    /// retry with the same leading bytes, since some may already be encrypted.
    ///
    /// # Errors
    /// The socket's error. The connection is then unusable, except after `WouldBlock`.
    pub fn try_write(
        &self,
        bytes: &[u8],
        write: impl Fn(&S, &[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        match &self.session {
            None => write(&self.socket, bytes),
            Some(session) => session
                .lock()
                .write(bytes, |ciphertext| write(&self.socket, ciphertext)),
        }
    }

    /// Sends a TLS `close_notify`, if the socket accepts it without blocking.
    pub fn close_notify(&self, write: impl Fn(&S, &[u8]) -> io::Result<usize>) {
        if let Some(session) = &self.session {
            let mut state = session.lock();
            state.tls.send_close_notify();
            drop(state.write(&[], |ciphertext| write(&self.socket, ciphertext)));
        }
    }

    /// The TLS error that ended the connection, if any.
    pub(crate) fn fault(&self) -> Option<rustls::Error> {
        self.session.as_ref()?.lock().fault.clone()
    }

    /// The peer's certificate, which a CA of the cluster has signed; `None` without TLS.
    pub(crate) fn certificate(&self) -> Option<CertificateDer<'static>> {
        let session = self.session.as_ref()?.lock();
        Some(
            session
                .tls
                .peer_certificates()?
                .first()?
                .clone()
                .into_owned(),
        )
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeerStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let PeerStream { socket, session } = self.get_mut();
        let mut socket = Pin::new(socket);
        let Some(session) = session else {
            return socket.poll_read(cx, buffer);
        };
        let read = session.lock().read(buffer, |ciphertext| {
            let mut ciphertext = ReadBuf::new(ciphertext);
            or_would_block(socket.as_mut().poll_read(cx, &mut ciphertext))?;
            Ok(ciphertext.filled().len())
        });
        or_pending(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeerStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let PeerStream { socket, session } = self.get_mut();
        let mut socket = Pin::new(socket);
        let Some(session) = session else {
            return socket.poll_write(cx, bytes);
        };
        let written = session.lock().write(bytes, |ciphertext| {
            or_would_block(socket.as_mut().poll_write(cx, ciphertext))
        });
        or_pending(written)
    }

    /// Completed writes have already reached the socket, so only the socket needs flushing.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}

fn or_would_block<T>(polled: Poll<io::Result<T>>) -> io::Result<T> {
    match polled {
        Poll::Ready(done) => done,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

/// Maps `WouldBlock` to `Pending`. `WouldBlock` comes from polling the socket, so the task's waker
/// is already registered.
fn or_pending<T>(done: io::Result<T>) -> Poll<io::Result<T>> {
    match done {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        done => Poll::Ready(done),
    }
}

/// The TLS state of one connection, shared by both halves.
#[derive(Clone, Debug)]
pub(crate) struct Session(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    tls: Connection,
    /// Number of plaintext bytes that have been encrypted but whose ciphertext is not fully
    /// written. They have not been reported to the caller as written yet.
    taken: usize,
    fault: Option<rustls::Error>,
}

impl Session {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// Decrypts buffered data, calling `read` for more if there is none. Reads zero bytes at the
    /// end of the stream.
    fn read(
        &mut self,
        into: &mut ReadBuf<'_>,
        read: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        let mut source = Source(read);
        loop {
            let mut processed = self.tls.reader();
            match processed.fill_buf() {
                Ok(chunk) => {
                    let count = chunk.len().min(into.remaining());
                    into.put_slice(chunk.get(..count).unwrap_or_default());
                    processed.consume(count);
                    return Ok(());
                }
                // Treat a missing `close_notify` as a normal end of stream, since a killed process
                // sends none. The framing layer detects a truncated message.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            self.tls.read_tls(&mut source)?;
            if let Err(error) = self.tls.process_new_packets() {
                self.fault = Some(error.clone());
                return Err(io::Error::new(ErrorKind::InvalidData, error));
            }
        }
    }

    /// Encrypts and writes bytes. The bytes count as written only once all their ciphertext has
    /// reached the socket, so that the caller keeps retrying until then.
    fn write(
        &mut self,
        bytes: &[u8],
        write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.taken == 0 {
            self.taken = self.tls.writer().write(bytes)?;
        }
        let mut sink = Sink(write);
        while self.tls.wants_write() {
            if self.tls.write_tls(&mut sink)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(std::mem::take(&mut self.taken))
    }
}

struct Source<F>(F);

impl<F: FnMut(&mut [u8]) -> io::Result<usize>> Read for Source<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        (self.0)(into)
    }
}

struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<usize>> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.0)(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Why a handshake failed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// The peer began with these bytes, which are not TLS.
    Plain([u8; HEAD_BYTES]),
    /// The connection broke or ended.
    Broken(ErrorKind),
    /// A certificate was rejected, or the two sides have no TLS parameters in common.
    Tls(rustls::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        HandshakeError::Broken(error.kind())
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> io::Error {
        match error {
            HandshakeError::Plain(_) => {
                io::Error::new(ErrorKind::InvalidData, "the peer does not use TLS")
            }
            HandshakeError::Broken(kind) => kind.into(),
            HandshakeError::Tls(error) => io::Error::new(ErrorKind::InvalidData, error),
        }
    }
}

impl From<rustls::Error> for HandshakeError {
    fn from(error: rustls::Error) -> HandshakeError {
        HandshakeError::Tls(error)
    }
}

/// Whether these first bytes start a TLS handshake or alert record with a known version. A
/// plaintext hello frame never matches, because it is so short that the third byte of its length
/// prefix is 0.
pub(crate) fn is_tls(head: [u8; HEAD_BYTES]) -> bool {
    matches!(head, [0x15 | 0x16, 3, 1..=4, _])
}

/// Performs a TLS handshake. If it fails, any TLS alert has already been sent, and the socket can
/// only be used to send a plaintext error message.
pub(crate) async fn tls_handshake(
    socket: &mut TcpStream,
    mut tls: Connection,
) -> Result<Session, HandshakeError> {
    flush_tls(socket, &mut tls).await?;
    let mut head = [0; HEAD_BYTES];
    socket.read_exact(&mut head).await?;
    if !is_tls(head) {
        return Err(HandshakeError::Plain(head));
    }
    feed(&mut tls, &head)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    while tls.is_handshaking() {
        let count = socket.read(&mut chunk).await?;
        if count == 0 {
            return Err(HandshakeError::Broken(ErrorKind::UnexpectedEof));
        }
        let processed = feed(&mut tls, chunk.get(..count).unwrap_or_default());
        // Flush before checking for an error, so that the peer receives any TLS alert.
        flush_tls(socket, &mut tls).await?;
        processed?;
    }
    let state = State {
        tls,
        taken: 0,
        fault: None,
    };
    Ok(Session(Arc::new(Mutex::new(state))))
}

/// Passes received bytes to the TLS connection. A whole handshake fits into the connection's
/// buffer.
fn feed(tls: &mut Connection, mut ciphertext: &[u8]) -> Result<(), HandshakeError> {
    while !ciphertext.is_empty() {
        tls.read_tls(&mut ciphertext)?;
        tls.process_new_packets()?;
    }
    Ok(())
}

async fn flush_tls(socket: &mut TcpStream, tls: &mut Connection) -> io::Result<()> {
    let mut ciphertext = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut ciphertext)?;
    }
    socket.write_all(&ciphertext).await
}
