//! A minimal RESP client that sends raw bytes and preserves the wire type of each reply.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;

/// Version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol that a new connection uses by default.
    Resp2,
    /// The protocol after `HELLO 3`.
    Resp3,
}

/// A RESP reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A simple string (`+`).
    Simple(String),
    /// An error (`-`), including its code.
    Error(String),
    /// An integer (`:`).
    Int(i64),
    /// A bulk string (`$`).
    Bulk(Vec<u8>),
    /// A big number (`(`).
    Big(String),
    /// A verbatim string (`=`), without its format.
    Text(String),
    /// RESP3 null, or RESP2's null bulk string or null array.
    Nil,
    /// An array (`*`).
    Array(Vec<Reply>),
    /// A map (`%`).
    Map(Vec<(Reply, Reply)>),
    /// A set (`~`).
    Set(Vec<Reply>),
    /// A boolean (`#`).
    Bool(bool),
}

impl Reply {
    /// The simple string reply `+OK`.
    pub fn ok() -> Reply {
        Reply::Simple("OK".into())
    }

    /// The elements of an array or set reply.
    pub fn items(self) -> Vec<Reply> {
        match self {
            Reply::Array(items) | Reply::Set(items) => items,
            other => panic!("not an array: {other:?}"),
        }
    }

    /// The value for `key` in a map, or in the flat array that RESP2 uses for maps.
    pub fn at(&self, key: &str) -> Option<&Reply> {
        let is = |found: &Reply| *found == Reply::from(key) || *found == Reply::Simple(key.into());
        match self {
            Reply::Map(pairs) => pairs
                .iter()
                .find(|(found, _)| is(found))
                .map(|(_, value)| value),
            Reply::Array(items) => items
                .as_chunks::<2>()
                .0
                .iter()
                .find(|[found, _]| is(found))
                .map(|[_, value]| value),
            other => panic!("not a map: {other:?}"),
        }
    }

    /// The text of a string or error reply.
    pub fn text(&self) -> String {
        match self {
            Reply::Bulk(bytes) => String::from_utf8(bytes.clone()).expect("UTF-8"),
            Reply::Simple(text) | Reply::Error(text) | Reply::Text(text) | Reply::Big(text) => {
                text.clone()
            }
            other => panic!("not a string: {other:?}"),
        }
    }

    /// The value of an integer reply.
    pub fn int(&self) -> i64 {
        match self {
            Reply::Int(number) => *number,
            other => panic!("not an integer: {other:?}"),
        }
    }

    /// Whether the reply is an error with this code.
    pub fn is_error(&self, code: &str) -> bool {
        matches!(self, Reply::Error(text) if text.split(' ').next() == Some(code))
    }
}

impl From<&str> for Reply {
    fn from(text: &str) -> Reply {
        Reply::Bulk(text.into())
    }
}

impl From<i64> for Reply {
    fn from(number: i64) -> Reply {
        Reply::Int(number)
    }
}

impl<const N: usize> From<[&str; N]> for Reply {
    fn from(items: [&str; N]) -> Reply {
        Reply::Array(items.map(Reply::from).into())
    }
}

