//! The arithmetic of INCRBYFLOAT and HINCRBYFLOAT.
//!
//! Redis on x86 adds 80-bit floats and prints 17 decimal places, so that 0.1 + 0.2 gives 0.3.
//! WebAssembly has no such type, so it is emulated.

use guest_sdk::prelude::*;
use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round, Status};

use crate::number;

/// The maximum length of a number's text. It is long enough for every number that
/// [`LongDouble::add`] prints.
const TEXT_BYTES_MAX: usize = 5119;
const PLACES: usize = 17;
const SCALE: u128 = 100_000_000_000_000_000;

#[derive(Clone, Copy)]
pub(crate) struct LongDouble(X87DoubleExtended);

impl LongDouble {
    pub(crate) const ZERO: Self = Self(X87DoubleExtended::ZERO);

    pub(crate) fn parse(word: &[u8]) -> Option<Self> {
        // Parse as `f64` first, to validate the syntax.
        let rough: f64 = number::parse(word).filter(|_| word.len() <= TEXT_BYTES_MAX)?;
        if !word.iter().any(u8::is_ascii_digit) {
            // The word has no digits, so it is an infinity or invalid. Ignore an infinity's sign,
            // because every sum with an infinity is rejected.
            return rough.is_infinite().then_some(Self(X87DoubleExtended::INFINITY));
        }
        let text = str::from_utf8(word).ok()?;
        let parsed = X87DoubleExtended::from_str_r(text, Round::NearestTiesToEven).ok()?;
        let is_lost = parsed.status != Status::OK && !parsed.value.is_finite_non_zero();
        (!is_lost).then_some(Self(parsed.value))
    }

    pub(crate) fn is_finite(self) -> bool {
        self.0.is_finite()
    }

    /// The sum as text, without an exponent or trailing zeros.
    pub(crate) fn add(self, other: Self) -> Result<String> {
        let sum = (self.0 + other.0).value;
        if !sum.is_finite() {
            return Err("increment would produce NaN or Infinity".into());
        }
        // The sum's magnitude is significand * 2^exponent.
        let bits = sum.to_bits();
        let significand = bits & u128::from(u64::MAX);
        let exponent = i32::try_from((bits >> 64) & 0x7fff).unwrap_or(0) - 16383 - 63;
        let digits = match exponent {
            0.. => whole(significand, exponent.unsigned_abs()),
            _ => fractional(significand, exponent.unsigned_abs()),
        };
        let sign = if sum.is_negative() && digits != "0" {
            "-"
        } else {
            ""
        };
        Ok(format!("{sign}{digits}"))
    }
}

/// Formats `significand * 2^shift` as a decimal integer.
fn whole(significand: u128, mut shift: u32) -> String {
    // Digits in base SCALE, lowest first.
    let mut limbs = vec![significand % SCALE, significand / SCALE];
    while shift > 0 {
        let (step, mut carry) = (shift.min(56), 0);
        for limb in &mut limbs {
            let shifted = (*limb << step) + carry;
            (*limb, carry) = (shifted % SCALE, shifted / SCALE);
        }
        limbs.push(carry);
        shift -= step;
    }
    let digits: String = limbs.iter().rev().map(|limb| format!("{limb:0PLACES$}")).collect();
    digits.trim_start_matches('0').to_owned()
}

/// Formats `significand / 2^shift` in decimal, rounding half to even.
fn fractional(significand: u128, shift: u32) -> String {
    // `significand * SCALE` has at most 121 bits, so any shift of 127 or more gives 0. Capping the
    // shift avoids an overflow.
    let (exact, shift) = (significand * SCALE, shift.min(127));
    let is_odd = (exact >> shift) & 1;
    let scaled = (exact + (1 << (shift - 1)) - 1 + is_odd) >> shift;
    let text = format!("{}.{:0PLACES$}", scaled / SCALE, scaled % SCALE);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
