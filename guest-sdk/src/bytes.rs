//! The byte string type of stored values and replies, and integer parsing.

use std::fmt;
use std::ops::{Deref, Range};
use std::rc::Rc;

use crate::{Error, Result};

/// A byte string that is cheap to move: a value from [`store::get`](crate::store::get) goes into a
/// reply without being copied.
///
/// It may be a slice of a larger shared buffer. To keep it in a vnode's fields, call
/// [`into_vec`](Self::into_vec); otherwise the whole buffer stays allocated.
#[derive(Clone)]
pub struct Bytes(Form);

impl Default for Bytes {
    fn default() -> Bytes {
        Bytes(Form::Owned(Vec::new()))
    }
}

#[derive(Clone)]
enum Form {
    Owned(Vec<u8>),
    Part(Rc<Vec<u8>>, Range<usize>),
}

impl Bytes {
    pub(crate) fn part(buffer: &Rc<Vec<u8>>, range: Range<usize>) -> Self {
        Self(Form::Part(Rc::clone(buffer), range))
    }

    /// Converts into an owned vector, copying if the bytes are part of a shared buffer.
    pub fn into_vec(self) -> Vec<u8> {
        match self.0 {
            Form::Owned(bytes) => bytes,
            Form::Part(..) => self.to_vec(),
        }
    }

    /// Parses the bytes as a decimal integer, by Redis' rules.
    pub fn int(&self) -> Result<i64> {
        integer(self)
    }

    /// Returns the bytes as UTF-8 text, or an error if they are invalid.
    pub fn text(&self) -> Result<&str> {
        std::str::from_utf8(self).map_err(|_| Error::err("value is not UTF-8 text"))
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Owned(bytes) => bytes,
            Form::Part(buffer, range) => buffer.get(range.clone()).unwrap_or_default(),
        }
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Form::Owned(bytes))
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        bytes.to_vec().into()
    }
}

impl<const N: usize> From<&[u8; N]> for Bytes {
    fn from(bytes: &[u8; N]) -> Self {
        bytes.to_vec().into()
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

impl From<Bytes> for Vec<u8> {
    fn from(bytes: Bytes) -> Self {
        bytes.into_vec()
    }
}

impl<T: AsRef<[u8]> + ?Sized> PartialEq<T> for Bytes {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl Eq for Bytes {}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

/// Parses a decimal integer in canonical form only, so `+1`, `01` and ` 1` are rejected.
pub(crate) fn integer(digits: &[u8]) -> Result<i64> {
    let (negative, rest) = match digits {
        [b'-', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    match rest {
        [b'0'] if !negative => return Ok(0),
        [] | [b'0', ..] => return Err(Error::not_an_integer()),
        _ => {}
    }
    let mut number: i64 = 0;
    for digit in rest {
        let digit = i64::from(digit.wrapping_sub(b'0'));
        if digit > 9 {
            return Err(Error::not_an_integer());
        }
        // Accumulate as a negative number, because `i64::MIN` has no positive counterpart.
        number = number
            .checked_mul(10)
            .and_then(|n| n.checked_sub(digit))
            .ok_or_else(Error::not_an_integer)?;
    }
    if negative {
        Ok(number)
    } else {
        number.checked_neg().ok_or_else(Error::not_an_integer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_parsed_as_in_redis() {
        for number in [0, 7, -7, 1200, i64::MAX, i64::MIN] {
            assert_eq!(integer(number.to_string().as_bytes()), Ok(number));
        }
        for text in [
            "",
            "-",
            "-0",
            "01",
            "+1",
            " 1",
            "1 ",
            "1.0",
            "x",
            "9223372036854775808",
            "-9223372036854775809",
        ] {
            assert_eq!(
                integer(text.as_bytes()),
                Err(Error::not_an_integer()),
                "{text:?}"
            );
        }
    }

    #[test]
    fn slice_of_a_shared_buffer_behaves_like_owned_bytes() {
        let buffer = Rc::new(b"hello world".to_vec());
        let part = Bytes::part(&buffer, 6..11);
        assert_eq!(part, "world");
        assert_eq!(format!("{part:?}"), "\"world\"");
        assert_eq!(part.into_vec(), b"world");
    }
}
