//! Chooses the batch sizes of an import, which limit its memory use and the size of each command.
//! This module does no I/O.

use bytesize::ByteSize;

/// Approximate number of bytes to read from the source Redis in one round trip.
const ROUND_BYTES: usize = 4 << 20;
/// Maximum number of elements to read from one collection in one round trip.
const PAGE_ELEMENTS_MAX: usize = 1000;
/// Maximum number of elements to read in one round trip, summed over all collections.
const ROUND_ELEMENTS: usize = 5000;
/// The assumed size of an element if the source does not support MEMORY USAGE.
const ELEMENT_BYTES_GUESS: usize = 16 << 10;
/// Maximum number of element arguments in one write command. This limit ensures that the command
/// finishes well within the guest's time limit.
const CHUNK_WORDS_MAX: usize = 500;
const CHUNK_BYTES: usize = 256 << 10;
/// Number of arguments that precede the elements in a write command:
/// `VNODE.WITH ID token -- COMMAND key`.
const HEAD_WORDS: usize = 6;

/// The Redis data types that an import can copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    Hash,
    List,
    Set,
    Zset,
}

impl Kind {
    pub(super) const ALL: [Self; 5] = [Self::String, Self::Hash, Self::List, Self::Set, Self::Zset];

    /// The type's name in the reply to TYPE.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::Zset => "zset",
        }
    }

    pub(super) fn length_command(self) -> &'static str {
        match self {
            Self::String => "STRLEN",
            Self::Hash => "HLEN",
            Self::List => "LLEN",
            Self::Set => "SCARD",
            Self::Zset => "ZCARD",
        }
    }

    pub(super) fn write_command(self) -> &'static str {
        match self {
            Self::String => "SET",
            Self::Hash => "HSET",
            Self::List => "RPUSH",
            Self::Set => "SADD",
            Self::Zset => "ZADD",
        }
    }

    /// The number of command arguments per element.
    pub(super) fn width(self) -> usize {
        match self {
            Self::Hash | Self::Zset => 2,
            Self::String | Self::List | Self::Set => 1,
        }
    }
}

/// The name, type and size of a key in the source Redis.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    pub(super) kind: Kind,
    /// Length in bytes for a string, or number of elements for a collection.
    pub(super) length: usize,
    /// A collection's size in bytes, as estimated by the source's `MEMORY USAGE`.
    pub(super) memory: Option<usize>,
}

impl Entry {
    fn element_bytes(&self) -> usize {
        let average = self.memory.map(|bytes| bytes / self.length.max(1));
        average.unwrap_or(ELEMENT_BYTES_GUESS).max(1)
    }

    /// Returns the number of elements to read from this collection per page. It is at least two,
    /// because consecutive pages of a list overlap by one element.
    pub(super) fn page_elements(&self) -> usize {
        (ROUND_BYTES / self.element_bytes()).clamp(2, PAGE_ELEMENTS_MAX)
    }

    /// Estimates the bytes and elements that reading this key adds to one round trip. A collection
    /// that needs several pages is counted as filling a whole round trip.
    fn weight(&self) -> (usize, usize) {
        match self.kind {
            Kind::String => (self.length, 1),
            _ if self.length >= self.page_elements() => (ROUND_BYTES, ROUND_ELEMENTS),
            _ => (self.length * self.element_bytes(), self.length),
        }
    }
}

/// Splits keys into groups that are each small enough to be copied together.
pub(super) fn groups(entries: Vec<Entry>) -> Vec<Vec<Entry>> {
    let mut groups: Vec<Vec<Entry>> = Vec::new();
    let (mut bytes, mut elements) = (0_usize, 0_usize);
    for entry in entries {
        let weight = entry.weight();
        (bytes, elements) = (bytes.saturating_add(weight.0), elements + weight.1);
        match groups.last_mut() {
            Some(group) if bytes <= ROUND_BYTES && elements <= ROUND_ELEMENTS => group.push(entry),
            _ => {
                (bytes, elements) = weight;
                groups.push(vec![entry]);
            }
        }
    }
    groups
}

/// The target's size limits for a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) words: usize,
}

impl Limits {
    /// The smallest `args_max` limit with which an import can still write a hash field and its
    /// value in one command.
    pub(super) const WORDS_MIN: usize = HEAD_WORDS + 4;

    /// Parses the name and value pairs in the reply to `CONFIG GET *`.
    pub(super) fn parse(settings: &[Vec<u8>]) -> Option<Self> {
        let number = |wanted: &str| {
            let mut pairs = settings.as_chunks::<2>().0.iter();
            let [_, value] = pairs.find(|[name, _]| name == wanted.as_bytes())?;
            let size: ByteSize = str::from_utf8(value).ok()?.parse().ok()?;
            usize::try_from(size.as_u64()).ok()
        };
        Some(Self {
            key_bytes: number("limits.key_bytes_max")?,
            value_bytes: number("proto-max-bulk-len").or(number("limits.value_bytes_max"))?,
            words: number("limits.args_max")?,
        })
    }

    /// Splits a collection's arguments into chunks that each fit one command. The `width` arguments
    /// of one element always stay in the same chunk.
    pub(super) fn chunks<'a>(&self, words: &'a [Vec<u8>], width: usize) -> Vec<&'a [Vec<u8>]> {
        let words_max = self.words.saturating_sub(HEAD_WORDS).min(CHUNK_WORDS_MAX);
        let (mut chunks, mut rest) = (Vec::new(), words);
        while !rest.is_empty() {
            let (mut count, mut bytes) = (0, 0);
            for element in rest.chunks(width) {
                bytes += element.iter().map(Vec::len).sum::<usize>();
                if count > 0 && (count + width > words_max || bytes > CHUNK_BYTES) {
                    break;
                }
                count += element.len();
            }
            let (chunk, after) = rest.split_at(count);
            chunks.push(chunk);
            rest = after;
        }
        chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: Kind, length: usize, memory: usize) -> Entry {
        Entry {
            key: Vec::new(),
            kind,
            length,
            memory: Some(memory),
        }
    }

    #[test]
    fn import_splits_arguments_into_ordered_chunks_within_limits_and_keeps_pairs_together() {
        let limits = Limits {
            key_bytes: 0,
            value_bytes: 0,
            words: HEAD_WORDS + 5,
        };
        let mut words: Vec<Vec<u8>> = (0..14).map(|byte| vec![byte]).collect();
        words[7] = vec![0; 2 * CHUNK_BYTES];
        let chunks = limits.chunks(&words, 2);
        let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.len()).collect();
        assert_eq!(lengths, [4, 2, 2, 4, 2]);
        assert_eq!(chunks.concat(), words);
    }

    #[test]
    fn collection_with_larger_elements_is_read_in_pages_of_fewer_elements() {
        let page = |bytes: usize| entry(Kind::List, 100, 100 * bytes).page_elements();
        assert_eq!([0, 10, 1 << 20, 1 << 29].map(page), [1000, 1000, 4, 2]);
    }

    #[test]
    fn import_batches_keys_up_to_a_size_limit_and_copies_a_large_collection_alone() {
        let mut entries = vec![entry(Kind::String, 1 << 20, 0); 5];
        entries.push(entry(Kind::Hash, 1_000_000, 50_000_000));
        entries.extend(vec![entry(Kind::Set, 900, 9000); 6]);
        let sizes: Vec<usize> = groups(entries).iter().map(Vec::len).collect();
        assert_eq!(sizes, [4, 1, 1, 5, 1]);
    }
}
