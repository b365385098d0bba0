//! A reply as a tree, for code that builds or inspects replies.
//!
//! [`Value`] converts to RESP2, RESP3 and JSON. A reply from a single guest call is not converted
//! to a [`Value`]: [`super::wire`] forwards its bytes to the client without building a tree.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::wire::{self, ReplyError, ReplyLimits, Token};
use super::{Protocol, write};

/// One RESP3 value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// The null value.
    Nil,
    /// True or false.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// A floating point number, infinities and NaN included.
    Double(f64),
    /// A decimal integer of any length.
    BigNumber(String),
    /// A simple string: one line of text, such as `OK`.
    Simple(String),
    /// A bulk string: arbitrary bytes.
    Bulk(Vec<u8>),
    /// A verbatim string: text tagged with its format.
    Verbatim {
        /// The three-letter format: `txt` for plain text or `mkd` for Markdown.
        format: [u8; 3],
        /// The text.
        text: String,
    },
    /// An error, at the top level or inside an aggregate.
    Error {
        /// The error code: the first word, which programs match on.
        code: String,
        /// The human-readable text that follows the error code.
        message: String,
    },
    /// An ordered list of values.
    Array(Vec<Value>),
    /// Key-value pairs, in order.
    Map(Vec<(Value, Value)>),
    /// An unordered set of values.
    Set(Vec<Value>),
}

impl Value {
    /// The simple string `OK`.
    pub fn ok() -> Self {
        Self::Simple("OK".into())
    }

    /// A simple string.
    pub fn simple(text: impl Into<String>) -> Self {
        Self::Simple(text.into())
    }

    /// A bulk string of bytes or text.
    pub fn bulk(bytes: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(bytes.into())
    }

    /// An error with a code and a message.
    pub fn error(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Error {
            code: code.into(),
            message: message.into(),
        }
    }

    /// An array of `members`.
    pub fn array(members: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        Self::Array(members.into_iter().map(Into::into).collect())
    }

    /// A set of `members`.
    pub fn set(members: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        Self::Set(members.into_iter().map(Into::into).collect())
    }

