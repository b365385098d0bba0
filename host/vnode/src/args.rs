//! The name and arguments of a command, without copying them out of the read buffer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use vnode_protocol::descriptor::server::{in_database, split_database};
use vnode_protocol::trace_context::TraceContext;

/// The name and arguments of a command (its "words"), as ranges of the buffer in which they
/// arrived. The commands of one read share that buffer. Also carries the name of the sending user,
/// and the span under which the command is traced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandArgs {
    buffer: Bytes,
    /// Stores up to four argument ranges inline, which covers most commands.
    ranges: SmallVec<Range<u32>, 4>,
    caller: Option<Arc<str>>,
    extras: Option<Box<Extras>>,
}

/// Optional data that only a few requests have. It is kept here because the released `Request` type
/// cannot gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Extras {
    trace: Option<TraceContext>,
    kind: Option<Kind>,
}

/// The kinds of requests that the released `Work` lacks, with their wire tags at feature level 4.
/// Each has one argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Census = 18,
    Cleanup = 19,
    History = 20,
    IdentifiedTasks = 21,
    SensitiveClaim = 22,
    Atomic = 23,
    Entities = 30,
    Files = 40,
}

impl CommandArgs {
    /// Creates arguments from `ranges` of `buffer`. An out-of-bounds range yields an empty
    /// argument.
    pub fn new(buffer: Bytes, ranges: &[Range<usize>]) -> CommandArgs {
        CommandArgs {
            buffer,
            ranges: ranges.iter().map(to_u32_range).collect(),
            caller: None,
            extras: None,
        }
    }

    /// Appends the argument at `range` of the buffer.
    #[inline]
    pub fn push(&mut self, range: Range<usize>) {
        self.ranges.push(to_u32_range(&range));
    }

    /// An empty argument list that shares this buffer.
    #[inline]
    #[must_use]
    pub fn without_words(&self) -> CommandArgs {
        CommandArgs::new(self.buffer.clone(), &[])
    }

    /// Whether `self` and `other` point into the same buffer.
    #[inline]
    pub fn shares_buffer(&self, other: &CommandArgs) -> bool {
        std::ptr::eq(&*self.buffer, &*other.buffer)
    }

    /// Appends up to `count` arguments from `other`, which must [share this
    /// buffer](Self::shares_buffer).
    #[inline]
    pub fn append(&mut self, other: &CommandArgs, count: usize) {
        debug_assert!(
            self.shares_buffer(other),
            "cannot append command arguments that are stored in a different buffer"
        );
        self.ranges.extend(other.ranges.iter().take(count).cloned());
    }

    /// A list with a single argument.
    pub fn one(word: Bytes) -> CommandArgs {
        let ranges = std::iter::once(to_u32_range(&(0..word.len()))).collect();
        CommandArgs {
            buffer: word,
            ranges,
            caller: None,
            extras: None,
        }
    }

    /// Copies `words` into a new buffer.
    pub fn copy<'a>(words: impl IntoIterator<Item = &'a [u8], IntoIter: Clone>) -> CommandArgs {
        let words = words.into_iter();
        let mut buffer = Vec::with_capacity(words.clone().map(<[u8]>::len).sum());
        let mut ranges = SmallVec::new();
        for word in words {
            let start = buffer.len();
            buffer.extend_from_slice(word);
            ranges.push(to_u32_range(&(start..buffer.len())));
        }
        CommandArgs {
            buffer: buffer.into(),
            ranges,
            caller: None,
            extras: None,
        }
    }

    /// Sets the user who sent the command.
    #[must_use]
    #[inline]
    pub fn sent_by(mut self, caller: Option<&Arc<str>>) -> CommandArgs {
        self.caller = caller.cloned();
        self
    }

    /// The user who sent the command; `None` without access control, and for the host's own
    /// commands.
    #[inline]
    pub fn caller(&self) -> Option<&Arc<str>> {
        self.caller.as_ref()
    }

    /// Makes the command part of a distributed trace. Needs feature level 3.
    #[doc(hidden)]
    pub fn set_trace(&mut self, parent: TraceContext) {
        self.extras.get_or_insert_default().trace = Some(parent);
    }

    /// The span under which the command is traced.
    #[doc(hidden)]
    #[inline]
    pub fn trace(&self) -> Option<TraceContext> {
        self.extras.as_ref()?.trace
    }

    pub(crate) fn set_kind(&mut self, kind: Kind) {
        self.extras.get_or_insert_default().kind = Some(kind);
    }

    #[inline]
    pub(crate) fn kind(&self) -> Option<Kind> {
        self.extras.as_ref()?.kind
    }

    /// Directs the command to a database. Call it after [`sent_by`](Self::sent_by), because the
    /// database travels with the [caller](Self::caller).
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn in_database(mut self, database: u8) -> CommandArgs {
        #[cold]
        fn with_database(caller: Option<&str>, database: u8) -> Arc<str> {
            in_database(caller, database).into()
        }
        if database != 0 {
            self.caller = Some(with_database(self.caller.as_deref(), database));
        }
        self
    }

    /// The database that the command is directed to.
    #[doc(hidden)]
    #[inline]
    pub fn database(&self) -> u8 {
        let split = self.caller.as_deref().and_then(split_database);
        split.map_or(0, |(database, _)| database)
    }

    /// The number of arguments, including the command name.
    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Whether the list is empty, without even a command name.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The argument at `position`, where 0 is the command name; empty past the end.
    #[inline]
    pub fn get(&self, position: usize) -> &[u8] {
        self.ranges
            .get(position)
            .map_or(b"", |range| self.slice(range))
    }

    /// The arguments after the command name.
    pub fn args(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ranges.iter().skip(1).map(|range| self.slice(range))
    }

    /// The command name and all arguments.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        self.ranges.iter().map(|range| self.slice(range))
    }

    /// The total size of the command name and arguments, in bytes.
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

/// Narrows a range to `u32` to halve its size: requests are moved often, and their buffers stay far
/// below 4 GiB.
#[inline]
fn to_u32_range(range: &Range<usize>) -> Range<u32> {
    let bound = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    bound(range.start)..bound(range.end)
}
