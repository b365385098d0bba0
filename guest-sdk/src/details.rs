//! Extra command properties that are not part of [`CommandSpec`](crate::CommandSpec).

use std::ops::Range;

use crate::bytes::integer;
use crate::service_bindings::exports::vnode::host::commands as wit;

/// A command's key-count argument and RESP2 reply shape; see
/// [`Vnode::details`](crate::Vnode::details).
///
/// ```
/// use guest_sdk::Details;
///
/// // ZUNION numkeys key [key ...] [WITHSCORES]
/// const ZUNION: Details = Details::NONE.key_count(1).flat_pairs();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Details {
    key_count: Option<u32>,
    flat_pairs: bool,
    null_array_from: Option<u32>,
}

impl Details {
    /// The default details: no key-count argument and no special RESP2 reply shape.
    pub const NONE: Details = Details {
        key_count: None,
        flat_pairs: false,
        null_array_from: None,
    };

    /// Declares that the argument at `position` gives the number of keys following it. Those keys
    /// must be stored with the declared keys, and [`wait`](crate::effects::wait) watches them too.
    pub const fn key_count(mut self, position: u32) -> Details {
        self.key_count = Some(position);
        self
    }

    /// Flattens an array of arrays into one array for RESP2 clients.
    pub const fn flat_pairs(mut self) -> Details {
        self.flat_pairs = true;
        self
    }

    /// Sends a nil reply to RESP2 clients as the null array, if the command has at least `words`
    /// arguments, counting its name.
    pub const fn null_array_from(mut self, words: u32) -> Details {
        self.null_array_from = Some(words);
        self
    }

    /// The positions of the keys that follow the command's key-count argument (`numkeys`). Empty if
    /// that argument is not a number.
    pub fn counted_keys(&self, words: &[impl AsRef<[u8]>]) -> Range<usize> {
        let positions = self.key_count.and_then(|at| {
            let at = at as usize;
            let count = usize::try_from(integer(words.get(at)?.as_ref()).ok()?).ok()?;
            Some(at + 1..(at + 1).saturating_add(count).min(words.len()))
        });
        positions.unwrap_or_default()
    }

    pub(crate) fn lower(self, name: &str) -> wit::Details {
        wit::Details {
            name: name.to_owned(),
            key_count: self.key_count,
            flat_pairs: self.flat_pairs,
            null_array_from: self.null_array_from,
        }
    }
}