    /// A map with string keys.
    pub fn map(pairs: impl IntoIterator<Item = (&'static str, Value)>) -> Self {
        let pair = |(key, value)| (Self::bulk(key), value);
        Self::Map(pairs.into_iter().map(pair).collect())
    }

    /// Parses one RESP3 value, after validating it with [`wire::check`].
    pub fn parse(resp3: &[u8], limits: &ReplyLimits) -> Result<Self, ReplyError> {
        wire::check(resp3, limits)?;
        Ok(read(resp3)?.0)
    }

    /// Appends the value in the client's protocol.
    pub fn encode(&self, proto: Protocol, out: &mut Vec<u8>) {
        match self {
            Self::Nil => write::nil(out, proto),
            Self::Bool(value) => write::boolean(out, *value, proto),
            Self::Int(value) => write::int(out, *value),
            Self::Double(value) => write::double(out, *value, proto),
            Self::BigNumber(digits) => write::big_number(out, digits, proto),
            Self::Simple(text) => write::simple(out, text),
            Self::Bulk(bytes) => write::bulk(out, bytes),
            Self::Verbatim { format, text } => write::verbatim(out, *format, text, proto),
            Self::Error { code, message } => write::error(out, code, message),
            Self::Array(members) => {
                write::array(out, members.len());
                members.iter().for_each(|member| member.encode(proto, out));
            }
            Self::Map(pairs) => {
                write::map(out, pairs.len(), proto);
                for (key, value) in pairs {
                    key.encode(proto, out);
                    value.encode(proto, out);
                }
            }
            Self::Set(members) => {
                write::set(out, members.len(), proto);
                members.iter().for_each(|member| member.encode(proto, out));
            }
        }
    }

    /// Converts the value to JSON for HTTP. Bytes become a string if they are UTF-8, and otherwise
    /// `{"base64": …}`. A map with text keys becomes an object, and any other map an array of
    /// pairs. Numbers that JSON cannot represent become strings.
    pub fn to_json(&self) -> serde_json::Value {
        self.json_with(|digits| json!(digits))
    }

    /// Like [`Self::to_json`], but every `u64` is a number, as the schemas of typed calls say.
    #[doc(hidden)]
    pub fn to_web_json(&self) -> serde_json::Value {
        self.json_with(|digits| {
            digits
                .parse::<u64>()
                .map_or_else(|_| json!(digits), Into::into)
        })
    }

    fn json_with(&self, big_number: fn(&str) -> serde_json::Value) -> serde_json::Value {
        let convert = |member: &Self| member.json_with(big_number);
        match self {
            Self::Nil => serde_json::Value::Null,
            Self::Bool(value) => json!(value),
            Self::Int(value) => json!(value),
            Self::Double(value) if value.is_finite() => json!(value),
            Self::Double(value) => json!(write::double_text(*value)),
            Self::BigNumber(digits) => big_number(digits),
            Self::Simple(text) | Self::Verbatim { text, .. } => json!(text),
            Self::Bulk(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => json!(text),
                Err(_) => json!({ "base64": STANDARD.encode(bytes) }),
            },
            Self::Error { code, message } => {
                json!({ "error": { "code": code, "message": message } })
            }
            Self::Array(members) | Self::Set(members) => members.iter().map(convert).collect(),
            Self::Map(pairs) => object(pairs, convert).unwrap_or_else(|| {
                let pair = |(key, value): &(Self, Self)| json!([convert(key), convert(value)]);
                pairs.iter().map(pair).collect()
            }),
        }
    }

    /// The value as text, if it is a string type with valid UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Simple(text) | Self::BigNumber(text) | Self::Verbatim { text, .. } => Some(text),
            Self::Bulk(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::bulk(text)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::bulk(text)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bulk(bytes)
    }
}

/// The map as a JSON object; `None` unless all keys are distinct strings.
fn object(
    pairs: &[(Value, Value)],
    convert: impl Fn(&Value) -> serde_json::Value,
) -> Option<serde_json::Value> {
    let mut object = serde_json::Map::with_capacity(pairs.len());
    for (key, value) in pairs {
        let taken = object.insert(key.as_str()?.to_owned(), convert(value));
        if taken.is_some() {
            return None;
        }
    }
    Some(object.into())
}

/// Builds the tree of a validated value. The recursion is bounded, because validation limits the
/// nesting depth.
fn read(bytes: &[u8]) -> Result<(Value, &[u8]), ReplyError> {
    let (token, mut rest) = wire::token(bytes)?;
    let mut next = || {
        let (value, after) = read(rest)?;
        rest = after;
        Ok(value)
    };
    let value = match token {
        Token::Nil => Value::Nil,
        Token::Bool(value) => Value::Bool(value),
        Token::Int(value) => Value::Int(value),
        Token::Double(value, _) => Value::Double(value),
        Token::BigNumber(digits) => Value::BigNumber(digits.into()),
        Token::Simple(text) => Value::Simple(text.into()),
        Token::Bulk(bytes) => Value::Bulk(bytes.into()),
        Token::Verbatim(format, text) => Value::Verbatim {
            format,
            text: text.into(),
        },
        Token::Error(code, message) => Value::error(code, message),
        Token::Array(members) => {
            Value::Array((0..members).map(|_| next()).collect::<Result<_, _>>()?)
        }
        Token::Set(members) => Value::Set((0..members).map(|_| next()).collect::<Result<_, _>>()?),
        Token::Map(pairs) => {
            let pairs = (0..pairs).map(|_| Ok((next()?, next()?)));
            Value::Map(pairs.collect::<Result<_, _>>()?)
        }
    };
    Ok((value, rest))
}

#[cfg(test)]
#[path = "value_tests.rs"]
mod tests;
