//! Optional properties of a guest command beyond its [`CommandSpec`]. See wit/commands.wit.

use super::CommandSpec;
use crate::resp::wire::{Resp2Form, integer};

/// Optional properties of a command: an argument that gives its number of keys, and special RESP2
/// encodings of its reply. Most commands use the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The position of an argument that gives the number of keys that follow it.
    pub key_count: Option<u32>,
    /// Whether an array of arrays is flattened in RESP2.
    pub flat_pairs: bool,
    /// In RESP2, a nil reply is encoded as the null array if the call has at least this many
    /// arguments.
    pub null_array_from: Option<u32>,
}

impl Details {
    /// The positions of all keys in a call with `words` arguments: first the keys declared in
    /// `spec`, then those that follow the `key_count` argument. A non-numeric count adds no keys,
    /// and the guest must refuse it.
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

    /// The RESP2 form of the reply to a call with `words` arguments.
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
