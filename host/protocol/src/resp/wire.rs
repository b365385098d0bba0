//! Validates and converts guest replies, each of which must be one RESP3 value.
//!
//! Guests are untrusted. [`check`] refuses anything but exactly one value of the types below, and
//! all later steps rely on that; nothing is allocated before it has passed. A value is read as a
//! flat sequence of tokens (aggregates in pre-order), so neither checking nor converting recurses.
//!
//! Types: `_ # : , ( + $ = - * % ~`. No attributes, pushes, streamed values, blob errors or RESP2
//! nulls.

use smallvec::SmallVec;

use super::{Protocol, write};

/// How deep aggregates may nest.
pub const DEPTH_MAX: usize = 32;

/// Size in bytes of the shortest value on the wire, which is a null.
const VALUE_MIN: usize = 3;

/// Size limits of one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyLimits {
    /// The maximum encoded size of a reply, in bytes.
    pub bytes_max: usize,
    /// Maximum number of values, counting aggregates and their members.
    pub values_max: usize,
}

impl Default for ReplyLimits {
    fn default() -> Self {
        Self {
            bytes_max: 256 << 20,
            values_max: 4 << 20,
        }
    }
}

/// An invalid guest reply, which the host does not forward. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// The reply ends in the middle of a value.
    #[error("reply ends in the middle of a value")]
    Truncated,
    /// The reply has extra bytes after its value. Contains the number of extra bytes.
    #[error("reply has {0} extra bytes after its value")]
    Trailing(usize),
    /// The type byte is unknown, or not allowed in guest replies.
    #[error("reply contains the invalid type byte {0:#04x}")]
    Kind(u8),
    /// The value is malformed for its type.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// Aggregates nest deeper than [`DEPTH_MAX`].
    #[error("reply is nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    /// The reply has more than `values_max` values.
    #[error("reply has more than {0} values")]
    TooMany(usize),
    /// The reply is longer than `bytes_max`.
    #[error("the reply has {bytes} bytes, but the limit is {max}")]
    TooLong {
        /// The length of the reply.
        bytes: usize,
        /// The maximum length of a reply, in bytes.
        max: usize,
    },
}

