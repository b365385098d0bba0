//! The `args` of a command, parsed without building a JSON tree: a tree takes forty times the
//! memory of `[1,1,1,…]`.

use std::fmt;

use axum::http::StatusCode;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use vnode::args::CommandArgs;
use vnode_protocol::resp::codec::Limits;

use super::{Problem, refused};

/// More than any `args_max` allows. Arguments beyond it are skipped, not stored.
const KEPT_MAX: usize = 1 << 16;

#[derive(Default)]
pub(super) struct Arguments(Vec<Argument>);

enum Argument {
    Text(String),
    Base64(String),
    /// A number that may have lost digits.
    Inexact(f64),
}

impl Arguments {
    /// The words of the command `name`, if they are within the limits.
    pub(super) fn into_words(self, name: &str, limits: &Limits) -> Result<CommandArgs, Problem> {
        let too_big = || {
            let detail = format!(
                "more than {} arguments, or one of more than {} bytes (args_max, value_bytes_max)",
                limits.args_max, limits.arg_bytes_max
            );
            refused("TOOBIG".into(), detail)
        };
        if self.0.len() >= limits.args_max {
            return Err(too_big());
        }
        let mut words = vec![name.as_bytes().to_vec()];
        for argument in self.0 {
            let word = argument.into_bytes()?;
            if word.len() > limits.arg_bytes_max {
                return Err(too_big());
            }
            words.push(word);
        }
        Ok(CommandArgs::copy(words.iter().map(Vec::as_slice)))
    }
}

impl Argument {
    fn into_bytes(self) -> Result<Vec<u8>, Problem> {
        let invalid = |detail: String| Problem::new(StatusCode::BAD_REQUEST, detail);
        match self {
            Argument::Text(text) => Ok(text.into_bytes()),
            Argument::Base64(text) => BASE64_STANDARD.decode(text).map_err(|error| {
                invalid(format!("an argument is not base64: {error}")).hint(
                    "send text as a string, other bytes in the standard alphabet with padding",
                )
            }),
            Argument::Inexact(number) => {
                let hint = "send numbers with a point or an exponent, and those beyond 64 bits, as strings";
                Err(invalid(format!("the number {number:?} may not be what was sent")).hint(hint))
            }
        }
    }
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
        #[derive(Deserialize)]
        struct Binary {
            base64: String,
        }
        let binary = Binary::deserialize(MapAccessDeserializer::new(fields))?;
        Ok(Argument::Base64(binary.base64))
    }
}
