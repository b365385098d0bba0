//! A RESP connection to a target node, with or without TLS.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Connection, IntoConnectionInfo, Parser, RedisResult, Value};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::wire;

/// A RESP connection to a node. TLS connections use rustls directly, because the `redis` crate can
/// verify a certificate only against the address that it connects to.
pub(super) enum Link {
    Plain(Box<Connection>),
    Tls(Box<(StreamOwned<ClientConnection, TcpStream>, Parser)>),
}

impl Link {
    pub(super) fn open(
        address: SocketAddr,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> RedisResult<Link> {
        let Some(config) = tls else {
            let to = (address.ip().to_string(), address.port()).into_connection_info()?;
            return Ok(Link::Plain(Box::new(wire::connect(to, timeout)?)));
        };
        let socket = TcpStream::connect_timeout(&address, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let session = ClientConnection::new(Arc::clone(config), address.ip().into());
        let stream = StreamOwned::new(session.map_err(io::Error::other)?, socket);
        Ok(Link::Tls(Box::new((stream, Parser::new()))))
    }

    /// Runs one command, and treats an error reply as a failure.
    pub(super) fn query(&mut self, command: &Cmd) -> RedisResult<Value> {
        self.send([command])?;
        self.receive(1)?.pop().unwrap_or_default().extract_error()
    }

    /// Sends commands without waiting for their replies.
    pub(super) fn send<'a>(
        &mut self,
        commands: impl IntoIterator<Item = &'a Cmd>,
    ) -> RedisResult<()> {
        match self {
            Link::Plain(connection) => wire::send(connection, commands),
            Link::Tls(link) => {
                let bytes: Vec<u8> = commands
                    .into_iter()
                    .flat_map(Cmd::get_packed_command)
                    .collect();
                link.0.write_all(&bytes)?;
                Ok(link.0.flush()?)
            }
        }
    }

    /// Reads `count` replies. Error replies are returned as values.
    pub(super) fn receive(&mut self, count: usize) -> RedisResult<Vec<Value>> {
        match self {
            Link::Plain(connection) => wire::receive(connection, count),
            Link::Tls(link) => {
                let (stream, parser) = &mut **link;
                (0..count)
                    .map(|_| parser.parse_value(&mut *stream))
                    .collect()
            }
        }
    }
}
