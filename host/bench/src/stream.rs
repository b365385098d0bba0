//! A connection to a node, with or without TLS, over a blocking or a non-blocking socket.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection};

/// A socket and its TLS session, if it has one.
pub struct Stream<S> {
    pub(super) socket: S,
    tls: Option<Box<ClientConnection>>,
    /// The bytes of the `AUTH` reply that have yet to be read.
    awaited: &'static [u8],
}

impl<S: Read + Write> Stream<S> {
    /// Wraps a connected socket.
    ///
    /// # Errors
    /// Fails if the TLS configuration is invalid.
    pub fn new(socket: S, node: SocketAddr, tls: Option<&Arc<ClientConfig>>) -> Result<Self> {
        let open = |config| ClientConnection::new(Arc::clone(config), node.ip().into());
        let tls = tls
            .map(open)
            .transpose()
            .map_err(Error::other)?
            .map(Box::new);
        Ok(Stream {
            socket,
            tls,
            awaited: b"",
        })
    }

    /// Completes the TLS handshake on a blocking socket. On a non-blocking socket, the handshake
    /// instead progresses during reads and writes.
    pub(super) fn handshake(&mut self) -> Result<()> {
        match &mut self.tls {
            Some(tls) => tls.complete_io(&mut self.socket).map(drop),
            None => Ok(()),
        }
    }

    /// Sends the `AUTH` command `auth`, if given, without waiting for the reply. A later read
    /// consumes that reply, and fails if it is an error.
    pub(super) fn log_in(&mut self, auth: Option<&[u8]>) -> Result<()> {
        let Some(auth) = auth else { return Ok(()) };
        self.awaited = b"+OK\r\n";
        self.write_all(auth)
    }

    pub(super) fn map<T>(self, change: impl FnOnce(S) -> T) -> Stream<T> {
        Stream {
            socket: change(self.socket),
            tls: self.tls,
            awaited: self.awaited,
        }
    }

    /// Returns true if a short read means that the socket has no more data. Returns false with TLS,
    /// where a read returns only one record.
    pub(super) fn reads_all(&self) -> bool {
        self.tls.is_none()
    }
}

/// Writes as much of the encrypted output as the socket accepts.
fn send(tls: &mut ClientConnection, socket: &mut impl Write) -> Result<()> {
    while tls.wants_write() {
        match tls.write_tls(socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            written => drop(written?),
        }
    }
    Ok(())
}

impl<S: Read + Write> Read for Stream<S> {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        while let Some((expected, rest)) = self.awaited.split_first() {
            let mut byte = [0];
            match self.receive(&mut byte)? {
                0 => return Ok(0),
                _ if byte == [*expected] => self.awaited = rest,
                _ => return Err(Error::other("the node rejected the credentials")),
            }
        }
        self.receive(into)
    }
}

impl<S: Read + Write> Stream<S> {
    fn receive(&mut self, into: &mut [u8]) -> Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.read(into);
        };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Treat a missing TLS `close_notify` as a normal end of file, because a killed node
                // does not send it.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(Error::other)?;
        }
    }
}

impl<S: Write> Write for Stream<S> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.write(bytes);
        };
        send(tls, &mut self.socket)?;
        let taken = tls.writer().write(bytes)?;
        send(tls, &mut self.socket)?;
        if taken == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(taken)
    }

    /// Writes buffered output. Any output that the socket does not accept stays buffered for the
    /// next call.
    fn flush(&mut self) -> Result<()> {
        match &mut self.tls {
            Some(tls) => send(tls, &mut self.socket),
            None => Ok(()),
        }
    }
}
