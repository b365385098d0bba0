//! Encodes the frames and decodes the answers of the batch interface, defined in wit/batch.wit.
//!
//! Answers come from a guest and are not trusted: every length is checked.

use vnode_ring::PartitionId;

use super::{GuestError, Lifetime};

/// The maximum buffer capacity that a [`FrameWriter`] keeps after it is cleared. Each executor has
/// one writer, and so does each shadow run.
const KEPT_BYTES_MAX: usize = 64 * 1024;

/// Writes frames into a reusable buffer.
#[derive(Default)]
pub struct FrameWriter {
    bytes: Vec<u8>,
}

/// The fixed part of a frame.
#[derive(Clone, Copy, Debug)]
pub struct FrameHead {
    /// The wall-clock time on the receiving node, in milliseconds.
    pub now_ms: u64,
    /// The command's random seed.
    pub seed: u64,
    /// The command's cluster-wide id.
    pub request_id: u64,
    /// The partition whose vnode runs the command.
    pub partition: PartitionId,
    /// Whether the vnode is a fallback.
    pub fallback: bool,
    /// The command's index in the guest's descriptor.
    pub command: u16,
}

impl FrameWriter {
    /// Removes all frames. Keeps the buffer for reuse, up to a limit.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
    }

    /// The frames written so far.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Keeps only the first `length` bytes.
    pub fn truncate(&mut self, length: usize) {
        self.bytes.truncate(length);
    }

    /// Starts a frame and writes its arguments.
    pub fn command<'a>(&mut self, head: FrameHead, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        let numbers = [head.now_ms, head.seed, head.request_id].map(u64::to_le_bytes);
        self.bytes.extend_from_slice(numbers.as_flattened());
        self.count(head.partition.number().into());
        self.bytes.push(head.fallback.into());
        self.count(head.command.into());
        self.count(args.len());
        for arg in args {
            self.length(arg.len());
            self.bytes.extend_from_slice(arg);
        }
    }

    /// Writes the number of values that follow, one for each declared key.
    pub fn values(&mut self, count: usize) {
        self.count(count);
    }

    /// Writes one value. `read` appends its bytes and returns whether it exists.
    pub fn value<E>(
        &mut self,
        read: impl FnOnce(&mut Vec<u8>) -> Result<bool, E>,
    ) -> Result<(), E> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[1, 0, 0, 0, 0]);
        if read(&mut self.bytes)? {
            let length = u32::try_from(self.bytes.len() - start - 5).unwrap_or(u32::MAX);
            if let Some(place) = self.bytes.get_mut(start + 1..start + 5) {
                place.copy_from_slice(&length.to_le_bytes());
            }
        } else {
            self.bytes.truncate(start);
            self.bytes.push(0);
        }
        Ok(())
    }

    /// Writes a marker that tells the guest that a key's value is not included in the frame.
    pub fn unsent(&mut self) {
        self.bytes.push(2);
    }

    // The limits on arguments and batches keep every count within `u16` and every length within
    // `u32`, so these conversions never saturate.
    fn count(&mut self, count: usize) {
        let count = u16::try_from(count).unwrap_or(u16::MAX);
        self.bytes.extend_from_slice(&count.to_le_bytes());
    }

    fn length(&mut self, length: usize) {
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        self.bytes.extend_from_slice(&length.to_le_bytes());
    }
}

/// The guest's result for one command of a batch call.
#[derive(Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The command succeeded; its effects are not applied yet.
    Ok {
        /// The effects, in the order in which the guest produced them.
        effects: Effects<'a>,
        /// The reply. It should be one RESP3 value, but has not been validated yet.
        reply: &'a [u8],
    },
    /// The guest refused the command.
    Error {
        /// The error code.
        code: &'a [u8],
        /// The error message.
        message: &'a [u8],
    },
    /// The command cannot run in a batch, and must be run in a separate call through the typed
    /// interface.
    Deferred,
}

/// One write (a put or a delete) made by a command in the batch.
#[derive(Debug, PartialEq, Eq)]
pub struct Effect<'a> {
    /// The index of the written key in the command's list of declared keys.
    pub key: usize,
    /// The value to store; `None` deletes the key.
    pub value: Option<&'a [u8]>,
}

/// An iterator over the validated, encoded effects of one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effects<'a> {
    count: u16,
    bytes: &'a [u8],
}

impl<'a> Iterator for Effects<'a> {
    type Item = Effect<'a>;

    fn next(&mut self) -> Option<Effect<'a>> {
        Some(self.next_with_lifetime()?.0)
    }
}

impl<'a> Effects<'a> {
    /// Iterates over the effects, each paired with its value's expiry setting ([`Lifetime`]).
    pub fn with_lifetimes(mut self) -> impl Iterator<Item = (Effect<'a>, Lifetime)> {
        std::iter::from_fn(move || self.next_with_lifetime())
    }

    fn next_with_lifetime(&mut self) -> Option<(Effect<'a>, Lifetime)> {
        self.count = self.count.checked_sub(1)?;
        let mut reader = Reader { bytes: self.bytes };
        let effect = reader.effect().ok()?;
        self.bytes = reader.bytes;
        Some(effect)
    }

