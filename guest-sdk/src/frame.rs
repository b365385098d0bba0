//! Implements the store for commands that run through the batch interface. A *frame* holds the
//! values of one command's declared keys, and the command's writes to them.
//!
//! Any other store access defers the command: the host runs it again through the typed interface.
//! While no frame is open, the store's functions call the host directly.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use crate::store::Lifetime;
use crate::{Bytes, Error, Reply, Result, resp};

thread_local! {
    static FRAME: RefCell<Frame> = const { RefCell::new(Frame::closed()) };
}

/// The maximum capacity that the write buffer keeps between commands. The limit prevents one large
/// value from holding memory for the life of the instance.
const WRITTEN_BYTES_KEPT: usize = 64 * 1024;

/// One command's declared keys. The vectors are reused between frames to avoid allocations.
pub(crate) struct Frame {
    /// The input buffer from the host. The byte ranges in `slots` are positions in this buffer.
    /// `None` between commands.
    buffer: Option<Rc<Vec<u8>>>,
    slots: Vec<Slot>,
    /// The written values that are not slices of `buffer`, concatenated.
    written: Vec<u8>,
    now_ms: u64,
    may_write: bool,
    deferred: bool,
}

struct Slot {
    key: Range<usize>,
    value: Value,
    effect: Effect,
    /// When the value that `effect` writes expires.
    lifetime: Lifetime,
}

/// The value that the host sent for a key.
pub(crate) enum Value {
    Absent,
    Present(Range<usize>),
    /// The host did not send the value, because the command writes its keys without reading them.
    Unsent,
}

enum Effect {
    None,
    /// A write whose value is this slice of the host's buffer, usually an argument of the command.
    Pass(Range<usize>),
    /// Writes a value that is not a slice of the host's input buffer. The range is the value's
    /// position in the frame's `written` buffer.
    Put(Range<usize>),
    Delete,
}

/// The position of `part` in `buffer`, if it is a subslice of it.
#[inline]
pub(crate) fn subslice_range(part: &[u8], buffer: &[u8]) -> Option<Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(buffer.as_ptr().addr())?;
    let end = start.checked_add(part.len())?;
    (end <= buffer.len()).then_some(start..end)
}

/// Runs `f` on the open frame; returns `None` if no frame is open.
#[inline]
pub(crate) fn with<R>(f: impl FnOnce(&mut Frame) -> R) -> Option<R> {
    FRAME.with_borrow_mut(|frame| frame.buffer.is_some().then(|| f(frame)))
}

/// Starts one command of the batch interface, by resetting the frame that holds the command's keys
/// and values. `f` adds the keys with [`Frame::add`].
pub(crate) fn open<R>(
    buffer: &Rc<Vec<u8>>,
    now_ms: u64,
    may_write: bool,
    f: impl FnOnce(&mut Frame) -> R,
) -> R {
    FRAME.with_borrow_mut(|frame| {
        frame.buffer = Some(Rc::clone(buffer));
        frame.slots.clear();
        frame.written.clear();
        frame.written.shrink_to(WRITTEN_BYTES_KEPT);
        frame.now_ms = now_ms;
        frame.may_write = may_write;
        frame.deferred = false;
        f(frame)
    })
}

/// Ends the current batched command, and appends its encoded result to `answers`.
pub(crate) fn close(result: Result<Reply>, answers: &mut Vec<u8>) {
    FRAME.with_borrow_mut(|frame| {
        match result {
            _ if frame.deferred => answers.push(2),
            Ok(reply) => {
                frame.effects(answers);
                let at = answers.len();
                answers.extend_from_slice(&[0; 4]);
                resp::write(&reply, answers);
                let length = length(answers.len().saturating_sub(at).saturating_sub(4));
                if let Some(place) = answers.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
                    *place = length;
                }
            }
            Err(error) => {
                answers.push(1);
                bytes(error.code().as_bytes(), answers);
                bytes(error.message().as_bytes(), answers);
            }
        }
        frame.buffer = None;
    });
}

impl Frame {
    const fn closed() -> Self {
        Self {
            buffer: None,
            slots: Vec::new(),
            written: Vec::new(),
            now_ms: 0,
            may_write: false,
            deferred: false,
        }
    }

    /// Adds a declared key and its stored value.
    #[inline]
    pub(crate) fn add(&mut self, key: Range<usize>, value: Value) {
        self.slots.push(Slot {
            key,
            value,
            effect: Effect::None,
            lifetime: Lifetime::Unchanged,
        });
    }

    /// Marks the command as deferred. Its result is ignored, and the host runs it again through the
    /// typed interface.
    pub(crate) fn defer(&mut self) -> Error {
        self.deferred = true;
        Error::err("deferred")
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        let at = self.find(key)?;
        let (Some(slot), Some(buffer)) = (self.slots.get(at), &self.buffer) else {
            return Ok(None);
        };
        Ok(match (&slot.effect, &slot.value) {
            (Effect::None, Value::Present(range)) | (Effect::Pass(range), _) => {
                Some(Bytes::part(buffer, range.clone()))
            }
            (Effect::None, Value::Absent) | (Effect::Delete, _) => None,
            (Effect::None, Value::Unsent) => return Err(self.defer()),
            (Effect::Put(range), _) => self.written.get(range.clone()).map(Bytes::from),
        })
    }

