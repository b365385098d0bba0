//! Strings as arrays of bits. Bit 0 is the most significant bit of the first byte.

use std::ops::{ControlFlow, Range};

use guest_sdk::prelude::*;

use super::{bitfield, flag, generic, string, unsigned};
use crate::number;
use crate::options::Options;
use crate::storage::Text;
use crate::table::{Definition, read, write};

pub(super) const COMMANDS: &[Definition] = &[
    read("GETBIT", 3, getbit).doc("key offset", "Get one bit of a string"),
    write("SETBIT", 4, setbit).doc("key offset value", "Set one bit of a string"),
    read("BITCOUNT", -2, bitcount).doc(
        "key [start end [BYTE | BIT]]",
        "Count the bits that are set",
    ),
    read("BITPOS", -3, bitpos).doc(
        "key bit [start [end [BYTE | BIT]]]",
        "Find the first bit with a value",
    ),
    write("BITOP", -4, bitop).keys(2, -1, 1).doc(
        "AND | OR | XOR | NOT destination key [key ...]",
        "Combine strings bit by bit",
    ),
    write("BITFIELD", -2, bitfield::run).doc(
        "key [GET type offset | SET type offset value | INCRBY type offset increment | \
         OVERFLOW WRAP | SAT | FAIL] ...",
        "Read and change integers of any width in a string",
    ),
    read("BITFIELD_RO", -2, bitfield::run).doc(
        "key [GET type offset] ...",
        "Read integers of any width in a string",
    ),
];

/// Parses the position of a bit, given in units of `width` bits.
pub(super) fn offset(word: &[u8], width: u32) -> Result<u32> {
    let units = number::integer(word).ok().and_then(|units| u32::try_from(units).ok());
    let offset = units.and_then(|units| units.checked_mul(width));
    offset.ok_or_else(|| "bit offset is not an integer or out of range".into())
}

/// The position of the byte that holds a bit, and the bit's mask.
fn place(offset: u32) -> (usize, u8) {
    (offset as usize / 8, 0x80 >> (offset % 8))
}

fn byte_at(string: &mut Text, at: usize) -> Result<u8> {
    Ok(string.read(at..at + 1)?.first().copied().unwrap_or(0))
}

fn getbit(command: &Command) -> Result<Reply> {
    let (at, mask) = place(offset(command.bytes(2)?, 1)?);
    Ok(flag(byte_at(&mut string::open(command)?, at)? & mask != 0))
}

fn setbit(command: &Command) -> Result<Reply> {
    let (at, mask) = place(offset(command.bytes(2)?, 1)?);
    let bit = match command.bytes(3)? {
        b"0" => 0,
        b"1" => mask,
        _ => return Err("bit is not an integer or out of range".into()),
    };
    let mut string = string::open(command)?;
    let old = byte_at(&mut string, at)?;
    if old & mask != bit || at >= string.len() {
        string.write(at, &[old & !mask | bit])?;
        string.save("setbit")?;
    }
    Ok(flag(old & mask != 0))
}

/// The number of bits in the unit that the optional last argument names.
fn unit(command: &Command, position: usize) -> Result<u64> {
    let mut options = Options::new(command, position);
    let unit = options.choice(&[("BIT", 1), ("BYTE", 8)]).unwrap_or(8);
    options.finish().map(|()| unit)
}

/// The bits from unit `first` to unit `last` of a string.
fn bits(string: &Text, (first, last): (i64, i64), unit: u64) -> Range<u64> {
    let units = string::span(first, last, string.len() as u64 * 8 / unit);
    units.start * unit..units.end * unit
}

fn bytes_of(bits: &Range<u64>) -> Range<usize> {
    number::size(bits.start / 8)..number::size(bits.end.div_ceil(8))
}