    /// Whether the command made no writes.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Decodes exactly `commands` answers, in order, from the result of `handle-batch`.
///
/// # Errors
/// If the bytes are malformed or hold a different number of answers, which would mismatch commands
/// and replies.
pub fn answers(bytes: &[u8], commands: usize) -> Result<Vec<Answer<'_>>, GuestError> {
    let broken = |how| GuestError::Contract(format!("handle-batch returned {how}"));
    let mut reader = Reader { bytes };
    let mut answers = Vec::with_capacity(commands);
    for _ in 0..commands {
        let answer = reader.answer();
        answers.push(answer.map_err(|Malformed| broken("malformed bytes"))?);
    }
    match reader.bytes.is_empty() {
        true => Ok(answers),
        false => Err(broken("more replies than there are commands in the batch")),
    }
}

struct Malformed;

struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.bytes.split_at_checked(count).ok_or(Malformed)?;
        self.bytes = rest;
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        let (byte, rest) = self.bytes.split_first().ok_or(Malformed)?;
        self.bytes = rest;
        Ok(*byte)
    }

    fn u16(&mut self) -> Result<u16, Malformed> {
        let (bytes, rest) = self.bytes.split_first_chunk().ok_or(Malformed)?;
        self.bytes = rest;
        Ok(u16::from_le_bytes(*bytes))
    }

    fn counted(&mut self) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) = self.bytes.split_first_chunk().ok_or(Malformed)?;
        self.bytes = rest;
        self.take(u32::from_le_bytes(*bytes) as usize)
    }

    fn u64(&mut self) -> Result<u64, Malformed> {
        let (bytes, rest) = self.bytes.split_first_chunk().ok_or(Malformed)?;
        self.bytes = rest;
        Ok(u64::from_le_bytes(*bytes))
    }

    fn effect(&mut self) -> Result<(Effect<'a>, Lifetime), Malformed> {
        let key = usize::from(self.u16()?);
        let lifetime = match self.byte()? {
            0 => return Ok((Effect { key, value: None }, Lifetime::Unlimited)),
            1 => Lifetime::Unlimited,
            2 => Lifetime::Until(self.u64()?),
            3 => Lifetime::Unchanged,
            _ => return Err(Malformed),
        };
        let value = Some(self.counted()?);
        Ok((Effect { key, value }, lifetime))
    }

    fn answer(&mut self) -> Result<Answer<'a>, Malformed> {
        match self.byte()? {
            0 => {
                let count = self.u16()?;
                let bytes = self.bytes;
                for _ in 0..count {
                    self.effect()?;
                }
                let effects = Effects { count, bytes };
                let reply = self.counted()?;
                Ok(Answer::Ok { effects, reply })
            }
            1 => Ok(Answer::Error {
                code: self.counted()?,
                message: self.counted()?,
            }),
            2 => Ok(Answer::Deferred),
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn counted(bytes: &[u8]) -> Vec<u8> {
        let mut out = u32::try_from(bytes.len()).unwrap().to_le_bytes().to_vec();
        out.extend_from_slice(bytes);
        out
    }

    #[test]
    fn batch_answers_of_every_kind_are_decoded_in_order() {
        let mut bytes = vec![0, 2, 0];
        bytes.extend([0, 0, 1]);
        bytes.extend(counted(b"value"));
        bytes.extend([1, 0, 0]);
        bytes.extend(counted(b"+OK\r\n"));
        bytes.push(1);
        bytes.extend(counted(b"ERR"));
        bytes.extend(counted(b"no"));
        bytes.push(2);
        let found = answers(&bytes, 3).unwrap();
        let Some(Answer::Ok { effects, reply }) = found.first() else {
            panic!("expected the first answer to be Ok");
        };
        assert_eq!(*reply, b"+OK\r\n");
        let effects: Vec<_> = effects.collect();
        assert_eq!(
            effects,
            [
                Effect {
                    key: 0,
                    value: Some(b"value")
                },
                Effect {
                    key: 1,
                    value: None
                }
            ]
        );
        let refused = Answer::Error {
            code: b"ERR",
            message: b"no",
        };
        assert_eq!(found[1..], [refused, Answer::Deferred]);
        for others in [0, 2, 4] {
            assert!(answers(&bytes, others).is_err(), "{others} commands");
        }
    }

    #[test]
    fn batch_frame_encodes_an_absent_value_as_one_byte() {
        let mut frames = FrameWriter::default();
        frames.value(|_| Ok::<_, ()>(false)).unwrap();
        frames
            .value(|out| {
                out.extend_from_slice(b"ab");
                Ok::<_, ()>(true)
            })
            .unwrap();
        assert_eq!(frames.bytes(), [0, 1, 2, 0, 0, 0, b'a', b'b']);
    }

    proptest! {
        #[test]
        fn batch_answer_parser_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
            for commands in 0..4 {
                for answer in answers(&bytes, commands).into_iter().flatten() {
                    if let Answer::Ok { effects, .. } = answer {
                        effects.for_each(drop);
                    }
                }
            }
        }
    }
}
