//! What a guest declares in order to stand in for a data server. See wit/server.wit.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{CommandSpec, Details};
use crate::resp::Protocol;
use crate::resp::wire::{self, Resp2Form};
use crate::resp::write;

/// A guest's declaration.
#[derive(Clone, Debug, Default)]
pub struct Server {
    pub single_placement: bool,
    pub large_limits: bool,
    pub databases: u8,
    pub settings: Vec<Setting>,
}

/// A key of the service's configuration that `CONFIG` reads and changes.
#[derive(Clone, Debug)]
pub struct Setting {
    pub name: String,
    pub default: String,
    pub is_size: bool,
}

impl Setting {
    /// The value that `CONFIG GET` shows under the configuration `config`.
    pub fn shown(&self, config: &BTreeMap<String, String>) -> String {
        let value = config.get(&self.name).unwrap_or(&self.default);
        let bytes = size(value).filter(|_| self.is_size);
        bytes.map_or_else(|| value.clone(), |bytes| bytes.to_string())
    }
}

/// Parses a size with Redis's units: `k` is 1000 bytes, and `kb` is 1024.
fn size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = match text.strip_prefix(digits)? {
        "" | "b" => 1,
        "k" => 1000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

/// The properties of a command beyond its [`CommandSpec`] and [`Details`].
#[derive(Clone, Debug, Default)]
pub struct Traits {
    pub more_keys: MoreKeys,
    pub unlisted_keys: UnlistedKeys,
    pub map_as_pairs: bool,
}

/// Where a command has keys that its [`CommandSpec`] cannot describe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MoreKeys {
    #[default]
    None,
    Optional(usize),
    /// The first half of the arguments after a keyword, which is searched from a position.
    HalfAfter(String, usize),
}

/// Whether a command can access keys that are not among its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UnlistedKeys {
    #[default]
    Never,
    WithKeyword(Vec<String>),
    Always,
}

/// Everything that a guest declares about a command in addition to its [`CommandSpec`].
#[derive(Clone, Debug, Default)]
pub struct Syntax {
    pub details: Details,
    /// `None` unless the guest is a [`Server`].
    pub traits: Option<Traits>,
}

impl Syntax {
    /// The syntax of a command that declares nothing.
    pub const PLAIN: &'static Syntax = &Syntax {
        details: Details {
            key_count: None,
            flat_pairs: false,
            null_array_from: None,
        },
        traits: None,
    };

    /// The positions of all keys in a call with `words` arguments.
    #[inline]
    pub fn key_positions<'a, W: Fn(usize) -> Option<&'a [u8]> + Copy>(
        &self,
        spec: &CommandSpec,
        words: usize,
        word: W,
    ) -> impl Iterator<Item = usize> + use<W> {
        let more = self
            .traits
            .as_ref()
            .map(|traits| traits.more_keys.positions(words, word));
        (self.details.key_positions(spec, words, word)).chain(more.unwrap_or_default())
    }

    /// The keys that decide where a call runs. A server's call without keys has the empty key.
    #[inline]
    pub fn keys<'a, W: Fn(usize) -> Option<&'a [u8]> + Copy>(
        &self,
        spec: &CommandSpec,
        words: usize,
        word: W,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a, W> {
        let mut positions = self.key_positions(spec, words, word);
        let has_default = self.traits.is_some() && spec.kind != super::CommandKind::Any;
        let mut default = has_default.then_some(&[][..]);
        std::iter::from_fn(move || positions.next().and_then(word).or(default.take()))
    }

    /// Whether the positions of the command's keys depend on its arguments.
    pub fn has_movable_keys(&self) -> bool {
        let more = self.traits.as_ref().map(|traits| &traits.more_keys);
        self.details.key_count.is_some() || more.is_some_and(|more| *more != MoreKeys::None)
    }

    /// Whether the command runs its client's code, which may publish on any channel.
    #[inline]
    pub fn runs_code(&self) -> bool {
        (self.traits.as_ref()).is_some_and(|traits| traits.unlisted_keys == UnlistedKeys::Always)
    }

    /// Whether a call with these arguments can access keys that are not among them.
    pub fn has_unlisted_keys<'a>(&self, mut args: impl Iterator<Item = &'a [u8]>) -> bool {
        match self.traits.as_ref().map(|traits| &traits.unlisted_keys) {
            None | Some(UnlistedKeys::Never) => false,
            Some(UnlistedKeys::WithKeyword(keywords)) => args.any(|arg| {
                keywords
                    .iter()
                    .any(|one| arg.eq_ignore_ascii_case(one.as_bytes()))
            }),
            Some(UnlistedKeys::Always) => true,
        }
    }

    /// How the reply to a call with `words` arguments is sent.
    #[inline]
    pub fn reply_form(&self, words: usize) -> ReplyForm {
        ReplyForm {
            plain: self.details.resp2_form(words),
            map_as_pairs: self
                .traits
                .as_ref()
                .is_some_and(|traits| traits.map_as_pairs),
        }
    }
}