fn bitcount(command: &Command) -> Result<Reply> {
    let mut string = string::open(command)?;
    let bits = match command.words() {
        _ if !string.exists() => 0..0,
        2 => bits(&string, (0, -1), 8),
        4 | 5 => bits(
            &string,
            (command.int(2)?, command.int(3)?),
            unit(command, 4)?,
        ),
        _ => return Err(Error::syntax()),
    };
    let (bytes, mut count) = (bytes_of(&bits), 0);
    string.parts(bytes.clone(), |_, part| {
        let (words, rest) = part.as_chunks();
        count +=
            words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones())).sum::<u64>();
        count += rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>();
        ControlFlow::Continue(())
    })?;
    if !bits.is_empty() {
        let before = byte_at(&mut string, bytes.start)? & !(0xff >> (bits.start % 8));
        let after = byte_at(&mut string, bytes.end - 1)? & (0x7f >> ((bits.end - 1) % 8));
        count -= u64::from(before.count_ones() + after.count_ones());
    }
    Ok(unsigned(count))
}

fn bitpos(command: &Command) -> Result<Reply> {
    let wanted = match command.int(2)? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err("The bit argument must be 1 or 0.".into()),
    };
    let mut string = string::open(command)?;
    if !string.exists() {
        return Ok(Reply::int(-i64::from(wanted)));
    }
    if command.words() > 6 {
        return Err(Error::syntax());
    }
    let given = |position| command.get(position).map(number::integer).transpose();
    let (first, unit, last) = (given(3)?, unit(command, 5)?, given(4)?);
    let units = string.len() as u64 * 8 / unit;
    let from_start = |index: i64| {
        if index < 0 {
            index.saturating_add_unsigned(units).max(0)
        } else {
            index
        }
    };
    let bits = bits(
        &string,
        (first.map_or(0, from_start), last.map_or(-1, from_start)),
        unit,
    );
    // Without an end, the string counts as followed by zeros.
    let beyond = (!wanted && last.is_none() && !bits.is_empty()).then_some(bits.end);
    Ok(find(&mut string, bits, wanted)?.or(beyond).map_or(Reply::int(-1), unsigned))
}

/// The position of the first of `bits` that has the value `wanted`.
fn find(string: &mut Text, bits: Range<u64>, wanted: bool) -> Result<Option<u64>> {
    let (skipped, mut next, mut found) = (if wanted { 0 } else { 0xff }, bits.start, None);
    string.parts(bytes_of(&bits), |offset, part| {
        if !wanted && offset as u64 * 8 > next {
            return ControlFlow::Break(());
        }
        let mut bytes = (offset as u64..).zip(part).filter(|(_, byte)| **byte != skipped);
        found = bytes.find_map(|(at, byte)| {
            let is_wanted = |bit: &u64| (byte & 0x80 >> (bit % 8) != 0) == wanted;
            (bits.start.max(at * 8)..at * 8 + 8).find(is_wanted)
        });
        next = (offset + part.len()) as u64 * 8;
        found.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
    })?;
    // What follows the visited parts is not stored, and so is zero.
    Ok(found.or((!wanted).then_some(next)).filter(|bit| *bit < bits.end))
}

fn bitop(command: &Command) -> Result<Reply> {
    type Operation = fn(u8, u8) -> u8;
    const OPERATIONS: &[(&str, Operation)] = &[
        ("AND", |a, b| a & b),
        ("OR", |a, b| a | b),
        ("XOR", |a, b| a ^ b),
        ("NOT", |a, _| !a),
    ];
    let operation = Options::new(command, 1).choice(OPERATIONS).ok_or_else(Error::syntax)?;
    let (destination, is_not) = (command.bytes(2)?, command.is(1, "NOT"));
    if is_not && command.words() != 4 {
        return Err("BITOP NOT must be called with a single source key.".into());
    }
    let sources = command.rest(3).iter().map(|key| Text::open(command, key));
    let mut sources = sources.collect::<Result<Vec<_>>>()?;
    let len = sources.iter().map(Text::len).max().unwrap_or(0);
    let mut result = sources.first_mut().map_or(Ok(Vec::new()), |first| first.read(0..len))?;
    for source in sources.iter_mut().skip(usize::from(!is_not)) {
        for (into, byte) in result.iter_mut().zip(source.read(0..len)?) {
            *into = operation(*into, byte);
        }
    }
    match len {
        0 => drop(generic::delete(command, destination)?),
        _ => string::put(command, (destination, &result), None, "set")?,
    }
    Ok(Reply::count(len))
}
