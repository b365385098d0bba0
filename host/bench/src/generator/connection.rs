//! One connection of a generator, which moves on to the next node when it is lost.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Poll, Token};

use super::{Dialer, GeneratorConfig, Stream, Traffic};

/// How long a worker waits after failing to connect to every node.
const RETRY: Duration = Duration::from_millis(100);
/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial size of a connection's input buffer, which grows to fit the largest reply.
const INPUT_BYTES: usize = 16 << 10;

/// Why a connection must be closed: the kind of failure that reports count, and its details.
pub(super) struct Loss(&'static str, String);

fn lost(why: impl ToString) -> Loss {
    Loss("lost", why.to_string())
}

pub(super) struct Connection<T: Traffic> {
    pub(super) client: T::Client,
    link: Link,
    /// An index into [`GeneratorConfig::nodes`].
    node: usize,
    input: Vec<u8>,
    /// Number of bytes of an incomplete reply that are buffered at the start of `input`.
    filled: usize,
    /// Number of consecutive failed connection attempts.
    failed: usize,
}

enum Link {
    Open(Stream<TcpStream>),
    /// A connection attempt is in progress. It started at the given time.
    Opening(Stream<TcpStream>, Duration),
    /// Disconnected; reconnects at the given time.
    Gone(Duration),
}

pub(super) fn register(poll: &Poll, socket: &mut TcpStream, number: usize) -> io::Result<()> {
    let interest = Interest::READABLE | Interest::WRITABLE;
    poll.registry().register(socket, Token(number), interest)
}

impl<T: Traffic> Connection<T> {
    pub(super) fn new(client: T::Client, stream: Stream<TcpStream>, node: usize) -> Self {
        Self {
            client,
            link: Link::Open(stream),
            node,
            input: vec![0; INPUT_BYTES],
            filled: 0,
            failed: 0,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        T::in_flight(&self.client) == 0
    }

    /// Whether the connection is open, with fewer than `limit` requests in flight.
    pub(super) fn has_room(&self, limit: usize) -> bool {
        matches!(self.link, Link::Open(_)) && T::in_flight(&self.client) < limit
    }

    /// Fails if connecting or a reply takes too long. A late reply would match the wrong request.
    pub(super) fn check_time(&self, now: Duration, timeout: Duration) -> Result<(), Loss> {
        match (&self.link, T::waits_since(&self.client)) {
            (_, Some(since)) if now.saturating_sub(since) > timeout => {
                let timeout = humantime::format_duration(timeout);
                Err(Loss("timeout", format!("no answer within {timeout}")))
            }
            (Link::Opening(_, since), _) if now.saturating_sub(*since) > CONNECT_TIMEOUT => {
                Err(lost("cannot connect to the node"))
            }
            _ => Ok(()),
        }
    }

    /// Passes the replies that have arrived to `traffic`.
    pub(super) fn read(
        &mut self,
        event: &Event,
        traffic: &mut T,
        start: Instant,
    ) -> Result<(), Loss> {
        let mut has_more = event.is_readable() || event.is_read_closed();
        while has_more && let Link::Open(stream) = &mut self.link {
            if self.filled == self.input.len() {
                self.input.resize(self.filled * 2, 0);
            }
            self.filled += match stream.read(self.input.get_mut(self.filled..).unwrap_or_default())
            {
                Ok(0) => return Err(lost("the node closed the connection")),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(lost(error)),
            };
            // A read that does not fill the buffer has emptied the socket.
            has_more =
                self.filled == self.input.len() || !stream.reads_all() || event.is_read_closed();
            let arrived = self.input.get(..self.filled).unwrap_or_default();
            let taken = traffic.receive(&mut self.client, arrived, start.elapsed());
            let taken = taken.map_err(|error| Loss("malformed", error.to_string()))?;
            self.input.copy_within(taken..self.filled, 0);
            self.filled -= taken;
        }
        Ok(())
    }

    /// Writes as much as the socket accepts, and leaves the rest for the next writable event.
    pub(super) fn flush(&mut self) -> Result<(), Loss> {
        let Link::Open(stream) = &mut self.link else {
            return Ok(());
        };
        let output = T::output(&mut self.client);
        while !output.is_empty() {
            match stream.write(output) {
                Ok(written) => drop(output.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(lost(error)),
            }
        }
        stream.flush().map_err(lost)
    }

    /// Drops the socket, fails the requests in flight, and turns to the next node.
    pub(super) fn close(
        &mut self,
        loss: Loss,
        traffic: &mut T,
        nodes: &[SocketAddr],
        now: Duration,
    ) {
        let Loss(kind, mut detail) = loss;
        if let Some(node) = nodes.get(self.node) {
            detail = format!("{node}: {detail}");
        }
        traffic.lose(&mut self.client, kind, &detail);
        self.filled = 0;
        self.node = (self.node + 1) % nodes.len().max(1);
        self.failed += 1;
        // Try the next node immediately. Pause only after connecting has failed for every node.
        let pauses = self.failed.is_multiple_of(nodes.len().max(1));
        self.link = Link::Gone(if pauses { now + RETRY } else { now });
    }

    /// Begins to connect, if the connection is closed and its pause is over.
    pub(super) fn reconnect(
        &mut self,
        config: &GeneratorConfig,
        poll: &Poll,
        number: usize,
        now: Duration,
    ) {
        if matches!(self.link, Link::Gone(at) if at <= now)
            && let Some(node) = config.nodes.get(self.node)
        {
            let made = TcpStream::connect(*node).and_then(|mut socket| {
                register(poll, &mut socket, number)?;
                Stream::new(socket, *node, config.dialer.tls.as_ref())
            });
            self.link = made.map_or(Link::Gone(now + RETRY), |stream| Link::Opening(stream, now));
        }
    }

    /// Logs in, if a connection attempt has succeeded.
    pub(super) fn finish_opening(&mut self, event: &Event, dialer: &Dialer) -> Result<(), Loss> {
        let Link::Opening(stream, _) = &mut self.link else {
            return Ok(());
        };
        let error = stream.socket.take_error().map_err(lost)?;
        match error.map_or_else(|| stream.socket.peer_addr(), Err) {
            Err(error) if error.kind() == ErrorKind::NotConnected && !event.is_error() => {
                return Ok(());
            }
            outcome => outcome.map_err(lost)?,
        };
        // Disable Nagle's algorithm. Errors are ignored, because a failure only adds latency.
        let _ = stream.socket.set_nodelay(true);
        stream.log_in(dialer.login.as_deref()).map_err(lost)?;
        if let Link::Opening(stream, _) = std::mem::replace(&mut self.link, Link::Gone(RETRY)) {
            (self.link, self.failed) = (Link::Open(stream), 0);
        }
        Ok(())
    }
}
