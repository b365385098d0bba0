//! Extra command properties that are not part of [`CommandSpec`](crate::CommandSpec).

use std::ops::Range;

use crate::bytes::integer;
use crate::service_bindings::exports::vnode::host::{commands as wit, server};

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
    more_keys: MoreKeys,
    unlisted_keys: UnlistedKeys,
    map_as_pairs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoreKeys {
    None,
    Optional(u32),
    HalfAfter(&'static str, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnlistedKeys {
    Never,
    WithKeyword(&'static [&'static str]),
    Always,
}

impl Details {
    /// The default details: no key-count argument and no special RESP2 reply shape.
    pub const NONE: Details = Details {
        key_count: None,
        flat_pairs: false,
        null_array_from: None,
        more_keys: MoreKeys::None,
        unlisted_keys: UnlistedKeys::Never,
        map_as_pairs: false,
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

    /// Sends a map to RESP2 clients as an array of pairs. Like the next four methods, it needs host
    /// 0.1.2 and makes the vnode a [server](crate::server).
    pub const fn map_as_pairs(mut self) -> Details {
        self.map_as_pairs = true;
        self
    }

    /// Declares that the argument at `position` is a key, if it is given.
    pub const fn optional_key(mut self, position: u32) -> Details {
        self.more_keys = MoreKeys::Optional(position);
        self
    }

    /// Declares that the first half of the arguments after `keyword` are keys, as in
    /// `STREAMS key... id...`. The keyword is searched from position `from`.
    pub const fn keys_after(mut self, keyword: &'static str, from: u32) -> Details {
        self.more_keys = MoreKeys::HalfAfter(keyword, from);
        self
    }

    /// Declares that the command can access any key if one of `keywords` is among its arguments. It
    /// then needs access to the whole service.
    pub const fn unlisted_keys_with(mut self, keywords: &'static [&'static str]) -> Details {
        self.unlisted_keys = UnlistedKeys::WithKeyword(keywords);
        self
    }

    /// Declares that the command runs its client's code. It needs access to the whole service and
    /// to every channel.
    pub const fn runs_code(mut self) -> Details {
        self.unlisted_keys = UnlistedKeys::Always;
        self
    }

    /// The positions of the keys that these details declare, as the host finds them.
    pub fn more_keys(&self, words: &[impl AsRef<[u8]>]) -> Range<usize> {
        match self.more_keys {
            MoreKeys::None => self.counted_keys(words),
            MoreKeys::Optional(at) => at as usize..words.len().min(at as usize + 1),
            MoreKeys::HalfAfter(keyword, from) => {
                let mut rest = words.iter().enumerate().skip(from as usize);
                let found =
                    rest.find(|(_, word)| word.as_ref().eq_ignore_ascii_case(keyword.as_bytes()));
                found.map_or(0..0, |(at, _)| at + 1..at + 1 + (words.len() - at - 1) / 2)
            }
        }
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

    /// The part of the details that belongs to the `server` interface, if any is set.
    pub(crate) fn traits(self, name: &str) -> Option<server::Traits> {
        let own = (self.more_keys, self.unlisted_keys, self.map_as_pairs);
        (own != (MoreKeys::None, UnlistedKeys::Never, false)).then(|| server::Traits {
            name: name.to_owned(),
            more_keys: match self.more_keys {
                MoreKeys::None => server::MoreKeys::None,
                MoreKeys::Optional(at) => server::MoreKeys::Optional(at),
                MoreKeys::HalfAfter(word, from) => server::MoreKeys::HalfAfter((word.into(), from)),
            },
            unlisted_keys: match self.unlisted_keys {
                UnlistedKeys::Never => server::UnlistedKeys::Never,
                UnlistedKeys::WithKeyword(words) => server::UnlistedKeys::WithKeyword(
                    words.iter().map(|&word| word.into()).collect(),
                ),
                UnlistedKeys::Always => server::UnlistedKeys::Always,
            },
            map_as_pairs: self.map_as_pairs,
        })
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
