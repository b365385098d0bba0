//! The limits that a host's operator can change.

use crate::{Error, Result};

/// The limits of a simulated host, named as its settings are.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// The size of a key.
    pub key_bytes_max: usize,
    /// The size of a value, an argument or an effect.
    pub value_bytes_max: usize,
    /// The arguments of a command, including its name.
    pub args_max: usize,
    /// The size of a reply.
    pub reply_bytes_max: usize,
    /// The calls of one command to the store.
    pub host_calls_max: usize,
    pub(super) effects_max: usize,
}

impl Limits {
    pub(crate) const DEFAULT: Limits = Limits {
        key_bytes_max: 4096,
        value_bytes_max: 1 << 20,
        args_max: 1024,
        reply_bytes_max: 4 << 20,
        host_calls_max: 10_000,
        effects_max: 1024,
    };

    /// The defaults for a data server that asks for large limits.
    pub(crate) const LARGE: Limits = Limits {
        key_bytes_max: 4096,
        value_bytes_max: 32 << 20,
        args_max: 65_535,
        reply_bytes_max: 64 << 20,
        host_calls_max: 10_000_000,
        effects_max: 1 << 18,
    };

    pub(crate) fn check_key(&self, key: &[u8]) -> Result<()> {
        at_most(
            "a key or name (key_bytes_max)",
            key.len(),
            self.key_bytes_max,
        )
    }

    pub(crate) fn check_value(&self, bytes: usize) -> Result<()> {
        at_most(
            "a value or call (value_bytes_max)",
            bytes,
            self.value_bytes_max,
        )
    }

    pub(crate) fn check_reply(&self, bytes: usize) -> Result<()> {
        at_most("the reply (reply_bytes_max)", bytes, self.reply_bytes_max)
    }

    pub(crate) fn check_words(&self, words: &[Vec<u8>]) -> Result<()> {
        at_most(
            "the number of arguments (args_max)",
            words.len(),
            self.args_max,
        )?;
        words.iter().try_for_each(|one| self.check_value(one.len()))
    }
}

/// Fails with `TOOBIG` if a size or a count is above its limit.
pub(crate) fn at_most(what: &str, size: usize, max: usize) -> Result<()> {
    if size <= max {
        return Ok(());
    }
    let why = format!("{what} is too large: {size}, but the limit is {max}");
    Err(Error::new("TOOBIG", why))
}
