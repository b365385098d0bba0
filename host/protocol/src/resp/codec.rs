//! Parses requests in a connection's read buffer, without copying them.
//!
//! Implements the request grammar (multibulk and inline) and its limits, which are checked before
//! anything is allocated. The parser does no I/O and keeps no state between calls: the same bytes
//! give the same requests however they are chunked. Accepted input and error texts follow Redis
//! 7.0, except that the two bytes after a length or an argument must be CR and LF, where Redis
//! skips any two.

mod inline;

use std::ops::Range;

use super::write;

/// Redis' maximum argument length (`proto-max-bulk-len`). A larger length is a protocol error
/// rather than `TOOBIG`.
const BULK_MAX: i64 = 512 * 1024 * 1024;

/// Size in bytes of the shortest argument on the wire: `$0`, CR LF, CR LF.
const ARGUMENT_MIN: usize = 6;

/// A request's first bytes that can hold the name of a command.
const NAME_WITHIN: usize = 128;

/// Default maximum size of a whole request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;

/// Size limits of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum bytes of one argument; exceeding it gives `TOOBIG`.
    pub arg_bytes_max: usize,
    /// Maximum number of arguments, including the command name; exceeding it gives `TOOBIG`.
    pub args_max: usize,
    /// Maximum bytes of an inline request without its line end; exceeding it gives
    /// `Protocol error: too big inline request`.
    pub inline_bytes_max: usize,
    /// Maximum bytes of a whole request on the wire; exceeding it gives `TOOBIG`.
    pub request_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            arg_bytes_max: 1 << 20,
            args_max: 1024,
            inline_bytes_max: 64 << 10,
            request_bytes_max: REQUEST_BYTES_MAX,
        }
    }
}

/// The name of the multibulk request at the start of `buffer`, if it has arrived.
#[doc(hidden)]
pub fn command_name(buffer: &[u8]) -> Option<&[u8]> {
    let start = buffer
        .strip_prefix(b"*")?
        .get(..NAME_WITHIN.min(buffer.len() - 1))?;
    let mut lines = start.split_inclusive(|byte| *byte == b'\n');
    lines.nth(2)?.strip_suffix(b"\r\n")
}

/// Whether a multibulk request with an acceptable count ends before its [`command_name`].
#[doc(hidden)]
pub fn lacks_name(buffer: &[u8]) -> bool {
    let line = |nth| buffer.split(|byte| *byte == b'\r').nth(nth);
    let count = line(0).and_then(|line| super::wire::integer(line.strip_prefix(b"*")?));
    let lines = buffer.iter().filter(|byte| **byte == b'\n');
    let is_short = |line: &[u8]| line.len() <= b"\n$99".len();
    buffer.len() < NAME_WITHIN
        && count.is_some_and(|count| count <= u16::MAX.into())
        && line(1).is_none_or(is_short)
        && lines.count() < 3
}

/// What [`parse`] found at the front of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A complete request. An empty line, `*0` or `*-1` has no arguments and gets no reply.
    Complete {
        /// The number of bytes that the request occupies in the buffer.
        consumed: usize,
    },
    /// The buffer ends before the request does.
    Incomplete {
        /// The buffer length to wait for before parsing again. It always exceeds the current
        /// length. If an argument has been partly received, this length covers the rest of that
        /// argument.
        needed: usize,
    },
}

/// A malformed or oversized request. Answer with [`Self::reply`], and close the connection unless
/// the request can be skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// `*` is not followed by a decimal number and CR LF, or the number is out of range.
    #[error("invalid multibulk length")]
    MultibulkLength,
    /// `$` is not followed by a decimal number and CR LF, or the number is negative or too large.
    #[error("invalid bulk length")]
    BulkLength,
    /// An argument starts with the given byte instead of `$`.
    #[error("expected '$', got '{}'", printable(*.0))]
    ExpectedDollar(u8),
    /// An argument is longer than its declared length.
    #[error("expected CRLF after an argument")]
    ExpectedCrlf,
    /// A line that is longer than `inline_bytes_max`.
    #[error("too big inline request")]
    InlineTooBig,
    /// A quote is not closed, or its closing quote is in the middle of a word.
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The request is well formed but exceeds a size limit.
    #[error(transparent)]
    TooBig(#[from] TooBig),
}

/// A request that exceeds one of the [`Limits`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooBig {
    /// An argument exceeds `arg_bytes_max`.
    #[error("an argument is {bytes} bytes long, but the limit is {max} (value_bytes_max)")]
    Argument {
        /// The length of the argument.
        bytes: usize,
        /// The size limit of an argument, in bytes.
        max: usize,
    },
    /// The number of arguments exceeds `args_max`.
    #[error("the request has {count} arguments, but the limit is {max} (args_max)")]
    Arguments {
        /// The number of arguments. For an inline request, only those read before parsing stopped
        /// are counted.
        count: usize,
        /// The maximum number of arguments.
        max: usize,
    },
    /// The request exceeds `request_bytes_max`.
    #[error("the request has at least {bytes} bytes, but the limit is {max}")]
    Request {
        /// A lower bound on the request's size.
        bytes: usize,
        /// The size limit in bytes.
        max: usize,
    },
}

