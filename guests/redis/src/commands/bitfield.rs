//! BITFIELD: integers of 1 to 64 bits at any position of a string.

use std::ops::Range;

use guest_sdk::prelude::*;

use super::{bitmap, each, string};
use crate::number;
use crate::options::Options;
use crate::storage::Text;

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    width: u32,
    offset: u32,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self> {
        let width =
            kind.get(1..).and_then(|digits| u32::try_from(number::integer(digits).ok()?).ok());
        let (is_signed, width) = match (kind.first(), width) {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width),
            _ => {
                return Err(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                            supported but i64 is."
                        .into(),
                );
            }
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => bitmap::offset(index, width)?,
            None => bitmap::offset(offset, 1)?,
        };
        Ok(Self {
            is_signed,
            width,
            offset,
        })
    }

    fn bytes(self) -> Range<usize> {
        let start = self.offset as usize / 8;
        start..start + (self.offset % 8 + self.width).div_ceil(8) as usize
    }

    /// The number of bits in the field's last byte that follow the field.
    fn shift(self) -> u32 {
        (8 - (self.offset % 8 + self.width) % 8) % 8
    }

    /// Brings `value` into the field's range.
    fn fit(self, value: i128, overflow: Overflow) -> Option<i128> {
        let min = if self.is_signed {
            -1 << (self.width - 1)
        } else {
            0
        };
        let max = min + (1 << self.width) - 1;
        match overflow {
            Overflow::Wrap => Some((value - min).rem_euclid(1 << self.width) + min),
            Overflow::Saturate => Some(value.clamp(min, max)),
            Overflow::Fail => (min..=max).contains(&value).then_some(value),
        }
    }

    /// Performs `action`, and returns its result, or `None` if it fails by overflow.
    fn apply(self, string: &mut Text, action: Action) -> Result<Option<i128>> {
        let bytes = self.bytes();
        let stored = string.read(bytes.clone())?.into_iter();
        let stored = stored.fold(0, |bits, byte| bits << 8 | i128::from(byte));
        let old = self.fit(stored >> self.shift(), Overflow::Wrap);
        let (new, result) = match action {
            Action::Get => return Ok(old),
            Action::Set(value, overflow) => {
                let value = if self.is_signed {
                    value.into()
                } else {
                    value.cast_unsigned().into()
                };
                let new = self.fit(value, overflow);
                (new, new.and(old))
            }
            Action::Add(increment, overflow) => {
                let new = old.and_then(|old| self.fit(old + i128::from(increment), overflow));
                (new, new)
            }
        };
        let mask = ((1 << self.width) - 1) << self.shift();
        let changed = new.map_or(stored, |new| stored & !mask | new << self.shift() & mask);
        // As in Redis, even a write that fails extends the string.
        if changed != stored || bytes.end > string.len() {
            string.write(
                bytes.start,
                changed.to_be_bytes().split_at(16 - bytes.len()).1,
            )?;
        }
        Ok(result)
    }
}

fn parse(command: &Command) -> Result<Vec<(Field, Action)>> {
    const OVERFLOWS: &[(&str, Overflow)] = &[
        ("WRAP", Overflow::Wrap),
        ("SAT", Overflow::Saturate),
        ("FAIL", Overflow::Fail),
    ];
    let (mut options, mut overflow, mut steps) =
        (Options::new(command, 2), Overflow::Wrap, Vec::new());
    while options.remain() {
        if let Some([kind, offset]) = options.values("GET", 2) {
            steps.push((Field::parse(kind, offset)?, Action::Get));
        } else if let Some([kind, offset, value]) = options.values("SET", 3) {
            steps.push((
                Field::parse(kind, offset)?,
                Action::Set(number::integer(value)?, overflow),
            ));
        } else if let Some([kind, offset, value]) = options.values("INCRBY", 3) {
            steps.push((
                Field::parse(kind, offset)?,
                Action::Add(number::integer(value)?, overflow),
            ));
        } else if options.rest().len() > 1 && options.flag("OVERFLOW") {
            overflow = options.choice(OVERFLOWS).ok_or("Invalid OVERFLOW type specified")?;
        } else {
            return Err(Error::syntax());
        }
    }
    Ok(steps)
}

pub(super) fn run(command: &Command) -> Result<Reply> {
    let steps = parse(command)?;
    if command.name() == "BITFIELD_RO"
        && steps.iter().any(|(_, action)| !matches!(action, Action::Get))
    {
        return Err("BITFIELD_RO only supports the GET subcommand".into());
    }
    let mut string = string::open(command)?;
    let results = each(steps, |(field, action)| {
        Ok(field.apply(&mut string, action)?.and_then(|result| i64::try_from(result).ok()))
    })?;
    string.save("setbit")?;
    Ok(results)
}
