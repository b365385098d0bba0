//! Encodes a fault as a RESP error: its code, its message, and its data in brackets.
//!
//! ```text
//! -NOREPLICAS two of three replicas are down [effect=none cause=other]
//! ```
//!
//! The data is in the text because an error passes through guests and stored replies, which have
//! only a code and a message. It is left out if a reader would infer the same without it. Most
//! errors therefore have none, and released nodes see the bytes that they expect.

use std::borrow::Cow;
use std::fmt;

use super::{Cause, Code, Effect, Fault, released};
use crate::resp::write;

const EFFECTS: [(Effect, &str); 3] = [
    (Effect::None, "none"),
    (Effect::NoneInPart, "none-in-part"),
    (Effect::Unknown, "unknown"),
];
const CAUSES: [(Cause, &str); 7] = [
    (Cause::Other, "other"),
    (Cause::CommandTimeLimit, "command-time-limit"),
    (Cause::ProcedureTimeLimit, "procedure-time-limit"),
    (Cause::NoAnswer, "no-answer"),
    (Cause::Damage, "damage"),
    (Cause::Refilling, "refilling"),
    (Cause::NoRoom, "no-room"),
];

fn name_of<T: PartialEq>(value: T, names: &[(T, &'static str)]) -> &'static str {
    let found = names.iter().find(|(one, _)| *one == value);
    found.map_or("", |(_, name)| name)
}

fn named<T: Copy>(name: &str, names: &[(T, &str)]) -> Option<T> {
    let found = names.iter().find(|(_, one)| *one == name);
    found.map(|(value, _)| *value)
}

/// Splits a text into its message and its data. A later release may have further values.
fn split(code: Code, text: &str) -> (&str, (Effect, Cause)) {
    let explicit = || {
        let (message, data) = text.strip_suffix(']')?.rsplit_once(" [effect=")?;
        let (effect, cause) = data.split_once(" cause=")?;
        let effect = named(effect, &EFFECTS).unwrap_or(Effect::Unknown);
        let cause = named(cause, &CAUSES).unwrap_or(Cause::Other);
        Some((message, (effect, cause.within(code))))
    };
    explicit().unwrap_or_else(|| (text, released::infer(code, text)))
}

impl<'a> Fault<'a> {
    /// Decodes an error from its first word and the text after that.
    pub fn decode(word: &'a str, text: &'a str) -> Fault<'a> {
        let code = Code::of(word.as_bytes());
        let (message, (effect, cause)) = split(code, text);
        Fault {
            code,
            effect,
            cause,
            message: message.into(),
            word: word.into(),
        }
    }

    /// Decodes a RESP reply. `None` unless it is an error.
    #[inline]
    pub fn of_reply(reply: &'a [u8]) -> Option<Fault<'a>> {
        reply.strip_prefix(b"-").map(Fault::of_line)
    }

    /// Decodes a code, a space and a text.
    pub fn of_line(line: &'a [u8]) -> Fault<'a> {
        let decode = |line: &'a str| {
            let (word, text) = line.split_once(' ').unwrap_or((line, ""));
            Fault::decode(word, text)
        };
        match String::from_utf8_lossy(line.trim_ascii_end()) {
            Cow::Borrowed(line) => decode(line),
            Cow::Owned(line) => Fault::of_line(line.as_bytes()).into_owned(),
        }
    }

    /// The same fault, without a borrow.
    pub fn into_owned(self) -> Fault<'static> {
        Fault {
            message: self.message.into_owned().into(),
            word: self.word.into_owned().into(),
            ..self
        }
    }

    /// The text that follows the code, from which [`decode`](Self::decode) gets the same fault.
    pub fn text(&self) -> Cow<'_, str> {
        if split(self.code, &self.message) == (&*self.message, (self.effect, self.cause)) {
            return Cow::Borrowed(&self.message);
        }
        let (effect, cause) = (name_of(self.effect, &EFFECTS), name_of(self.cause, &CAUSES));
        format!("{} [effect={effect} cause={cause}]", self.message).into()
    }

    /// The fault as a RESP error.
    pub fn to_reply(&self) -> Vec<u8> {
        let mut reply = Vec::new();
        write::error(&mut reply, &self.word, &self.text());
        reply
    }
}

/// The code and the text, as [`Fault::of_line`] reads them.
impl fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.word, self.text())
    }
}