    #[inline]
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], lifetime: Lifetime) -> Result<()> {
        let at = self.find_to_write(key)?;
        let sent = self
            .buffer
            .as_ref()
            .and_then(|buffer| subslice_range(value, buffer));
        let effect = match sent {
            _ if matches!(lifetime, Lifetime::Until(ms) if ms <= self.now_ms) => Effect::Delete,
            Some(range) => Effect::Pass(range),
            None => {
                let start = self.written.len();
                self.written.extend_from_slice(value);
                Effect::Put(start..self.written.len())
            }
        };
        if let Some(slot) = self.slots.get_mut(at) {
            slot.lifetime = match (lifetime, &slot.effect) {
                (Lifetime::Unchanged, Effect::Delete) => Lifetime::Unlimited,
                (Lifetime::Unchanged, _) => slot.lifetime,
                _ => lifetime,
            };
            slot.effect = effect;
        }
        Ok(())
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<bool> {
        let at = self.find_to_write(key)?;
        let Some(slot) = self.slots.get_mut(at) else {
            return Ok(false);
        };
        let had = match (&slot.effect, &slot.value) {
            (Effect::None, Value::Present(_)) | (Effect::Pass(_) | Effect::Put(_), _) => true,
            (Effect::None, Value::Absent) | (Effect::Delete, _) => false,
            (Effect::None, Value::Unsent) => return Err(self.defer()),
        };
        if had {
            slot.effect = Effect::Delete;
        }
        Ok(had)
    }

    /// Finds the slot of a key that the command is about to write. If the command was declared
    /// read-only, this defers it to the typed interface, where the host rejects the write.
    #[inline]
    fn find_to_write(&mut self, key: &[u8]) -> Result<usize> {
        if self.may_write {
            self.find(key)
        } else {
            Err(self.defer())
        }
    }

    /// Finds the first slot that holds `key`, so that a key given twice is written only once. A
    /// linear search is enough, because nearly all commands have one key.
    #[inline]
    fn find(&mut self, key: &[u8]) -> Result<usize> {
        match (0..self.slots.len()).find(|at| self.is_at(*at, key)) {
            Some(at) => Ok(at),
            None => Err(self.defer()),
        }
    }

    #[inline]
    fn is_at(&self, at: usize, key: &[u8]) -> bool {
        let buffer = self.buffer.as_ref();
        let mine = self
            .slots
            .get(at)
            .zip(buffer)
            .and_then(|(slot, buffer)| buffer.get(slot.key.clone()));
        // Compare pointers first. Most guests pass the key argument's own slice, so the byte
        // comparison is usually skipped.
        mine.is_some_and(|mine| std::ptr::eq(mine, key) || mine == key)
    }

    /// Appends the success status byte and the command's encoded writes to `answers`.
    fn effects(&self, answers: &mut Vec<u8>) {
        let written = || {
            self.slots
                .iter()
                .enumerate()
                .filter(|(_, slot)| !matches!(slot.effect, Effect::None))
        };
        let [low, high] = short(written().count());
        answers.extend_from_slice(&[0, low, high]);
        let buffer = self.buffer.as_ref().map_or(&[][..], |buffer| buffer);
        for (at, slot) in written() {
            let [low, high] = short(at);
            let value = match &slot.effect {
                Effect::Pass(range) => buffer.get(range.clone()),
                Effect::Put(range) => self.written.get(range.clone()),
                Effect::None | Effect::Delete => {
                    answers.extend_from_slice(&[low, high, 0]);
                    continue;
                }
            };
            let value = value.unwrap_or_default();
            let [a, b, c, d] = length(value.len());
            match slot.lifetime {
                Lifetime::Unlimited => answers.extend_from_slice(&[low, high, 1, a, b, c, d]),
                Lifetime::Until(deadline_ms) => {
                    answers.extend_from_slice(&[low, high, 2]);
                    answers.extend_from_slice(&deadline_ms.to_le_bytes());
                    answers.extend_from_slice(&[a, b, c, d]);
                }
                Lifetime::Unchanged => answers.extend_from_slice(&[low, high, 3, a, b, c, d]),
            }
            answers.extend_from_slice(value);
        }
    }
}

#[inline]
fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&length(bytes.len()));
    out.extend_from_slice(bytes);
}

fn length(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

/// Encodes a key position as 16 bits. The position always fits, because the host sent the key count
/// as 16 bits.
fn short(position: usize) -> [u8; 2] {
    u16::try_from(position).unwrap_or(u16::MAX).to_le_bytes()
}
