//! The parameter types of a [`commands!`](crate::commands) method.
//!
//! | Parameter | Arguments consumed |
//! |---|---|
//! | [`Key`] | one, by which the command is routed |
//! | `&[u8]`, `&str`, `i64`, `u64`, `u32`, `f64` | one |
//! | `Option<T>` | one or none, after the required ones |
//! | `Vec<T>` | one or more; must be the last parameter |
//! | `&Command` | none; gives access to the timestamp and other context |
//!
//! Implement [`Arg`] to parse your own type from one argument.

use std::ops::Deref;

use crate::bytes::integer;
use crate::{Command, Error, Result};

/// An argument that is a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a>(pub &'a [u8]);

/// The arguments of a command that have not been consumed yet.
#[derive(Debug)]
pub struct Args<'a> {
    command: &'a Command<'a>,
    next: usize,
}

/// How many arguments a parameter consumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// No argument.
    Zero,
    /// Exactly one argument.
    One,
    /// One argument or none.
    Optional,
    /// One or more arguments.
    Many,
}

/// A parameter of a command.
pub trait Arg<'a>: Sized {
    /// How many arguments the parameter consumes.
    const COUNT: Count = Count::One;
    /// Whether the arguments that the parameter consumes are keys.
    const IS_KEY: bool = false;

    /// Consumes and parses the parameter's arguments.
    fn take(args: &mut Args<'a>) -> Result<Self>;
}

impl<'a> Args<'a> {
    /// The arguments after the command's name.
    pub fn of(command: &'a Command<'a>) -> Self {
        Args { command, next: 1 }
    }

    /// Consumes the next argument.
    pub fn word(&mut self) -> Result<&'a [u8]> {
        self.next += 1;
        self.command.bytes(self.next - 1)
    }

    /// Fails if any arguments are left.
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
    /// Builds a related key that has this key as its tag: `{key}suffix`. Both keys are stored
    /// together. Fails if this key is empty or contains a brace, because it then cannot be a tag.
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

/// Accepts values up to `i64::MAX`.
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
    const COUNT: Count = wrapped_count(T::COUNT, Count::Optional);
    const IS_KEY: bool = T::IS_KEY;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        (!args.is_empty()).then(|| T::take(args)).transpose()
    }
}

impl<'a, T: Arg<'a>> Arg<'a> for Vec<T> {
    const COUNT: Count = wrapped_count(T::COUNT, Count::Many);
    const IS_KEY: bool = T::IS_KEY;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        std::iter::from_fn(|| (!args.is_empty()).then(|| T::take(args))).collect()
    }
}

const fn wrapped_count(inner: Count, outer: Count) -> Count {
    assert!(
        matches!(inner, Count::One),
        "an Option or Vec parameter must wrap a type that consumes exactly one argument"
    );
    outer
}
