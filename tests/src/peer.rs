//! Raw HTTP connections, for tests that decide when each byte is sent.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::{PATIENCE, eventually};

/// The end of a chunked body.
pub const LAST_CHUNK: &str = "0\r\n\r\n";

/// One end of a connection.
#[derive(Debug)]
pub struct Peer(BufReader<TcpStream>);

impl Peer {
    /// Wraps a connection.
    pub fn new(stream: TcpStream) -> Peer {
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Peer(BufReader::new(stream))
    }

    /// The connection, for writing.
    pub fn socket(&mut self) -> &mut TcpStream {
        self.0.get_mut()
    }

    /// Sends raw text.
    pub fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Sends one chunk of a chunked body.
    pub fn chunk(&mut self, text: &str) {
        self.send(&format!("{:x}\r\n{text}\r\n", text.len()));
    }

    /// Sends a whole response. `head` is its status, and may go on with headers.
    pub fn answer(&mut self, head: &str, body: &str) {
        let framing = format!("connection: close\r\ncontent-length: {}", body.len());
        self.send(&format!("HTTP/1.1 {head}\r\n{framing}\r\n\r\n{body}"));
    }

    /// Reads up to and including `end`.
    #[track_caller]
    pub fn until(&mut self, end: &str) -> String {
        let (mut bytes, last) = (Vec::new(), *end.as_bytes().last().unwrap());
        while !bytes.ends_with(end.as_bytes()) {
            let count = self.0.read_until(last, &mut bytes).unwrap();
            assert!(
                count > 0,
                "no {end:?} in {:.900}",
                String::from_utf8_lossy(&bytes)
            );
        }
        String::from_utf8(bytes).unwrap()
    }

    /// Reads until the other end closes the connection.
    #[track_caller]
    pub fn until_closed(mut self) -> String {
        let mut text = String::new();
        if let Err(error) = self.0.read_to_string(&mut text) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
        text
    }
}

/// An endpoint that the test answers for.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    /// The URL to allow and to request.
    pub url: String,
}

impl Listener {
    /// Listens on a free port.
    pub fn bind() -> Listener {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}/v1", listener.local_addr().unwrap());
        Listener { listener, url }
    }

    /// The next connection, and the head of its request.
    pub fn accept(&self) -> (Peer, String) {
        let mut peer = Peer::new(eventually("a request", || self.listener.accept().ok()).0);
        let head = peer.until("\r\n\r\n");
        (peer, head)
    }

    /// Fails if a connection is waiting.
    #[track_caller]
    pub fn assert_idle(&self) {
        assert!(self.listener.accept().is_err(), "an unexpected request");
    }
}