impl MoreKeys {
    #[inline]
    fn positions<'a>(
        &self,
        words: usize,
        word: impl Fn(usize) -> Option<&'a [u8]>,
    ) -> Range<usize> {
        match self {
            MoreKeys::None => 0..0,
            MoreKeys::Optional(at) => *at..words.min(at + 1),
            MoreKeys::HalfAfter(keyword, from) => half_after(keyword, *from..words, word),
        }
    }
}

/// The first half of the `positions` that follow `keyword`.
#[cold]
fn half_after<'a>(
    keyword: &str,
    mut positions: Range<usize>,
    word: impl Fn(usize) -> Option<&'a [u8]>,
) -> Range<usize> {
    let is_keyword = |word: &[u8]| word.eq_ignore_ascii_case(keyword.as_bytes());
    let found = positions.find(|at| word(*at).is_some_and(is_keyword));
    found.map_or(0..0, |at| at + 1..at + 1 + positions.len() / 2)
}

/// The special RESP2 encodings of a reply.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyForm {
    plain: Resp2Form,
    map_as_pairs: bool,
}

impl ReplyForm {
    /// Appends a validated RESP3 value to `out`, in the client's protocol.
    #[inline]
    pub fn transcode(self, resp3: &[u8], protocol: Protocol, out: &mut Vec<u8>) {
        if !(self.map_as_pairs && protocol == Protocol::Resp2 && resp3.starts_with(b"%")) {
            return self.plain.transcode(resp3, protocol, out);
        }
        let members = Vec::from_iter(wire::each_member(resp3));
        write::array(out, members.len() / 2);
        for pair in members.chunks(2) {
            write::array(out, 2);
            pair.iter().for_each(|member| wire::downgrade(member, out));
        }
    }
}

/// Adds a client's database to the string that names a request's caller.
///
/// The result starts with a tab and two hexadecimal digits. No user's name starts with a tab,
/// and only hosts that can load a [`Server`] guest get such a request.
pub fn in_database(caller: Option<&str>, database: u8) -> String {
    format!("\t{database:02x}{}", caller.unwrap_or_default())
}

/// Splits the result of [`in_database`]. Returns `None` for the caller of a request in database 0.
#[inline]
pub fn split_database(caller: &str) -> Option<(u8, Option<&str>)> {
    let (database, user) = caller.strip_prefix('\t')?.split_at_checked(2)?;
    let user = Some(user).filter(|user| !user.is_empty());
    Some((u8::from_str_radix(database, 16).ok()?, user))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_keeps_its_name_in_every_database() {
        for (user, database) in [
            (None, 1),
            (Some("ada"), 15),
            (Some("\nissuer\nsub\n{}"), 255),
        ] {
            assert_eq!(
                split_database(&in_database(user, database)),
                Some((database, user))
            );
            assert_eq!(user.and_then(split_database), None);
        }
    }

    #[test]
    fn keys_after_a_keyword_are_the_first_half_of_the_rest() {
        let positions = |line: &str| {
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            MoreKeys::HalfAfter("STREAMS".into(), 2)
                .positions(words.len(), |at| words.get(at).copied())
        };
        assert_eq!(positions("READ streams streams a b 0 0"), 3..5);
        assert!(positions("READ streams a 0").is_empty());
        assert!(positions("READ x STREAMS").is_empty());
    }

    #[test]
    fn sizes_have_the_units_of_redis() {
        let sizes = [
            "7",
            "2k",
            "2KB",
            "1gb",
            "1.5mb",
            "-1",
            "mb",
            "99999999999999999gb",
        ]
        .map(size);
        assert_eq!(sizes[..4], [7, 2000, 2048, 1 << 30].map(Some));
        assert_eq!(sizes[4..], [None; 4]);
    }
}
