//! A command's reply: one RESP3 value.

use std::borrow::Cow;

use crate::{Bytes, Error};

/// One RESP3 value.
///
/// Build one with a constructor, or convert with `into()` from an integer, bytes, text, an
/// `Option` (`None` is nil) or a `Vec` (an array).
///
/// ```
/// use guest_sdk::prelude::*;
///
/// assert_eq!(Reply::from(None::<Bytes>), Reply::nil());
/// assert_eq!(Reply::array([Reply::bulk("a"), Reply::int(1)]), Reply::Array(vec!["a".into(), 1.into()]));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// No value.
    Nil,
    /// True or false.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// A floating point number, infinities and NaN included.
    Double(f64),
    /// A decimal integer of any length.
    BigNumber(String),
    /// A short text, such as `OK`. CR and LF are replaced with spaces when it is sent.
    Simple(Cow<'static, str>),
    /// A byte string.
    Bulk(Bytes),
    /// A verbatim string: text tagged with its format.
    Verbatim(Format, String),
    /// An error inside an aggregate. A command that fails as a whole returns `Err` instead.
    Error(Error),
    /// An array of values.
    Array(Vec<Reply>),
    /// A map, as ordered key-value pairs.
    Map(Vec<(Reply, Reply)>),
    /// An unordered set of values.
    Set(Vec<Reply>),
}

/// The format of a verbatim reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Plain text.
    Text,
    /// Markdown.
    Markdown,
}

impl Format {
    pub(crate) fn letters(self) -> &'static str {
        match self {
            Self::Text => "txt",
            Self::Markdown => "mkd",
        }
    }
}

impl Reply {
    /// The simple string `OK`.
    pub fn ok() -> Self {
        Self::simple("OK")
    }

    /// A nil reply.
    pub fn nil() -> Self {
        Self::Nil
    }

    /// A signed integer.
    pub fn int(number: i64) -> Self {
        Self::Int(number)
    }

    /// An integer reply from a length or count.
    pub fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// A byte string.
    pub fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    /// Creates a simple string reply, which is a short text on one line.
    pub fn simple(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Simple(text.into())
    }

    /// Plain text of any length, which clients show unquoted.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Verbatim(Format::Text, text.into())
    }

    /// A decimal integer of any length. Text that is not a decimal integer is sent as a byte
    /// string.
    pub fn big_number(digits: impl Into<String>) -> Self {
        Self::BigNumber(digits.into())
    }

    /// Creates an error reply, for use as an element of an array, map or set.
    pub fn error(error: impl Into<Error>) -> Self {
        Self::Error(error.into())
    }

    /// An array of values.
    pub fn array<R: Into<Self>>(items: impl IntoIterator<Item = R>) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }

    /// A map of key-value pairs.
    pub fn map<K: Into<Self>, V: Into<Self>>(pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        let pairs = pairs.into_iter();
        Self::Map(
            pairs
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        )
    }

    /// An unordered set of values.
    pub fn set<R: Into<Self>>(items: impl IntoIterator<Item = R>) -> Self {
        Self::Set(items.into_iter().map(Into::into).collect())
    }

    /// The members of an array or a set; empty for any other value.
    pub fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) | Self::Set(items) => items,
            _ => &[],
        }
    }

    /// The bytes of a text or bulk reply.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bulk(bytes) => Some(bytes),
            Self::Simple(text) => Some(text.as_bytes()),
            Self::Verbatim(_, text) | Self::BigNumber(text) => Some(text.as_bytes()),
            _ => None,
        }
    }
}

/// Whether `digits` is a valid RESP big number.
pub(crate) fn is_decimal(digits: &str) -> bool {
    let digits = digits.strip_prefix('-').unwrap_or(digits);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

impl From<i64> for Reply {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<i32> for Reply {
    fn from(number: i32) -> Self {
        Self::Int(number.into())
    }
}

impl From<u32> for Reply {
    fn from(number: u32) -> Self {
        Self::Int(number.into())
    }
}

impl From<bool> for Reply {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl From<f64> for Reply {
    fn from(number: f64) -> Self {
        Self::Double(number)
    }
}

impl From<Bytes> for Reply {
    fn from(bytes: Bytes) -> Self {
        Self::Bulk(bytes)
    }
}

impl From<Vec<u8>> for Reply {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bulk(bytes.into())
    }
}

impl From<&[u8]> for Reply {
    fn from(bytes: &[u8]) -> Self {
        Self::Bulk(bytes.into())
    }
}

impl From<String> for Reply {
    fn from(text: String) -> Self {
        Self::Bulk(text.into())
    }
}

impl From<&str> for Reply {
    fn from(text: &str) -> Self {
        Self::Bulk(text.into())
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl From<Vec<Reply>> for Reply {
    fn from(items: Vec<Reply>) -> Self {
        Self::Array(items)
    }
}

impl<T: Into<Reply>> From<Option<T>> for Reply {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}

/// Compares a text or bulk reply with a string, which keeps test assertions short.
impl PartialEq<str> for Reply {
    fn eq(&self, text: &str) -> bool {
        self.as_bytes() == Some(text.as_bytes())
    }
}

impl PartialEq<&str> for Reply {
    fn eq(&self, text: &&str) -> bool {
        *self == **text
    }
}

impl PartialEq<i64> for Reply {
    fn eq(&self, number: &i64) -> bool {
        matches!(self, Self::Int(mine) if mine == number)
    }
}
