//! HKDF and PBKDF2. The libraries' own loops cannot be interrupted, and ring's lack two hashes.

use crate::hash::MacKey;
use crate::{HasTime, Hash, KEY_BYTES_MAX, Result};
use crate::{check_inputs, check_size, check_time, hmac, require, xor};

const ITERATIONS_PER_CHECK: u32 = 1024;

/// The key derivation of RFC 5869.
pub fn hkdf(hash: Hash, key: &[u8], salt: &[u8], info: &[u8], length: usize) -> Result<Vec<u8>> {
    check_size("the info", info.len(), KEY_BYTES_MAX)?;
    check_size("the derived key", length, 255 * hash.size())?;
    let key = MacKey::new(hash, &hmac(hash, salt, key)?)?;
    let mut output = vec![0; length.next_multiple_of(hash.size())];
    let mut previous: &[u8] = &[];
    for (block, number) in output.chunks_mut(hash.size()).zip(1..=u8::MAX) {
        key.sign(&[previous, info, &[number]], block);
        previous = block;
    }
    output.truncate(length);
    Ok(output)
}

/// The key derivation of RFC 8018.
pub fn pbkdf2(
    hash: Hash,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
    length: usize,
    has_time: HasTime<'_>,
) -> Result<Vec<u8>> {
    check_inputs(&[password, salt])?;
    check_size("the derived key", length, KEY_BYTES_MAX)?;
    require(iterations > 0, "PBKDF2 needs at least one iteration")?;
    stretch(hash, password, salt, iterations, length, has_time)
}

/// [`pbkdf2`] for a caller that has checked the sizes.
pub(crate) fn stretch(
    hash: Hash,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
    length: usize,
    has_time: HasTime<'_>,
) -> Result<Vec<u8>> {
    let key = MacKey::new(hash, password)?;
    let mut output = vec![0; length];
    let (mut link, mut next) = (vec![0; hash.size()], vec![0; hash.size()]);
    for (block, number) in output.chunks_mut(hash.size()).zip(1..=u32::MAX) {
        check_time(has_time)?;
        key.sign(&[salt, &number.to_be_bytes()], &mut link);
        xor(block, &link);
        for done in 1..iterations {
            if done.is_multiple_of(ITERATIONS_PER_CHECK) {
                check_time(has_time)?;
            }
            key.sign(&[&link], &mut next);
            std::mem::swap(&mut link, &mut next);
            xor(block, &link);
        }
    }
    Ok(output)
}