impl ProtocolError {
    /// Appends the error reply. After `-TOOBIG …`, [`Skip`] can find the next request; after
    /// `-ERR Protocol error: …` the stream cannot be resynchronized.
    pub fn reply(&self, out: &mut Vec<u8>) {
        match self {
            Self::TooBig(big) => write::error(out, "TOOBIG", &big.to_string()),
            _ => write::error(out, "ERR", &format!("Protocol error: {self}")),
        }
    }
}

fn printable(byte: u8) -> char {
    if byte.is_ascii_graphic() {
        char::from(byte)
    } else {
        '?'
    }
}

/// The argument positions of the most recently parsed request. Reused across requests, so that a
/// connection allocates once.
#[derive(Clone, Debug, Default)]
pub struct Args {
    spans: Vec<Range<usize>>,
    /// The unquoted arguments of an inline request. They are stored here because removing the
    /// quotes makes them differ from the bytes in the buffer.
    unquoted: Vec<u8>,
    inline: bool,
}

impl Args {
    /// The byte ranges of the arguments in the parsed buffer. `None` for an inline request, whose
    /// unquoted arguments are stored separately.
    pub fn spans(&self) -> Option<&[Range<usize>]> {
        (!self.inline).then_some(&self.spans)
    }

    /// Returns the parsed arguments. `buf` is the buffer that was parsed, and must still start with
    /// the request.
    pub fn of<'a>(&'a self, buf: &'a [u8]) -> Words<'a> {
        Words {
            spans: &self.spans,
            bytes: if self.inline { &self.unquoted } else { buf },
        }
    }

    fn clear(&mut self) {
        self.spans.clear();
        self.unquoted.clear();
        self.inline = false;
    }
}

/// The arguments of one request, starting with the command name.
#[derive(Clone, Copy, Debug)]
pub struct Words<'a> {
    spans: &'a [Range<usize>],
    bytes: &'a [u8],
}

impl<'a> Words<'a> {
    /// Creates an argument list in which each argument is one of the `spans` of `bytes`.
    pub fn new(spans: &'a [Range<usize>], bytes: &'a [u8]) -> Self {
        Words { spans, bytes }
    }

    /// Number of arguments, including the command name.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether the request is empty and needs no reply.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The argument at `position`; 0 is the command name.
    pub fn get(&self, position: usize) -> Option<&'a [u8]> {
        self.bytes.get(self.spans.get(position)?.clone())
    }

    /// All arguments in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let bytes = self.bytes;
        self.spans
            .iter()
            .map(move |span| bytes.get(span.clone()).unwrap_or_default())
    }

    /// The arguments after the first `count`, for commands that wrap another command.
    #[must_use]
    pub fn skip(&self, count: usize) -> Words<'a> {
        Words {
            spans: self.spans.get(count..).unwrap_or_default(),
            bytes: self.bytes,
        }
    }

    /// All arguments as slices.
    pub fn to_vec(&self) -> Vec<&'a [u8]> {
        self.iter().collect()
    }
}

/// Parses one request at the front of `buf` and stores its arguments in `args`.
///
/// After an error or [`Progress::Incomplete`], the contents of `args` are unspecified.
pub fn parse(buf: &[u8], limits: &Limits, args: &mut Args) -> Result<Progress, ProtocolError> {
    args.clear();
    match buf.first() {
        None => Ok(Progress::Incomplete { needed: 1 }),
        Some(b'*') => multibulk(buf, limits, &mut args.spans),
        Some(_) => inline::parse(buf, limits, args),
    }
}

