//! The two encodings used in rows: LEB128 numbers and length-prefixed byte strings.

use guest_sdk::Error;

/// The error for a row that does not have the format that this guest writes.
pub(crate) fn corrupt() -> Error {
    Error::err("the stored value is damaged or has an unknown format; DEL or SET replaces it")
}

pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.push((number & 0x7f) as u8);
}

/// How many bytes [`put_number`] writes.
pub(super) fn number_len(number: u64) -> u64 {
    u64::from((number | 1).ilog2() / 7 + 1)
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads from the front of a slice. A method returns `None` if the slice ends too early.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    pub(crate) fn number(&mut self) -> Option<u64> {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(number);
            }
            shift += 7;
        }
    }

    /// Reads a length or a count. Nearly all have one or two bytes, and need no loop.
    #[inline(always)]
    pub(crate) fn size(&mut self) -> Option<usize> {
        let (size, rest) = match *self.0 {
            [low @ ..0x80, ref rest @ ..] => (low.into(), rest),
            [low, high @ ..0x80, ref rest @ ..] => {
                (usize::from(low & 0x7f) | usize::from(high) << 7, rest)
            }
            _ => return self.number()?.try_into().ok(),
        };
        self.0 = rest;
        Some(size)
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.size()?;
        self.0.split_off(..length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_every_length_are_read_back() {
        for size in (0..32).flat_map(|bits| [(1 << bits) - 1, 1 << bits]) {
            let mut bytes = Vec::new();
            put_number(&mut bytes, size as u64);
            assert_eq!(number_len(size as u64), bytes.len() as u64);
            assert_eq!(Reader(&bytes).size(), Some(size));
            bytes.pop();
            assert_eq!(Reader(&bytes).size(), None);
        }
    }
}
