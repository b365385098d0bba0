//! Encodes and decodes the typed arguments and replies of commands.
//!
//! An argument is JSON, except that a string is its bare text. A reply that a client may see is
//! made of RESP values. One that stays inside the service is JSON in a verbatim string, which is
//! faster.

use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::Value;

use super::{Policy, Visibility};
use crate::{Error, Format, Reply, Result, json, resp};

/// The result type of a command or procedure.
pub trait Returns {
    /// The type of its value.
    type Value;
}

impl<T> Returns for Result<T> {
    type Value = T;
}

/// A value that can be passed for a parameter of type `T`: a `T`, or a reference to one.
pub trait Argument<T> {
    /// The bytes of the argument.
    fn encode(&self) -> Result<Vec<u8>>;
}

impl<T: Serialize + DeserializeOwned> Argument<T> for T {
    fn encode(&self) -> Result<Vec<u8>> {
        let bytes = json::encode(self)?;
        match is_text::<T>() {
            true => json::decode(&bytes).map(String::into_bytes),
            false => Ok(bytes),
        }
    }
}

impl<T: Serialize + DeserializeOwned> Argument<T> for &T {
    fn encode(&self) -> Result<Vec<u8>> {
        T::encode(self)
    }
}

impl Argument<String> for &str {
    fn encode(&self) -> Result<Vec<u8>> {
        Ok(self.as_bytes().into())
    }
}

/// Decodes the argument of the parameter `name`. One that is left out is null.
pub fn decode_argument<T: DeserializeOwned>(name: &str, bytes: Option<&[u8]>) -> Result<T> {
    let bytes = bytes.unwrap_or(if is_text::<T>() { b"" } else { b"null" });
    let as_text = || match str::from_utf8(bytes) {
        Ok(text) => T::deserialize(Value::from(text)),
        Err(_) => Err(de::Error::custom("it is not UTF-8 text")),
    };
    let decoded = match is_text::<T>() {
        true => as_text(),
        // A client may also write an enum's variant or an optional string without quotes.
        false => serde_json::from_slice(bytes).or_else(|error| as_text().map_err(|_| error)),
    };
    decoded.map_err(|why| Error::invalid(format!("the argument {name} is invalid: {why}")))
}

/// Encodes the value that a command or procedure with these access rules has returned.
pub fn encode_reply(value: &impl Serialize, policy: Policy) -> Result<Reply> {
    let encoded = match policy.visibility {
        Visibility::Internal => {
            serde_json::to_string(value).map(|json| Reply::Verbatim(Format::Text, json))
        }
        _ => serde_json::to_value(value).map(to_reply),
    };
    encoded.map_err(|why| Error::err(format!("cannot encode the reply: {why}")))
}

/// Decodes a RESP value that [`encode_reply`] has made.
pub(crate) fn decode_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let decoded = match bytes {
        [b'=', rest @ ..] => serde_json::from_slice(
            rest.splitn(2, |byte| *byte == b':')
                .nth(1)
                .unwrap_or_default(),
        ),
        _ => T::deserialize(to_json(&resp::read(bytes)?)),
    };
    decoded.map_err(|why| Error::err(format!("a command's reply has an unexpected type: {why}")))
}

pub(crate) fn to_reply(value: Value) -> Reply {
    match value {
        Value::Null => Reply::Nil,
        Value::Bool(truth) => Reply::Bool(truth),
        Value::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(small), _) => Reply::Int(small),
            (_, Some(large)) => Reply::big_number(large.to_string()),
            _ => Reply::Double(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => Reply::bulk(text),
        Value::Array(items) => Reply::array(items.into_iter().map(to_reply)),
        Value::Object(fields) => Reply::map(
            fields
                .into_iter()
                .map(|(name, value)| (name, to_reply(value))),
        ),
    }
}

pub(crate) fn to_json(reply: &Reply) -> Value {
    let text =
        |reply: &Reply| String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned();
    match reply {
        Reply::Nil | Reply::Error(_) => Value::Null,
        Reply::Bool(truth) => (*truth).into(),
        Reply::Int(number) => (*number).into(),
        Reply::Double(number) => (*number).into(),
        Reply::BigNumber(digits) => digits
            .parse::<u64>()
            .map_or_else(|_| text(reply).into(), Value::from),
        // Use serde's form of a `Vec<u8>`, so that decoding the bytes as a string fails.
        Reply::Bulk(bytes) if str::from_utf8(bytes).is_err() => bytes.iter().copied().collect(),
        Reply::Simple(_) | Reply::Bulk(_) | Reply::Verbatim(..) => text(reply).into(),
        Reply::Array(items) | Reply::Set(items) => items.iter().map(to_json).collect(),
        Reply::Map(pairs) => pairs
            .iter()
            .map(|(name, value)| (text(name), to_json(value)))
            .collect(),
    }
}

/// Whether serde represents `T` as a string, judged by the deserializer method that `T` calls.
fn is_text<T: DeserializeOwned>() -> bool {
    matches!(T::deserialize(Probe), Err(Requested::Text))
}

struct Probe;

#[derive(Debug)]
enum Requested {
    Text,
    Other,
}

impl std::fmt::Display for Requested {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl std::error::Error for Requested {}

impl de::Error for Requested {
    fn custom<T>(_: T) -> Requested {
        Requested::Other
    }
}

impl<'de> Deserializer<'de> for Probe {
    type Error = Requested;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Requested> {
        Err(Requested::Other)
    }

    fn deserialize_str<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Requested> {
        Err(Requested::Text)
    }

    fn deserialize_string<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Requested> {
        Err(Requested::Text)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        inner: V,
    ) -> Result<V::Value, Requested> {
        inner.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf option unit
        unit_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use super::*;

    fn travels<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, argument: &str) {
        assert_eq!(Argument::<T>::encode(&value).unwrap(), argument.as_bytes());
        assert_eq!(
            decode_argument::<T>("a", Some(argument.as_bytes())).unwrap(),
            value
        );
        for policy in [Policy::of("A"), Policy::of("A").internal()] {
            let mut bytes = Vec::new();
            resp::write(&encode_reply(&value, policy).unwrap(), &mut bytes);
            assert_eq!(decode_reply::<T>(&bytes).unwrap(), value);
        }
    }

    #[test]
    fn values_survive_as_arguments_and_replies() {
        travels(r#""null""#.to_owned(), r#""null""#);
        travels(Some("null".to_owned()), r#""null""#);
        travels(None::<String>, "null");
        travels(
            (u64::MAX, -1, 0.5, true),
            "[18446744073709551615,-1,0.5,true]",
        );
        travels(BTreeMap::from([(1, "a:b".to_owned())]), r#"{"1":"a:b"}"#);
        travels((), "null");
    }

    #[test]
    fn a_reply_that_is_not_utf8_never_becomes_text() {
        let reply = b"$3\r\n\xff\x00\x80\r\n";
        assert_eq!(decode_reply(reply), Ok(vec![0xff_u8, 0, 0x80]));
        assert!(decode_reply::<String>(reply).is_err());
    }

    #[test]
    fn a_wrong_argument_is_invalid_and_names_its_parameter() {
        let error = decode_argument::<u8>("age", Some(b"300")).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("INVALID the argument age is invalid")
        );
        assert_eq!(
            decode_argument("a", Some(b"bare")),
            Ok(Some("bare".to_owned()))
        );
    }
}
