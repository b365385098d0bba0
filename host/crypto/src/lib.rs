//! The cryptography behind wit/crypto.wit, as functions of their arguments alone.
//!
//! ring is used where it accepts the parameters and needs no randomness of its own. The RustCrypto
//! crates do the rest. All inputs come from guests, so each function bounds their sizes first.

pub mod aes;
pub mod curve;
mod derive;
mod hash;
pub mod rsa;
mod scrypt;
#[cfg(test)]
mod tests;

use subtle::ConstantTimeEq;

pub use derive::{hkdf, pbkdf2};
pub use hash::{Hash, absorb, digest, hmac};
pub use scrypt::{Cost, scrypt};

/// The most bytes in one input. The slowest algorithm takes about 50 ms for them.
const INPUT_BYTES_MAX: usize = 16 << 20;
/// The most bytes in a derived key, and in an input that is processed many times.
const KEY_BYTES_MAX: usize = 64 << 10;

/// Why a function has no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An argument is not valid for the algorithm.
    #[error("{0}")]
    Invalid(&'static str),
    /// A size exceeds its limit.
    #[error("{what} has {bytes} bytes, but the limit is {max}")]
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its size.
        bytes: u128,
        /// The limit.
        max: usize,
    },
    /// The key or the ciphertext is wrong. More detail would help an attacker.
    #[error("the data cannot be decrypted")]
    Undecryptable,
    /// The caller's time is used up.
    #[error("the time is used up")]
    OutOfTime,
}

/// The result of a function of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Tells a long computation whether it may continue. It is asked about once in a millisecond.
pub type HasTime<'a> = &'a dyn Fn() -> bool;

/// Compares in a time that depends only on the lengths.
pub fn equal(left: &[u8], right: &[u8]) -> Result<bool> {
    check_inputs(&[left, right])?;
    Ok(left.ct_eq(right).into())
}

fn require(holds: bool, otherwise: &'static str) -> Result<()> {
    holds.then_some(()).ok_or(Error::Invalid(otherwise))
}

fn check_size(what: &'static str, bytes: usize, max: usize) -> Result<()> {
    let too_large = Error::TooLarge {
        what,
        bytes: bytes as u128,
        max,
    };
    (bytes <= max).then_some(()).ok_or(too_large)
}

fn check_inputs(inputs: &[&[u8]]) -> Result<()> {
    (inputs.iter()).try_for_each(|input| check_size("an input", input.len(), INPUT_BYTES_MAX))
}

fn check_time(has_time: HasTime<'_>) -> Result<()> {
    has_time().then_some(()).ok_or(Error::OutOfTime)
}

fn xor(target: &mut [u8], mask: &[u8]) {
    (target.iter_mut().zip(mask)).for_each(|(byte, mask)| *byte ^= mask);
}
