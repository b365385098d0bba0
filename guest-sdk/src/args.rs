//! The types that a function of [`commands!`](crate::commands) can take.
//!
//! | Parameter | Words |
//! |---|---|
//! | [`Key`] | one, by which the command is routed |
//! | `&[u8]`, `&str`, `i64`, `u64`, `u32`, `f64` | one |
//! | `Option<T>` | one or none, after the required ones |
//! | `Vec<T>` | one or more, as the last |
//! | `&Command` | none; it has the time and the other context |
//!
//! Implement [`Arg`] for a type of your own to take it from one word.

use std::ops::Deref;

use crate::bytes::integer;
use crate::{Command, Error, Result};

/// A word that is a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a>(pub &'a [u8]);

/// The words of a command that have not been taken yet.
#[derive(Debug)]
pub struct Args<'a> {
    command: &'a Command<'a>,
    next: usize,
}

/// How many words a parameter takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// None.
    Zero,
    /// Exactly one.
    One,
    /// One or none.
    Optional,
    /// One or more.
    Many,
}

/// A parameter of a command.
pub trait Arg<'a>: Sized {
    /// How many words it takes.
    const COUNT: Count = Count::One;
    /// Whether those words are keys.
    const IS_KEY: bool = false;

    /// Takes its words.
    fn take(args: &mut Args<'a>) -> Result<Self>;
}

impl<'a> Args<'a> {
    /// The words after the command's name.
    pub fn of(command: &'a Command<'a>) -> Self {
        Args { command, next: 1 }
    }

    /// Takes the next word.
    pub fn word(&mut self) -> Result<&'a [u8]> {
        self.next += 1;
        self.command.bytes(self.next - 1)
    }

    /// Fails if words are left.
    pub fn finish(&mut self) -> Result<()> {
        match self.is_empty() {
            true => Ok(()),
            false => Err(self.command.wrong_arity()),
        }
    }

    fn is_empty(&self) -> bool {
        self.next >= self.command.words()
    }
}

impl<'a> Key<'a> {
    /// The key `{self}suffix`, which is stored with this one. Fails if this one is empty or has a
    /// brace, since it is then no tag.
    pub fn row(self, suffix: impl AsRef<[u8]>) -> Result<Vec<u8>> {
        if self.0.is_empty() || self.0.iter().any(|byte| b"{}".contains(byte)) {
            return Err("the key must not be empty or contain braces".into());
        }
        Ok([b"{", self.0, b"}", suffix.as_ref()].concat())
    }
}

impl Deref for Key<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0
    }
}

impl AsRef<[u8]> for Key<'_> {
    fn as_ref(&self) -> &[u8] {
        self.0
    }
}

impl<'a> Arg<'a> for Key<'a> {
    const IS_KEY: bool = true;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        args.word().map(Key)
    }
}

impl<'a> Arg<'a> for &'a [u8] {
    fn take(args: &mut Args<'a>) -> Result<Self> {
        args.word()
    }
}

impl<'a> Arg<'a> for &'a str {
    fn take(args: &mut Args<'a>) -> Result<Self> {
        args.word()?;
        args.command.text(args.next - 1)
    }
}

impl Arg<'_> for f64 {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        args.word()?;
        args.command.float(args.next - 1)
    }
}

impl Arg<'_> for i64 {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        integer(args.word()?)
    }
}

/// At most `i64::MAX`.
impl Arg<'_> for u64 {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        u64::try_from(i64::take(args)?).map_err(|_| Error::not_an_integer())
    }
}

impl Arg<'_> for u32 {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        u32::try_from(i64::take(args)?).map_err(|_| Error::not_an_integer())
    }
}

impl<'a> Arg<'a> for &'a Command<'a> {
    const COUNT: Count = Count::Zero;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        Ok(args.command)
    }
}

impl<'a, T: Arg<'a>> Arg<'a> for Option<T> {
    const COUNT: Count = around(T::COUNT, Count::Optional);
    const IS_KEY: bool = T::IS_KEY;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        (!args.is_empty()).then(|| T::take(args)).transpose()
    }
}

impl<'a, T: Arg<'a>> Arg<'a> for Vec<T> {
    const COUNT: Count = around(T::COUNT, Count::Many);
    const IS_KEY: bool = T::IS_KEY;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        std::iter::from_fn(|| (!args.is_empty()).then(|| T::take(args))).collect()
    }
}

const fn around(inner: Count, outer: Count) -> Count {
    assert!(
        matches!(inner, Count::One),
        "an Option or Vec parameter must hold a type that takes one word"
    );
    outer
}
