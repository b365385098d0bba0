//! A string that is read or changed in parts.
//!
//! `SET` stores a string in one row. Once a change in place makes it longer than `WHOLE_BYTES_MAX`,
//! it is split into chunks, so that further changes cost a logarithm of its length. Zeros that were
//! never written take no space, which keeps a sparse bitmap small.

use std::ops::{ControlFlow, Range};

use guest_sdk::prelude::*;

use super::{Collection, Direction, Head, Target, Type};
use crate::notify::{self, Class};

/// Redis's limit on the length of a string.
const BYTES_MAX: usize = 512 << 20;
/// The limit on the part that one command reads.
const READ_BYTES_MAX: usize = 48 << 20;
const WHOLE_BYTES_MAX: usize = 16 << 10;
const CHUNK_BYTES: usize = 2048;

/// An open string. Changes stay in memory until [`save`](Self::save). A missing key opens as empty.
pub(crate) struct Text<'a> {
    command: &'a Command<'a>,
    key: &'a [u8],
    len: usize,
    body: Body<'a>,
}

enum Body<'a> {
    Stored(Option<Head>),
    Changed(Vec<u8>, Option<u64>),
    /// The first tree has the chunks by number, and the second has the length.
    Paged(Collection<'a>),
}

fn chunk_key(offset: usize) -> [u8; 8] {
    ((offset / CHUNK_BYTES) as u64).to_be_bytes()
}

fn number(bytes: &[u8]) -> usize {
    let number = bytes.try_into().map_or(0, u64::from_be_bytes);
    number.try_into().unwrap_or(usize::MAX)
}

fn patch(bytes: &mut Vec<u8>, offset: usize, new: &[u8]) {
    bytes.resize(bytes.len().max(offset + new.len()), 0);
    bytes.splice(offset..offset + new.len(), new.iter().copied());
}

impl<'a> Text<'a> {
    pub(crate) fn open(command: &'a Command, key: &'a [u8]) -> Result<Self> {
        Self::from_head(command, key, Head::get_as(command, key, Type::STRINGS)?)
    }

    pub(crate) fn from_head(
        command: &'a Command,
        key: &'a [u8],
        head: Option<Head>,
    ) -> Result<Self> {
        let (len, body) = match head {
            Some(head) if head.kind == Type::PagedString => {
                let mut chunks = Collection::from_head(command, key, &head)?;
                (number(chunks.index().at(0)?.value), Body::Paged(chunks))
            }
            head => (
                head.as_ref().map_or(0, |head| head.body().len()),
                Body::Stored(head),
            ),
        };
        Ok(Self {
            command,
            key,
            len,
            body,
        })
    }

    pub(crate) fn exists(&self) -> bool {
        !matches!(self.body, Body::Stored(None))
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Calls `visit` with the offset and the bytes of each stored part of `range`, in order. All
    /// other bytes are zero.
    pub(crate) fn parts(
        &mut self,
        range: Range<usize>,
        mut visit: impl FnMut(usize, &[u8]) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut clipped = |offset: usize, bytes: &[u8]| {
            let within = |at: usize| at.saturating_sub(offset).min(bytes.len());
            match bytes.get(within(range.start)..within(range.end)) {
                None | Some([]) => ControlFlow::Continue(()),
                Some(part) => visit(offset.max(range.start), part),
            }
        };
        let whole = match &mut self.body {
            Body::Stored(head) => head.as_ref().map_or(&[][..], Head::body),
            Body::Changed(bytes, _) => bytes,
            Body::Paged(chunks) => {
                let start = chunks.elements().rank(&chunk_key(range.start))?;
                let end = chunks.elements().rank(&chunk_key(range.end + CHUNK_BYTES - 1))?;
                return chunks.elements().walk(start..end, Direction::Forward, |chunk| {
                    clipped(number(chunk.key) * CHUNK_BYTES, chunk.value)
                });
            }
        };
        _ = clipped(0, whole);
        Ok(())
    }

    /// The bytes of `range`. Those beyond the end are zero.
    pub(crate) fn read(&mut self, range: Range<usize>) -> Result<Vec<u8>> {
        if range.len() > READ_BYTES_MAX {
            let why = format!(
                "at most {READ_BYTES_MAX} bytes of a string can be read at once; use GETRANGE"
            );
            return Err(Error::new("TOOBIG", why));
        }
        let (mut bytes, start) = (vec![0; range.len()], range.start);
        self.parts(range, |offset, part| {
            patch(&mut bytes, offset - start, part);
            ControlFlow::Continue(())
        })?;
        Ok(bytes)
    }

    /// The whole string, if it exists.
    pub(crate) fn value(&mut self) -> Result<Option<Bytes>> {
        match &self.body {
            Body::Stored(head) => Ok(head.as_ref().map(|head| head.body().into())),
            _ => Ok(Some(self.read(0..self.len)?.into())),
        }
    }

    pub(crate) fn deadline(&self) -> Option<u64> {
        match &self.body {
            Body::Stored(head) => head.as_ref().and_then(|head| head.deadline),
            Body::Changed(_, deadline) => *deadline,
            Body::Paged(chunks) => chunks.deadline,
        }
    }

    /// Overwrites the bytes from `offset` on, and extends the string as needed.
    pub(crate) fn write(&mut self, mut offset: usize, mut new: &[u8]) -> Result<()> {
        let len = self.len.max(offset.saturating_add(new.len()));
        if len > BYTES_MAX {
            return Err("string exceeds maximum allowed size (proto-max-bulk-len)".into());
        }
        if let Body::Stored(_) = self.body {
            self.body = Body::Changed(self.read(0..self.len)?, self.deadline());
        }
        self.len = len;
        if let Body::Changed(bytes, deadline) = &self.body
            && len > WHOLE_BYTES_MAX
        {
            let mut chunks = Collection::empty(self.command, self.key, Type::PagedString);
            let keys = Vec::from_iter((0..bytes.len()).step_by(CHUNK_BYTES).map(chunk_key));
            let entries = keys.iter().zip(bytes.chunks(CHUNK_BYTES));
            chunks.elements().insert(0, entries.map(|(key, value)| super::Entry { key, value }))?;
            chunks.deadline = *deadline;
            self.body = Body::Paged(chunks);
        }
        match &mut self.body {
            Body::Stored(_) => {}
            Body::Changed(bytes, _) => patch(bytes, offset, new),
            Body::Paged(chunks) => {
                while let Some(part) = new
                    .split_off(..new.len().min(CHUNK_BYTES - offset % CHUNK_BYTES))
                    .filter(|part| !part.is_empty())
                {
                    let key = chunk_key(offset);
                    let stored = chunks.elements().get(Target::Key(&key))?;
                    let mut chunk = stored.map(|entry| entry.value.to_vec()).unwrap_or_default();
                    patch(&mut chunk, offset % CHUNK_BYTES, part);
                    chunks.elements().set(&key, &chunk)?;
                    offset += part.len();
                }
                chunks.index().set(&[], &(len as u64).to_be_bytes())?;
            }
        }
        Ok(())
    }

    /// Writes the changes, if there are any, and announces them as `event`.
    pub(crate) fn save(self, event: &str) -> Result<()> {
        match self.body {
            Body::Stored(_) => Ok(()),
            Body::Changed(bytes, deadline) => {
                Head::put(self.command, self.key, (Type::String, deadline), &bytes)?;
                notify::event(Class::String, event, self.key)
            }
            Body::Paged(chunks) => chunks.save(event),
        }
    }
}
