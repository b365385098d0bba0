//! Parses the `args` of a command without building a JSON tree. For input such as `[1,1,1,…]`, a
//! tree would take forty times as much memory as the text.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum number of arguments that are stored; further arguments are skipped. This exceeds every
/// allowed value of `args_max`.
const KEPT_MAX: usize = 1 << 16;

/// The arguments of a command.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Arguments(pub Vec<Argument>);

/// One argument of a command.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum Argument {
    /// UTF-8 text.
    Text(String),
    /// Arbitrary bytes, encoded as Base64.
    Binary(Binary),
    /// A floating-point number, or an integer that does not fit in 64 bits. It is refused, because
    /// parsing may have lost digits. Integers that fit in 64 bits are converted to decimal text
    /// instead.
    Inexact(f64),
}

/// Bytes that need not be UTF-8.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Binary {
    /// The bytes in the standard Base64 alphabet, with padding.
    pub base64: String,
}

impl<'de> Deserialize<'de> for Arguments {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Arguments, D::Error> {
        deserializer.deserialize_seq(ListVisitor)
    }
}

struct ListVisitor;

impl<'de> Visitor<'de> for ListVisitor {
    type Value = Arguments;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of arguments")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Arguments, A::Error> {
        let mut kept = Vec::new();
        while let Some(argument) = items.next_element()? {
            kept.push(argument);
            if kept.len() == KEPT_MAX {
                IgnoredAny.visit_seq(items)?;
                break;
            }
        }
        Ok(Arguments(kept))
    }
}

impl<'de> Deserialize<'de> for Argument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Argument, D::Error> {
        deserializer.deserialize_any(ArgumentVisitor)
    }
}

struct ArgumentVisitor;

impl<'de> Visitor<'de> for ArgumentVisitor {
    type Value = Argument;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"a string, an integer or {"base64": "…"}"#)
    }

    fn visit_str<E>(self, text: &str) -> Result<Argument, E> {
        Ok(Argument::Text(text.to_owned()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Argument, E> {
        Ok(Argument::Text(number.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Argument, E> {
        Ok(Argument::Text(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Argument, E> {
        Ok(Argument::Inexact(number))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Argument, A::Error> {
        Binary::deserialize(MapAccessDeserializer::new(fields)).map(Argument::Binary)
    }
}
