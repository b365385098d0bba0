//! Parses numbers and index ranges in the same way as Redis.

use std::ops::Range;
use std::str::FromStr;

use guest_sdk::prelude::*;

pub(crate) const NOT_A_FLOAT: &str = "value is not a valid float";
pub(crate) const NOT_POSITIVE: &str = "value is out of range, must be positive";

/// Parses an integer in canonical form. Rejects forms such as `+1`, `01` and `-0`.
pub(crate) fn integer(word: &[u8]) -> Result<i64> {
    let is_shortest = matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    parse(word).filter(|_| is_shortest).ok_or_else(Error::not_an_integer)
}

/// Parses a count whose sign gives a direction. Rejects `i64::MIN`, which cannot be negated.
pub(crate) fn signed_count(word: &[u8]) -> Result<i64> {
    match integer(word)? {
        i64::MIN => Err(out_of_range(-i64::MAX, i64::MAX)),
        count => Ok(count),
    }
}

pub(crate) fn out_of_range(min: i64, max: i64) -> Error {
    format!("value is out of range, value must between {min} and {max}").into()
}

/// Parses a count that must be at least `min`. Any other input fails with the message `complaint`.
pub(crate) fn count(word: &[u8], min: i64, complaint: &'static str) -> Result<usize> {
    let count = integer(word).ok().filter(|count| *count >= min);
    count.map(magnitude).ok_or_else(|| complaint.into())
}

/// Returns `usize::MAX` if `count` is 0, which means "no limit". Otherwise returns `count`.
pub(crate) fn or_all(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

/// The absolute value of `number`. It saturates, because `usize` has only 32 bits in WebAssembly.
pub(crate) fn magnitude(number: i64) -> usize {
    size(number.unsigned_abs())
}

/// Converts to `usize`, and saturates.
pub(crate) fn size(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Formats a number like C's `%.{digits}g`.
pub(crate) fn general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_ascii_lowercase();
    }
    // Integers are by far the most common, and the general case is slow.
    if number.fract() == 0.0 && number != 0.0 && number.abs() < 1e14 && digits >= 14 {
        return truncated(number).to_string();
    }
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: isize = exponent.parse().unwrap_or(0);
    match (digits - 1).checked_add_signed(-exponent).filter(|_| exponent >= -4) {
        Some(decimals) => trimmed(&format!("{number:.decimals$}")),
        None => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

/// Drops a number's fraction, and saturates.
#[expect(clippy::cast_possible_truncation, reason = "that is the purpose")]
pub(crate) fn truncated(number: f64) -> i64 {
    number as i64
}

/// Parses a float. Returns `None` for NaN, and for a number that overflows or underflows to zero.
pub(crate) fn float(word: &[u8]) -> Option<f64> {
    let number: f64 = parse(word)?;
    let mut mantissa = word.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_lost =
        (number == 0.0 || number.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!number.is_nan() && !is_lost).then_some(number)
}

/// Parses a float for the commands in which Redis is lenient: the text may be empty, out of range
/// or preceded by spaces.
pub(crate) fn lenient_float(word: &[u8]) -> Option<f64> {
    match word {
        [] => Some(0.0),
        _ => parse(word.trim_ascii_start()).filter(|number: &f64| !number.is_nan()),
    }
}

pub(crate) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The position of `index` among `len` elements. Negative indexes count from the end.
pub(crate) fn position(index: i64, len: usize) -> Option<usize> {
    match index {
        0.. => Some(magnitude(index)).filter(|position| *position < len),
        _ => len.checked_sub(magnitude(index)),
    }
}

/// Converts the inclusive index range `first..=last` to positions, clamped to `0..len`. Negative
/// indexes count from the end.
pub(crate) fn positions(first: i64, last: i64, len: usize) -> Range<usize> {
    let start = position(first, len).unwrap_or(if first < 0 { 0 } else { len });
    let end = position(last, len).map_or(if last < 0 { 0 } else { len }, |last| last + 1);
    start..end.max(start)
}

/// The positions that `LIMIT offset count` selects from `len` elements. A negative count means all.
pub(crate) fn limited(offset: usize, count: i64, len: usize) -> Range<usize> {
    let start = offset.min(len);
    let count = if count < 0 { len } else { magnitude(count) };
    start..start + count.min(len - start)
}