/// One scalar value, or the header of an aggregate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'a> {
    Nil,
    Bool(bool),
    Int(i64),
    /// The number and its original text.
    Double(f64, &'a str),
    BigNumber(&'a str),
    Simple(&'a str),
    Bulk(&'a [u8]),
    Verbatim([u8; 3], &'a str),
    Error(&'a str, &'a str),
    /// Number of members.
    Array(usize),
    /// The number of key-value pairs in a map.
    Map(usize),
    /// Number of members.
    Set(usize),
}

/// Reads the first token of `bytes` and returns what follows it.
pub(super) fn token(bytes: &[u8]) -> Result<(Token<'_>, &[u8]), ReplyError> {
    let (kind, rest) = bytes.split_first().ok_or(ReplyError::Truncated)?;
    match kind {
        b'$' => {
            let (bulk, rest) = counted(rest, "bulk")?;
            return Ok((Token::Bulk(bulk), rest));
        }
        b'=' => {
            let (text, rest) = counted(rest, "verbatim string")?;
            return Ok((verbatim(text)?, rest));
        }
        b'_' | b'#' | b':' | b',' | b'(' | b'+' | b'-' | b'*' | b'%' | b'~' => {}
        other => return Err(ReplyError::Kind(*other)),
    }
    let (line, rest) = line(rest)?;
    let token = match kind {
        b'_' if line.is_empty() => Token::Nil,
        b'_' => return Err(ReplyError::Malformed("null")),
        b'#' => match line {
            b"t" => Token::Bool(true),
            b"f" => Token::Bool(false),
            _ => return Err(ReplyError::Malformed("boolean")),
        },
        b':' => Token::Int(integer(line).ok_or(ReplyError::Malformed("integer"))?),
        b',' => double(line).ok_or(ReplyError::Malformed("double"))?,
        b'(' => big_number(line).ok_or(ReplyError::Malformed("big number"))?,
        b'+' => Token::Simple(text(line, "simple string")?),
        b'-' => error(line)?,
        b'*' => Token::Array(members(line, 1, rest)?),
        b'%' => Token::Map(members(line, 2, rest)?),
        _ => Token::Set(members(line, 1, rest)?),
    };
    Ok((token, rest))
}

impl Token<'_> {
    /// The number of nested values that follow this token, such as the elements of an array.
    fn members(self) -> usize {
        match self {
            Token::Array(members) | Token::Set(members) => members,
            Token::Map(pairs) => pairs.saturating_mul(2),
            _ => 0,
        }
    }

    fn downgrade(self, out: &mut Vec<u8>) {
        let proto = Protocol::Resp2;
        match self {
            Token::Nil => write::nil(out, proto),
            Token::Bool(value) => write::boolean(out, value, proto),
            Token::Int(value) => write::int(out, value),
            Token::Bulk(bytes) => write::bulk(out, bytes),
            Token::Double(_, text) | Token::BigNumber(text) | Token::Verbatim(_, text) => {
                write::bulk(out, text.as_bytes());
            }
            Token::Simple(text) => write::simple(out, text),
            Token::Error(code, message) => write::error(out, code, message),
            Token::Array(members) => write::array(out, members),
            Token::Map(pairs) => write::map(out, pairs, proto),
            Token::Set(members) => write::set(out, members, proto),
        }
    }
}

/// Checks that the bytes are exactly one well-formed RESP3 value within the limits.
pub fn check(resp3: &[u8], limits: &ReplyLimits) -> Result<(), ReplyError> {
    if resp3.len() > limits.bytes_max {
        return Err(ReplyError::TooLong {
            bytes: resp3.len(),
            max: limits.bytes_max,
        });
    }
    // The number of members still expected by each open aggregate, outermost first.
    let mut open: SmallVec<usize, DEPTH_MAX> = SmallVec::new();
    let mut values = 0;
    let mut rest = resp3;
    loop {
        let (token, after) = token(rest)?;
        rest = after;
        values += 1;
        let members = token.members();
        if values > limits.values_max || members > limits.values_max.saturating_sub(values) {
            return Err(ReplyError::TooMany(limits.values_max));
        }
        if members > 0 {
            if open.len() == DEPTH_MAX {
                return Err(ReplyError::TooDeep);
            }
            open.push(members);
            continue;
        }
        // One value is complete. Close each enclosing aggregate that has now received all its
        // members.
        while let Some(remaining) = open.last_mut() {
            *remaining -= 1;
            if *remaining > 0 {
                break;
            }
            open.pop();
        }
        if open.is_empty() {
            break;
        }
    }
    if rest.is_empty() {
        Ok(())
    } else {
        Err(ReplyError::Trailing(rest.len()))
    }
}

/// Appends a validated RESP3 value in the client's protocol. The bytes are copied if both protocols
/// encode the value in the same way. Otherwise RESP3 types are downgraded as Redis does.
///
/// The value must be well formed, or the output is cut short. [`check`] refuses malformed values,
/// and the typed guest interface never produces them.
pub fn transcode(resp3: &[u8], proto: Protocol, out: &mut Vec<u8>) {
    if proto == Protocol::Resp3 || matches!(resp3.first(), Some(b'+' | b':' | b'$' | b'-')) {
        out.extend_from_slice(resp3);
        return;
    }
    downgrade(resp3, out);
}

/// Special RESP2 encodings of a reply, which replace the default conversion from RESP3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resp2Form {
    /// Whether an array of arrays is flattened into one array.
    pub flat_pairs: bool,
    /// Whether nil is encoded as the null array.
    pub null_array: bool,
}

impl Resp2Form {
    /// Like [`transcode`], but applies these special encodings for a RESP2 client.
    #[inline]
    pub fn transcode(self, resp3: &[u8], proto: Protocol, out: &mut Vec<u8>) {
        match resp3.first() {
            Some(b'_') if self.null_array => write::null_array(out, proto),
            Some(b'*') if self.flat_pairs && proto == Protocol::Resp2 => flatten(resp3, out),
            _ => transcode(resp3, proto, out),
        }
    }
}

/// Appends a validated array as RESP2, flattening its inner arrays by one level.
fn flatten(array: &[u8], out: &mut Vec<u8>) {
    let parts = || {
        each_member(array).map(|member| match token(member) {
            Ok((Token::Array(count), members)) => (members, count),
            _ => (member, 1),
        })
    };
    write::array(out, parts().map(|(_, count)| count).sum());
    parts().for_each(|(members, _)| downgrade(members, out));
}

/// Iterates over the encoded members of a validated RESP3 array, set or map.
pub fn each_member(aggregate: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = token(aggregate).map_or(&[][..], |(_, members)| members);
    std::iter::from_fn(move || {
        let (start, mut remaining) = (rest, 1);
        while remaining > 0 {
            let (token, after) = token(rest).ok()?;
            (remaining, rest) = (remaining - 1 + token.members(), after);
        }
        start.get(..start.len() - rest.len())
    })
}

/// Returns the concatenated encodings of a well-formed array's members, and the number of members.
pub fn array_members(resp3: &[u8]) -> Option<(&[u8], usize)> {
    let (Token::Array(count), members) = token(resp3).ok()? else {
        return None;
    };
    check(resp3, &ReplyLimits::default()).ok()?;
    Some((members, count))
}

/// Converts a sequence of validated RESP3 values to RESP2 and appends them to `out`.
pub fn downgrade(resp3: &[u8], out: &mut Vec<u8>) {
    out.reserve(resp3.len());
    let mut rest = resp3;
    while let Ok((token, after)) = token(rest) {
        token.downgrade(out);
        rest = after;
    }
}

/// Splits off a line at CR LF. A lone CR or LF is an error.
fn line(bytes: &[u8]) -> Result<(&[u8], &[u8]), ReplyError> {
    let end = bytes
        .iter()
        .position(|byte| matches!(byte, b'\r' | b'\n'))
        .ok_or(ReplyError::Truncated)?;
    let (line, rest) = bytes.split_at_checked(end).ok_or(ReplyError::Truncated)?;
    Ok((line, after_crlf(rest)?))
}

fn after_crlf(bytes: &[u8]) -> Result<&[u8], ReplyError> {
    match bytes {
        [b'\r', b'\n', rest @ ..] => Ok(rest),
        [] | [b'\r'] => Err(ReplyError::Truncated),
        _ => Err(ReplyError::Malformed("line end")),
    }
}

/// Splits off a length-prefixed byte string.
fn counted<'a>(bytes: &'a [u8], kind: &'static str) -> Result<(&'a [u8], &'a [u8]), ReplyError> {
    let (length, rest) = line(bytes)?;
    let length = natural(length).ok_or(ReplyError::Malformed(kind))?;
    let (content, rest) = rest.split_at_checked(length).ok_or(ReplyError::Truncated)?;
    Ok((content, after_crlf(rest)?))
}

/// Parses the length of an aggregate whose members start at `rest`. Fails if `rest` is too short
/// for that many members, so the result is safe to use as an allocation size.
fn members(line: &[u8], values: usize, rest: &[u8]) -> Result<usize, ReplyError> {
    let count = natural(line).ok_or(ReplyError::Malformed("length of an array, map or set"))?;
    match count.checked_mul(values * VALUE_MIN) {
        Some(bytes) if bytes <= rest.len() => Ok(count),
        _ => Err(ReplyError::Truncated),
    }
}

/// Parses a decimal integer by Redis' rules: no plus sign, no leading zeros, no `-0`.
#[doc(hidden)]
pub fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if !(1..=19).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    if digits.first() == Some(&b'0') && text.len() > 1 {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses an unsigned decimal integer without leading zeros.
fn natural(digits: &[u8]) -> Option<usize> {
    if !matches!(digits, [b'0'] | [b'1'..=b'9', ..]) {
        return None;
    }
    digits.iter().try_fold(0_usize, |number, digit| {
        let digit = digit.checked_sub(b'0').filter(|digit| *digit < 10)?;
        number.checked_mul(10)?.checked_add(usize::from(digit))
    })
}

fn double(line: &[u8]) -> Option<Token<'_>> {
    let text = std::str::from_utf8(line).ok()?;
    let value = match text {
        "inf" => f64::INFINITY,
        "-inf" => f64::NEG_INFINITY,
        "nan" => f64::NAN,
        // Rust's float parser accepts forms that RESP3 forbids (`infinity`, `.5`, `5.`). So check
        // that all characters are allowed, and that a decimal point has a digit on each side.
        _ => {
            let legal = |byte: &u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
            let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
            let point = digits.split_once('.').is_none_or(|(_, fraction)| {
                fraction.starts_with(|first: char| first.is_ascii_digit())
            });
            if !line.iter().all(legal)
                || !digits.starts_with(|c: char| c.is_ascii_digit())
                || !point
            {
                return None;
            }
            text.parse().ok()?
        }
    };
    Some(Token::Double(value, text))
}

fn big_number(line: &[u8]) -> Option<Token<'_>> {
    let digits = line.strip_prefix(b"-").unwrap_or(line);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(Token::BigNumber(std::str::from_utf8(line).ok()?))
}

