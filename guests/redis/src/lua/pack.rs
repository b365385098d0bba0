//! The `struct` library: converts between values and binary records, with the sizes of 64-bit
//! Linux.

use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val};

use super::values::{Functions, Values};
use crate::number;

pub(super) const FUNCTIONS: Functions = &[("pack", pack), ("unpack", unpack), ("size", size)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// `cn`: `n` bytes. `c0` has the length of the string, or that which the previous value gives.
    Bytes,
    /// `s`: a string that ends with a zero.
    Terminated,
}

#[derive(Clone, Copy)]
struct Field {
    kind: Kind,
    size: usize,
    alignment: usize,
    is_big_endian: bool,
}

impl Field {
    /// The position at which the field starts, if the previous one ends at `end`.
    fn start(self, end: usize) -> usize {
        end.next_multiple_of(self.alignment)
    }

    /// Converts between the field's byte order and little-endian.
    fn ordered(self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "a value is cut to the field's size"
    )]
    fn encode(self, number: f64) -> Vec<u8> {
        let mut bytes = match (self.kind, self.size) {
            (Kind::Float, 4) => (number as f32).to_le_bytes().to_vec(),
            (Kind::Float, _) => number.to_le_bytes().to_vec(),
            _ => (number as i128 as u64).to_le_bytes().to_vec(),
        };
        bytes.resize(self.size, 0);
        self.ordered(bytes)
    }

    fn decode(self, bytes: &[u8]) -> f64 {
        let bits = self
            .ordered(bytes.to_vec())
            .iter()
            .rev()
            .fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
        let unused = 64 - 8 * self.size.min(8);
        match (self.kind, u32::try_from(bits)) {
            (Kind::Float, Ok(bits)) if self.size == 4 => f32::from_bits(bits).into(),
            (Kind::Float, _) => f64::from_bits(bits),
            (Kind::Signed, _) => ((bits << unused).cast_signed() >> unused) as f64,
            _ => bits as f64,
        }
    }
}

/// Parses the format in the first argument.
fn fields(lua: &LuaState) -> LuaResult<Vec<Field>> {
    let format = lua.check_string(1)?;
    let (mut rest, mut fields, mut is_big_endian, mut alignment) =
        (&format[..], Vec::new(), false, 1_usize);
    while let Some(&letter) = rest.split_off_first() {
        let mut count = |default| match rest
            .split_off(..rest.iter().take_while(|byte| byte.is_ascii_digit()).count())
        {
            None | Some([]) => Ok(default),
            Some(digits) => number::parse::<i32>(digits)
                .map(|count| number::magnitude(count.into()))
                .ok_or_else(|| lua.fail("integral size overflow")),
        };
        let integer = if letter.is_ascii_lowercase() {
            Kind::Signed
        } else {
            Kind::Unsigned
        };
        let (kind, size) = match letter {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match count(4)? {
                size @ 1..=32 => (integer, size),
                size => {
                    return Err(
                        lua.fail(format!("integral size {size} is larger than limit of 32"))
                    );
                }
            },
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Float, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Bytes, count(1)?),
            b's' => (Kind::Terminated, 0),
            b' ' | b'<' | b'>' | b'!' => {
                is_big_endian = letter == b'>' || is_big_endian && letter != b'<';
                alignment = if letter == b'!' { count(8)? } else { alignment };
                if !alignment.is_power_of_two() {
                    return Err(lua.fail(format!("alignment {alignment} is not a power of 2")));
                }
                continue;
            }
            _ => {
                return Err(lua.arg_error(
                    1,
                    &format!("invalid format option '{}'", char::from(letter)),
                ));
            }
        };
        let alignment = if kind == Kind::Bytes {
            1
        } else {
            size.clamp(1, alignment)
        };
        fields.push(Field {
            kind,
            size,
            alignment,
            is_big_endian,
        });
    }
    Ok(fields)
}

fn pack(lua: &mut LuaState) -> LuaResult<u32> {
    let (mut out, mut position) = (Vec::new(), 1);
    for field in fields(lua)? {
        out.resize(field.start(out.len()), 0);
        position += usize::from(field.kind != Kind::Padding);
        match field.kind {
            Kind::Padding => out.push(0),
            Kind::Bytes | Kind::Terminated => {
                let bytes = lua.check_string(position)?;
                let len = if field.size == 0 {
                    bytes.len()
                } else {
                    field.size
                };
                out.extend(
                    bytes.get(..len).ok_or_else(|| lua.arg_error(position, "string too short"))?,
                );
                out.extend((field.kind == Kind::Terminated).then_some(0));
            }
            _ => out.extend(field.encode(lua.check_number(position)?)),
        }
    }
    let packed = lua.string(out);
    lua.give(&[packed])
}

fn unpack(lua: &mut LuaState) -> LuaResult<u32> {
    let (fields, data, mut values) = (fields(lua)?, lua.check_string(2)?, Vec::<Val>::new());
    let at = usize::try_from(lua.opt_integer(3, 1)?).ok().and_then(|first| first.checked_sub(1));
    let mut at = at.ok_or_else(|| lua.arg_error(3, "offset must be 1 or greater"))?;
    for field in fields {
        at = field.start(at.min(data.len() + 1));
        let rest = data.get(at..).unwrap_or_default();
        let len = match (field.kind, field.size) {
            (Kind::Terminated, _) => rest
                .iter()
                .position(|byte| *byte == 0)
                .ok_or_else(|| lua.fail("unfinished string in data"))?,
            (Kind::Bytes, 0) => {
                let len = values
                    .pop()
                    .and_then(Val::as_number)
                    .ok_or_else(|| lua.fail("format 'c0' needs a previous size"))?;
                number::truncated(len).try_into().unwrap_or(usize::MAX)
            }
            (_, size) => size,
        };
        let bytes = rest.get(..len).ok_or_else(|| lua.arg_error(2, "data string too short"))?;
        match field.kind {
            Kind::Padding => {}
            Kind::Bytes | Kind::Terminated => values.push(lua.string(bytes)),
            _ => values.push(Val::Num(field.decode(bytes))),
        }
        at += len + usize::from(field.kind == Kind::Terminated);
    }
    values.push(Val::Num(at as f64 + 1.0));
    lua.give(&values)
}

fn size(lua: &mut LuaState) -> LuaResult<u32> {
    let size = fields(lua)?.into_iter().try_fold(0, |end, field| match field.size {
        0 => Err(lua.arg_error(1, "options 'c0' - 's' have undefined sizes")),
        size => Some(field.start(end).saturating_add(size))
            .filter(|end| i32::try_from(*end).is_ok())
            .ok_or_else(|| lua.fail("integral size overflow")),
    })?;
    lua.give(&[Val::Num(size as f64)])
}
