//! The name and arguments of a command, without copying them out of the read buffer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

/// The words of a command, name first, as ranges of the buffer in which they arrived. The commands
/// of one read share that buffer. The name of the user who sent them travels with them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandArgs {
    buffer: Bytes,
    /// Room for those of most commands. With one less a request would be as large as the blocks of one of the allocator's size classes,
    /// for which mimalloc 3 always goes the long way.
    ranges: SmallVec<[Range<u32>; 4]>,
    caller: Option<Arc<str>>,
}

impl CommandArgs {
    /// Words that lie at `ranges` of `buffer`; a range outside it is an empty word.
    pub fn new(buffer: Bytes, ranges: &[Range<usize>]) -> CommandArgs {
        CommandArgs {
            buffer,
            ranges: ranges.iter().map(short).collect(),
            caller: None,
        }
    }

    /// Adds the word that lies at `range` of the buffer.
    #[inline]
    pub fn push(&mut self, range: Range<usize>) {
        self.ranges.push(short(&range));
    }

    /// No words, in the same buffer.
    #[inline]
    #[must_use]
    pub fn without_words(&self) -> CommandArgs {
        CommandArgs::new(self.buffer.clone(), &[])
    }

    /// Whether the words of both lie in one buffer.
    #[inline]
    pub fn shares_buffer(&self, other: &CommandArgs) -> bool {
        std::ptr::eq(&*self.buffer, &*other.buffer)
    }

    /// Adds up to `count` words of a command that [shares its buffer](Self::shares_buffer).
    #[inline]
    pub fn append(&mut self, other: &CommandArgs, count: usize) {
        debug_assert!(self.shares_buffer(other), "ranges of another buffer");
        self.ranges.extend(other.ranges.iter().take(count).cloned());
    }

    /// A single word.
    pub fn one(word: Bytes) -> CommandArgs {
        let ranges = std::iter::once(short(&(0..word.len()))).collect();
        CommandArgs {
            buffer: word,
            ranges,
            caller: None,
        }
    }

    /// Words with a buffer of their own.
    pub fn copy<'a>(words: impl IntoIterator<Item = &'a [u8], IntoIter: Clone>) -> CommandArgs {
        let words = words.into_iter();
        let mut buffer = Vec::with_capacity(words.clone().map(<[u8]>::len).sum());
        let mut ranges = SmallVec::new();
        for word in words {
            let start = buffer.len();
            buffer.extend_from_slice(word);
            ranges.push(short(&(start..buffer.len())));
        }
        CommandArgs {
            buffer: buffer.into(),
            ranges,
            caller: None,
        }
    }

    /// The same words as sent by this user.
    #[must_use]
    #[inline]
    pub fn sent_by(mut self, caller: Option<&Arc<str>>) -> CommandArgs {
        self.caller = caller.cloned();
        self
    }

    /// The user who sent them; `None` without access control, and for the host's own commands.
    #[inline]
    pub fn caller(&self) -> Option<&Arc<str>> {
        self.caller.as_ref()
    }

    /// How many words, the name included.
    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Whether there is no word at all.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The word at `position`, 0 being the name; empty past the end.
    #[inline]
    pub fn get(&self, position: usize) -> &[u8] {
        self.ranges
            .get(position)
            .map_or(b"", |range| self.slice(range))
    }

    /// The words after the name.
    pub fn args(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ranges.iter().skip(1).map(|range| self.slice(range))
    }

    /// Every word.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        self.ranges.iter().map(|range| self.slice(range))
    }

    /// Bytes of all words.
    pub fn bytes(&self) -> usize {
        self.iter().map(<[u8]>::len).sum()
    }

    #[inline]
    fn slice(&self, range: &Range<u32>) -> &[u8] {
        self.buffer
            .get(range.start as usize..range.end as usize)
            .unwrap_or_default()
    }
}

/// Half the size: requests are moved often, and their buffers stay far below 4 GiB.
#[inline]
fn short(range: &Range<usize>) -> Range<u32> {
    let bound = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    bound(range.start)..bound(range.end)
}