fn verbatim(content: &[u8]) -> Result<Token<'_>, ReplyError> {
    match content {
        [a, b, c, b':', body @ ..] if [a, b, c].iter().all(|byte| byte.is_ascii_alphanumeric()) => {
            Ok(Token::Verbatim(
                [*a, *b, *c],
                text(body, "verbatim string")?,
            ))
        }
        _ => Err(ReplyError::Malformed("verbatim string")),
    }
}

/// Parses an error line: a machine-readable code, then free text.
fn error(line: &[u8]) -> Result<Token<'_>, ReplyError> {
    let line = text(line, "error")?;
    let (code, message) = line.split_once(' ').unwrap_or((line, ""));
    if !is_code(code) {
        return Err(ReplyError::Malformed("error code"));
    }
    Ok(Token::Error(code, message))
}

/// Error codes that make client libraries redirect or log in again. Guests may not send them.
const RESERVED_CODES: [&str; 3] = ["MOVED", "ASK", "NOAUTH"];

/// Whether `text` is a valid code for a guest's error: upper case, such as `WRONGTYPE`, and not
/// reserved.
pub fn is_code(text: &str) -> bool {
    !RESERVED_CODES.contains(&text)
        && (1..=32).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_uppercase())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

fn text<'a>(bytes: &'a [u8], kind: &'static str) -> Result<&'a str, ReplyError> {
    std::str::from_utf8(bytes).map_err(|_| ReplyError::Malformed(kind))
}

#[cfg(test)]
#[path = "wire_tests.rs"]
mod tests;
