//! The registers of a HyperLogLog. The hash, the string format and the estimator are those of
//! Redis, so that values move between the two with GET and SET and give the same count.

use guest_sdk::prelude::*;

use crate::number;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash that remain after the index.
const PATTERN_BITS: u32 = 64 - INDEX_BITS;

const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_VALUE_MAX: u8 = 32;
/// The operations of the sparse format: `00llllll` and `01llllll llllllll` are runs of zeros, and
/// `1vvvvvll` is a run of a value. Lengths and values are stored less one.
const LONG_ZEROS: u8 = 0x40;
const VALUE: u8 = 0x80;

pub(super) struct Sketch {
    registers: Vec<u8>,
    /// A sketch never returns to the sparse format.
    is_dense: bool,
}

impl Default for Sketch {
    fn default() -> Self {
        Self {
            registers: vec![0; REGISTERS],
            is_dense: false,
        }
    }
}

impl Sketch {
    /// Returns whether a register has changed.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur64a(element);
        let run = (hash >> INDEX_BITS | 1 << PATTERN_BITS).trailing_zeros() + 1;
        let [run, ..] = run.to_le_bytes();
        let register = self.registers.get_mut(number::size(hash % REGISTERS as u64));
        register.filter(|register| **register < run).map(|register| *register = run).is_some()
    }

    /// Adds the elements of a stored sketch.
    pub(super) fn merge(&mut self, stored: &[u8]) -> Result<()> {
        match stored.split_first_chunk::<HEADER_BYTES>() {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], body)) if body.len() == DENSE_BYTES => {
                self.is_dense = true;
                for (four, [a, b, c]) in self.registers.chunks_mut(4).zip(body.as_chunks().0) {
                    let unpacked = [*a, a >> 6 | b << 2, b >> 4 | c << 4, c >> 2];
                    for (register, value) in four.iter_mut().zip(unpacked) {
                        *register = (*register).max(value & 0x3f);
                    }
                }
                Ok(())
            }
            Some(([b'H', b'Y', b'L', b'L', 1, ..], body)) => self
                .merge_sparse(body)
                .ok_or_else(|| Error::new("INVALIDOBJ", "Corrupted HLL object detected")),
            _ => Err(Error::new(
                "WRONGTYPE",
                "Key is not a valid HyperLogLog string value.",
            )),
        }
    }

    fn merge_sparse(&mut self, body: &[u8]) -> Option<()> {
        let (mut bytes, mut rest) = (body.iter().copied(), self.registers.as_mut_slice());
        while let Some(byte) = bytes.next() {
            let (value, len) = match byte {
                VALUE.. => ((byte >> 2 & 0x1f) + 1, usize::from(byte & 3)),
                LONG_ZEROS.. => (
                    0,
                    usize::from(byte & 0x3f) << 8 | usize::from(bytes.next()?),
                ),
                _ => (0, usize::from(byte)),
            };
            let run = rest.split_off_mut(..=len)?;
            if value > 0 {
                run.iter_mut().for_each(|register| *register = (*register).max(value));
            }
        }
        rest.is_empty().then_some(())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let sparse = self.sparse();
        // The last bit of the header says that it holds no cached count.
        let mut out = [&b"HYLL"[..], &[sparse.is_some().into()], &[0; 10], &[0x80]].concat();
        match sparse {
            Some(body) => out.extend(body),
            None => {
                let fours = self.registers.as_chunks().0.iter();
                out.extend(
                    fours.flat_map(|[a, b, c, d]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]),
                );
            }
        }
        out
    }

    fn sparse(&self) -> Option<Vec<u8>> {
        if self.is_dense {
            return None;
        }
        let mut out = Vec::new();
        for run in self.registers.chunk_by(u8::eq) {
            match (
                *run.first()?,
                u16::try_from(run.len() - 1).ok()?.to_be_bytes(),
            ) {
                (0, [0, len @ ..LONG_ZEROS]) => out.push(len),
                (0, [high, low]) => out.extend([LONG_ZEROS | high, low]),
                (value @ ..=SPARSE_VALUE_MAX, _) => {
                    for part in run.chunks(4) {
                        out.push(VALUE | (value - 1) << 2 | u8::try_from(part.len() - 1).ok()?);
                    }
                }
                _ => return None,
            }
        }
        (HEADER_BYTES + out.len() <= SPARSE_BYTES_MAX).then_some(out)
    }

    /// Otmar Ertl's estimator, from "New cardinality estimation algorithms for HyperLogLog
    /// sketches".
    pub(super) fn estimate(&self) -> u64 {
        let mut histogram = [0_u32; 64];
        for register in &self.registers {
            if let Some(count) = histogram.get_mut(usize::from(*register)) {
                *count += 1;
            }
        }
        let count =
            |value: u32| histogram.get(value as usize).map_or(0.0, |count| f64::from(*count));
        let m = REGISTERS as f64;
        let z = m * tau((m - count(PATTERN_BITS + 1)) / m);
        let z = (1..=PATTERN_BITS).rev().fold(z, |z, value| (z + count(value)) * 0.5);
        let z = z + m * sigma(count(0) / m);
        number::truncated((0.5 / std::f64::consts::LN_2 * m * m / z).round()).unsigned_abs()
    }
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let next = z + x * y;
        if next == z {
            return z;
        }
        (y, z) = (y + y, next);
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        (x, y) = (x.sqrt(), y * 0.5);
        let next = z - (1.0 - x).powi(2) * y;
        if next == z {
            return z / 3.0;
        }
        z = next;
    }
}

/// MurmurHash64A with Redis's seed.
fn murmur64a(bytes: &[u8]) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = 0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(M);
    for word in words {
        hash = (hash ^ fold(u64::from_le_bytes(*word).wrapping_mul(M)).wrapping_mul(M))
            .wrapping_mul(M);
    }
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)))
            .wrapping_mul(M);
    }
    fold(fold(hash).wrapping_mul(M))
}
