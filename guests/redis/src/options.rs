//! Reads the keyword options at the end of a command.

use guest_sdk::prelude::*;

/// The arguments that have not been parsed yet. Each parsing method consumes arguments only if they
/// match the option that it looks for.
pub(crate) struct Options<'a>(&'a [&'a [u8]]);

impl<'a> Options<'a> {
    /// The arguments of `command` from `position` on.
    pub(crate) fn new(command: &Command<'a>, position: usize) -> Self {
        Self(command.rest(position))
    }

    pub(crate) fn rest(&self) -> &'a [&'a [u8]] {
        self.0
    }

    pub(crate) fn remain(&self) -> bool {
        !self.0.is_empty()
    }

    /// Consumes the next argument, whatever it is.
    pub(crate) fn word(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Consumes `keyword` if it is next, and returns whether it was.
    pub(crate) fn flag(&mut self, keyword: &str) -> bool {
        self.values(keyword, 0).is_some()
    }

    /// Consumes one of the keywords, and returns its associated value.
    pub(crate) fn choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        let chosen = choices.iter().find(|(keyword, _)| self.flag(keyword));
        chosen.map(|(_, meaning)| *meaning)
    }

    /// Consumes `keyword` and the argument after it.
    pub(crate) fn value(&mut self, keyword: &str) -> Option<&'a [u8]> {
        self.values(keyword, 1)?.first().copied()
    }

    /// Consumes `keyword` and `count` arguments after it.
    pub(crate) fn values(&mut self, keyword: &str, count: usize) -> Option<&'a [&'a [u8]]> {
        let (first, rest) = self.0.split_first()?;
        let (values, rest) = rest.split_at_checked(count)?;
        first.eq_ignore_ascii_case(keyword.as_bytes()).then(|| {
            self.0 = rest;
            values
        })
    }

    /// Fails if any argument is left.
    pub(crate) fn finish(self) -> Result<()> {
        match self.0 {
            [] => Ok(()),
            _ => Err(Error::syntax()),
        }
    }
}
