//! A RESP client that preserves the exact wire type of each reply. For example, it distinguishes
//! the three kinds of nil.

use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use tests::resp::encode;

/// A reply. Each variant carries its RESP type byte.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Nil(u8),
    Scalar(u8, Vec<u8>),
    /// An aggregate's type byte and items. A map's items are alternating keys and values.
    Aggregate(u8, Vec<Value>),
}

impl Value {
    /// The items of an aggregate, or else the value itself.
    pub(super) fn items(&self) -> &[Value] {
        match self {
            Value::Aggregate(_, items) => items,
            other => std::slice::from_ref(other),
        }
    }

    pub(super) fn bulk(&self) -> Option<&[u8]> {
        match self {
            Value::Scalar(b'$', bytes) => Some(bytes),
            _ => None,
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Value::Nil(kind) => write!(f, "{}nil", char::from(*kind)),
            Value::Scalar(kind, bytes) => {
                write!(f, "{}{}", char::from(*kind), bytes.escape_ascii())
            }
            Value::Aggregate(kind, items) => write!(f, "{}{items:?}", char::from(*kind)),
        }
    }
}

pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(BufReader::new(stream))
    }

    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Value {
        self.0.get_mut().write_all(&encode(words)).unwrap();
        self.read()
    }

    fn read(&mut self) -> Value {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line).unwrap();
        let (&kind, rest) = line.strip_suffix(b"\r\n").unwrap().split_first().unwrap();
        let length = || str::from_utf8(rest).unwrap().parse::<usize>().unwrap();
        match (kind, rest) {
            (b'_', _) | (b'$' | b'*', b"-1") => Value::Nil(kind),
            (b'$', _) => {
                let mut bytes = vec![0; length() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes.truncate(length());
                Value::Scalar(kind, bytes)
            }
            (b'*' | b'~' | b'%', _) => {
                let items = if kind == b'%' { 2 * length() } else { length() };
                Value::Aggregate(kind, (0..items).map(|_| self.read()).collect())
            }
            // Trim trailing whitespace from errors, as the host does. Otherwise an error that ends
            // with an empty argument would differ between Redis and the host.
            (b'-', _) => Value::Scalar(kind, rest.trim_ascii_end().to_vec()),
            _ => Value::Scalar(kind, rest.to_vec()),
        }
    }
}
