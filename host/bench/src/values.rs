//! Benchmark values that identify the request that wrote them, so that reads can be verified.
//!
//! A value has three parts: a write id (worker and sequence number), a checksum, and random text.
//! The checksum covers the run id, the key and the write id. A value that is read is correct only
//! if this run generated exactly those bytes for that key.

use super::random::mix;

/// The minimum size of a value that includes a write id. For shorter values, only the length is
/// verified.
pub(super) const HEADER_BYTES: usize = 24;

/// Size of the block of random text that values are sliced from. It is large enough that the store
/// cannot compress neighbouring values.
const BLOCK: usize = 1 << 16;

/// The alphabet of the random block. Values are printable, so that any client can display them.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Identifies the put that wrote a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteId {
    /// The worker's number, or [`LOADER`].
    pub(super) worker: u16,
    /// The worker's request sequence number; 48 bits.
    pub(super) seq: u64,
}

/// The worker number that is reserved for the write ids of preloaded values.
pub(super) const LOADER: u16 = u16::MAX;

/// The result of checking which write produced a value that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// This benchmark run wrote the value, under the same key that it was read from.
    Written(WriteId),
    /// The value has the right length, but is too short to carry a write id.
    Headerless,
    /// This benchmark run never wrote this value under this key.
    Foreign,
}

/// Generates and verifies the values of a run.
#[derive(Debug)]
pub(super) struct Values {
    run: u64,
    size: usize,
    block: Vec<u8>,
}

impl Values {
    /// Creates values of `size` bytes. `run` must be unique to this run.
    pub(super) fn new(run: u64, size: usize) -> Self {
        let letter = |place: usize| {
            let bits = mix(place as u64 ^ run) & 63;
            let at = usize::try_from(bits).unwrap_or_default();
            LETTERS.get(at).copied().unwrap_or(b'A')
        };
        // Extend the block of random text by the size of one value, so that a value can start at
        // any offset below `BLOCK`.
        Self {
            run,
            size,
            block: (0..BLOCK + size).map(letter).collect(),
        }
    }

    /// The size of each value in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Appends to `out` the value that the write `write_id` stores under `key`.
    pub(super) fn write(&self, key: u64, write_id: WriteId, out: &mut Vec<u8>) {
        let (head, rest) = self.parts(key, write_id);
        if self.size >= HEADER_BYTES {
            out.extend_from_slice(&head);
        }
        out.extend_from_slice(rest);
    }

    /// Verifies a value that was read under `key`, and identifies its writer.
    pub(super) fn origin(&self, key: u64, value: &[u8]) -> Origin {
        if value.len() != self.size {
            return Origin::Foreign;
        }
        let Some((head, rest)) = value.split_first_chunk::<HEADER_BYTES>() else {
            return Origin::Headerless;
        };
        let Some(write_id) = read_write_id(head) else {
            return Origin::Foreign;
        };
        match self.parts(key, write_id) == (*head, rest) {
            true => Origin::Written(write_id),
            false => Origin::Foreign,
        }
    }

    /// Returns a value's header (write id and checksum) and its body.
    fn parts(&self, key: u64, write_id: WriteId) -> ([u8; HEADER_BYTES], &[u8]) {
        let number = u64::from(write_id.worker) << 48 | write_id.seq & SEQ_MASK;
        let checksum = mix(mix(number ^ self.run) ^ key);
        let mut head = [0; HEADER_BYTES];
        let (first, last) = head.split_at_mut(16);
        hex(number, first);
        hex(checksum >> 32, last);
        let place = usize::try_from(checksum % BLOCK as u64).unwrap_or_default();
        let length = match self.size.checked_sub(HEADER_BYTES) {
            Some(rest) => rest,
            None => self.size,
        };
        let rest = self.block.get(place..place + length).unwrap_or_default();
        (head, rest)
    }
}

const SEQ_MASK: u64 = (1 << 48) - 1;

fn read_write_id(head: &[u8; HEADER_BYTES]) -> Option<WriteId> {
    let digits = std::str::from_utf8(head.get(..16)?).ok()?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    Some(WriteId {
        worker: u16::try_from(number >> 48).ok()?,
        seq: number & SEQ_MASK,
    })
}

/// Fills `out` with the low hexadecimal digits of `number`.
fn hex(number: u64, out: &mut [u8]) {
    let mut left = number;
    for slot in out.iter_mut().rev() {
        let digit = u8::try_from(left & 15).unwrap_or_default();
        *slot = digit + if digit < 10 { b'0' } else { b'a' - 10 };
        left >>= 4;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(values: &Values, key: u64, write_id: WriteId) -> Vec<u8> {
        let mut out = Vec::new();
        values.write(key, write_id, &mut out);
        out
    }

    proptest! {
        #[test]
        fn benchmark_value_identifies_its_write_and_fails_verification_under_another_key(
            run: u64, size in 0..300_usize, key: u64, other: u64, worker: u16, seq in 0..1_u64 << 48, flip: prop::sample::Index,
        ) {
            let values = Values::new(run, size);
            let write_id = WriteId { worker, seq };
            let mut value = text(&values, key, write_id);
            prop_assert_eq!(value.len(), size);
            if size < HEADER_BYTES {
                prop_assert_eq!(values.origin(key, &value), Origin::Headerless);
                return Ok(());
            }
            prop_assert_eq!(values.origin(key, &value), Origin::Written(write_id));
            if key != other {
                prop_assert_eq!(values.origin(other, &value), Origin::Foreign);
            }
            prop_assert_eq!(Values::new(run ^ 1, size).origin(key, &value), Origin::Foreign);
            value[flip.index(size)] ^= 1;
            prop_assert_eq!(values.origin(key, &value), Origin::Foreign);
        }
    }

    #[test]
    fn benchmark_value_of_the_wrong_length_fails_verification() {
        let values = Values::new(1, 10);
        assert_eq!(values.origin(1, b"short"), Origin::Foreign);
        assert_eq!(values.origin(1, b"ten bytes."), Origin::Headerless);
    }
}
