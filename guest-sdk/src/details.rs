//! What a [`CommandSpec`](crate::CommandSpec) cannot say about a command.

use std::ops::Range;

use crate::bytes::integer;
use crate::service_bindings::exports::vnode::host::commands as wit;

/// Counted keys and RESP2 forms of one command; see [`Vnode::details`](crate::Vnode::details).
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
    /// Those of an ordinary command.
    pub const NONE: Details = Details {
        key_count: None,
        flat_pairs: false,
        null_array_from: None,
    };

    /// The word at `position` says how many of the following words are keys. They must be stored
    /// with the declared keys, and [`wait`](crate::effects::wait) follows them too.
    pub const fn key_count(mut self, position: u32) -> Details {
        self.key_count = Some(position);
        self
    }

    /// RESP2 clients get a reply that is an array of arrays as one flat array.
    pub const fn flat_pairs(mut self) -> Details {
        self.flat_pairs = true;
        self
    }

    /// RESP2 clients get a reply of nil as the null array, if the call has at least so many words.
    pub const fn null_array_from(mut self, words: u32) -> Details {
        self.null_array_from = Some(words);
        self
    }

    /// The positions of the counted keys among these words. Empty if the count is no number.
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
