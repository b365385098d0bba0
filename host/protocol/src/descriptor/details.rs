//! What a guest says of a command beyond its [`CommandSpec`]. See wit/commands.wit.

use super::CommandSpec;
use crate::resp::wire::{Resp2Form, integer};

/// Counted keys and RESP2 forms of one command. Most commands have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The position of a number that says how many of the following words are keys.
    pub key_count: Option<u32>,
    /// An array of arrays is flat in RESP2.
    pub flat_pairs: bool,
    /// Nil is the null array in RESP2, if the call has at least so many words.
    pub null_array_from: Option<u32>,
}

impl Details {
    /// The positions of the declared keys and then of the counted ones, in a call of so many
    /// `words`. A count that is no number adds none, and is the guest's to refuse.
    pub fn key_positions<'a, W: FnOnce(usize) -> Option<&'a [u8]>>(
        self,
        spec: &CommandSpec,
        words: usize,
        word: W,
    ) -> impl Iterator<Item = usize> + use<W> {
        let counted = self.key_count.and_then(|at| {
            let at = at as usize;
            let count = usize::try_from(integer(word(at)?)?).ok()?;
            Some(at + 1..(at + 1).saturating_add(count).min(words))
        });
        spec.key_positions(words).chain(counted.unwrap_or_default())
    }

    /// How the reply to a call of so many words looks in RESP2.
    #[inline]
    pub fn resp2_form(self, words: usize) -> Resp2Form {
        Resp2Form {
            flat_pairs: self.flat_pairs,
            null_array: self
                .null_array_from
                .is_some_and(|from| words >= from as usize),
        }
    }
}