/// Encodes a command as a RESP array.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        let word = word.as_ref();
        out.extend(format!("${}\r\n", word.len()).bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// Encodes a command given as space-separated arguments.
pub fn line(words: &str) -> Vec<u8> {
    encode(&words.split(' ').collect::<Vec<_>>())
}

/// A connection.
pub struct Client {
    reader: BufReader<TcpStream>,
}

impl Client {
    /// Creates a client that uses `stream`.
    pub fn new(stream: TcpStream) -> Client {
        Client {
            reader: BufReader::new(stream),
        }
    }

    /// Switches the connection to RESP2 or RESP3, using `HELLO`.
    pub fn switch(&mut self, protocol: Protocol) {
        let number = match protocol {
            Protocol::Resp2 => "2",
            Protocol::Resp3 => "3",
        };
        let reply = self.call(&["HELLO", number]);
        assert!(reply.at("server").is_some(), "{reply:?}");
    }

    /// Runs one command.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Reply {
        self.send(&encode(words));
        self.reply()
    }

    /// Runs one command given as space-separated arguments.
    pub fn run(&mut self, words: &str) -> Reply {
        self.send(&line(words));
        self.reply()
    }

    /// Sends all commands at once, and then reads one reply for each.
    pub fn pipeline(&mut self, commands: &[Vec<u8>]) -> Vec<Reply> {
        self.send(&commands.concat());
        commands.iter().map(|_| self.reply()).collect()
    }

    /// Sends bytes.
    pub fn send(&mut self, bytes: &[u8]) {
        self.reader
            .get_mut()
            .write_all(bytes)
            .expect("the request is written");
    }

    /// The underlying TCP stream.
    pub fn stream(&self) -> &TcpStream {
        self.reader.get_ref()
    }

    /// Waits for a reply.
    pub fn reply(&mut self) -> Reply {
        self.try_reply().expect("the node answers")
    }

    /// Waits for a reply. Returns `None` if the node closed the connection.
    pub fn try_reply(&mut self) -> Option<Reply> {
        match self.read() {
            Ok(reply) => Some(reply),
            Err(error) => match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => None,
                _ => panic!("no answer: {error}"),
            },
        }
    }

    /// Runs one command on a node that may crash or stop meanwhile. After an error, the outcome is
    /// unknown and the connection is unusable.
    ///
    /// # Errors
    /// The connection broke or timed out.
    pub fn attempt(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Reply> {
        self.reader.get_mut().write_all(&encode(words))?;
        self.read()
    }

    fn read(&mut self) -> io::Result<Reply> {
        Reply::read(&mut self.reader)
    }
}

impl Reply {
    /// Reads one reply.
    ///
    /// # Errors
    /// Any error from reading `input`, or [`ErrorKind::UnexpectedEof`] if the reply is truncated.
    pub fn read(input: &mut impl BufRead) -> io::Result<Reply> {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line)?;
        let line = line.strip_suffix(b"\r\n");
        let line = line.ok_or(ErrorKind::UnexpectedEof)?;
        let text = String::from_utf8_lossy(line).into_owned();
        let (kind, rest) = text.split_at_checked(1).expect("a reply has a type byte");
        let number = || {
            rest.parse::<i64>()
                .unwrap_or_else(|_| panic!("not an integer: {text:?}"))
        };
        Ok(match kind {
            "+" => Reply::Simple(rest.into()),
            "-" => Reply::Error(rest.into()),
            ":" => Reply::Int(number()),
            "(" => Reply::Big(rest.into()),
            "_" => Reply::Nil,
            "#" => Reply::Bool(rest == "t"),
            "$" | "=" => match usize::try_from(number()) {
                Err(_) => Reply::Nil,
                Ok(length) => Reply::bulk(input, kind, length)?,
            },
            "*" | "~" | ">" => match usize::try_from(number()) {
                Err(_) => Reply::Nil,
                Ok(length) => {
                    let items = (0..length).map(|_| Reply::read(input));
                    let items = items.collect::<io::Result<_>>()?;
                    match kind {
                        "~" => Reply::Set(items),
                        _ => Reply::Array(items),
                    }
                }
            },
            "%" => {
                let length = usize::try_from(number()).unwrap_or(0);
                let pair = |_| Ok((Reply::read(input)?, Reply::read(input)?));
                Reply::Map((0..length).map(pair).collect::<io::Result<_>>()?)
            }
            _ => panic!("invalid RESP reply: {text:?}"),
        })
    }

    fn bulk(input: &mut impl BufRead, kind: &str, length: usize) -> io::Result<Reply> {
        let mut bytes = vec![0; length + 2];
        input.read_exact(&mut bytes)?;
        assert!(bytes.ends_with(b"\r\n"), "bulk string lacks its CRLF");
        bytes.truncate(length);
        Ok(match kind {
            "$" => Reply::Bulk(bytes),
            _ => Reply::Text(String::from_utf8(bytes.split_off(4)).expect("UTF-8")),
        })
    }
}