fn multibulk(
    buf: &[u8],
    limits: &Limits,
    spans: &mut Vec<Range<usize>>,
) -> Result<Progress, ProtocolError> {
    let (count, mut at) = match header(buf, 1) {
        Header::Number { value, next } if value <= i64::from(i32::MAX) => (value, next),
        Header::Partial => {
            return Ok(Progress::Incomplete {
                needed: buf.len() + 1,
            });
        }
        _ => return Err(ProtocolError::MultibulkLength),
    };
    // As in Redis, a negative count means a request without arguments.
    let count = usize::try_from(count).unwrap_or(0);
    if count > limits.args_max {
        let max = limits.args_max;
        return Err(TooBig::Arguments { count, max }.into());
    }
    check_request_size(at + count * ARGUMENT_MIN, limits)?;
    for left in (0..count).rev() {
        let partial = Progress::Incomplete {
            needed: buf.len() + 1,
        };
        match buf.get(at) {
            Some(b'$') => {}
            Some(other) => return Err(ProtocolError::ExpectedDollar(*other)),
            None => return Ok(partial),
        }
        let (bytes, start) = match header(buf, at + 1) {
            Header::Number { value, next } if (0..=BULK_MAX).contains(&value) => (value, next),
            Header::Partial => return Ok(partial),
            _ => return Err(ProtocolError::BulkLength),
        };
        let bytes = usize::try_from(bytes).map_err(|_| ProtocolError::BulkLength)?;
        if bytes > limits.arg_bytes_max {
            let max = limits.arg_bytes_max;
            return Err(TooBig::Argument { bytes, max }.into());
        }
        let end = start + bytes;
        check_request_size(end + 2 + left * ARGUMENT_MIN, limits)?;
        match buf.get(end..end + 2) {
            Some(b"\r\n") => {}
            Some(_) => return Err(ProtocolError::ExpectedCrlf),
            None => return Ok(Progress::Incomplete { needed: end + 2 }),
        }
        spans.push(start..end);
        at = end + 2;
    }
    Ok(Progress::Complete { consumed: at })
}

/// Skips an oversized request without buffering it, so that the connection can continue.
#[derive(Debug, Default)]
pub struct Skip {
    /// Number of arguments left to skip; `None` until the request's header is read.
    arguments: Option<usize>,
    /// Bytes left to skip of the current argument, including its line end.
    bytes: usize,
}

impl Skip {
    /// Starts skipping the request at the front of `buf`. `None` for an inline request, whose end
    /// cannot be known.
    pub fn over(buf: &[u8]) -> Option<Skip> {
        buf.starts_with(b"*").then(Skip::default)
    }

    /// Consumes the part of the request that is in `buf`. Returns the bytes consumed, and whether
    /// the request has ended.
    pub fn feed(&mut self, buf: &[u8]) -> Result<(usize, bool), ProtocolError> {
        let mut at = 0;
        loop {
            let here = self.bytes.min(buf.len() - at);
            at += here;
            self.bytes -= here;
            let (kind, error) = match self.arguments {
                _ if self.bytes > 0 => return Ok((at, false)),
                Some(0) => return Ok((at, true)),
                Some(_) => (b'$', ProtocolError::BulkLength),
                None => (b'*', ProtocolError::MultibulkLength),
            };
            match buf.get(at) {
                None => return Ok((at, false)),
                Some(found) if *found != kind => return Err(error),
                Some(_) => {}
            }
            let (number, next) = match header(buf, at + 1) {
                Header::Number { value, next } => {
                    (usize::try_from(value).map_err(|_| error)?, next)
                }
                Header::Partial => return Ok((at, false)),
                Header::Malformed => return Err(error),
            };
            at = next;
            match &mut self.arguments {
                None => self.arguments = Some(number),
                Some(left) => {
                    *left -= 1;
                    self.bytes = number.saturating_add(2);
                }
            }
        }
    }
}

/// Refuses a request if `bytes`, a lower bound on its size, exceeds the limit. This happens before
/// any buffer grows for the request.
///
/// The parser calls this whenever the lower bound rises, even before the bytes arrive. The error
/// therefore does not depend on how the input is chunked.
fn check_request_size(bytes: usize, limits: &Limits) -> Result<(), TooBig> {
    let max = limits.request_bytes_max;
    if bytes > max {
        return Err(TooBig::Request { bytes, max });
    }
    Ok(())
}

enum Header {
    Number { value: i64, next: usize },
    Partial,
    Malformed,
}

/// Parses the decimal number at `at`, ended by CR LF. As strict as Redis: no plus sign, leading
/// zeros or whitespace.
fn header(buf: &[u8], at: usize) -> Header {
    let rest = buf.get(at..).unwrap_or_default();
    let negative = rest.first() == Some(&b'-');
    let digits = rest.get(usize::from(negative)..).unwrap_or_default();
    let mut value: i64 = 0;
    for (position, byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' if position == 0 || value != 0 => {
                let digit = i64::from(byte - b'0');
                match value
                    .checked_mul(10)
                    .and_then(|tens| tens.checked_add(digit))
                {
                    Some(sum) => value = sum,
                    None => return Header::Malformed,
                }
            }
            b'\r' if position > 0 && !(negative && value == 0) => {
                return match digits.get(position + 1) {
                    Some(b'\n') => Header::Number {
                        value: if negative { -value } else { value },
                        next: at + usize::from(negative) + position + 2,
                    },
                    Some(_) => Header::Malformed,
                    None => Header::Partial,
                };
            }
            _ => return Header::Malformed,
        }
    }
    Header::Partial
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
