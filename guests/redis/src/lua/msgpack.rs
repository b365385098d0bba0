//! The `cmsgpack` library.

use rilua::vm::state::LuaState;
use rilua::{LuaError, LuaResult, Val};
use rmp::encode::{self, ByteBuf};
use rmp::{Marker, decode};

use super::values::{self, Functions, Values};
use crate::number;

pub(super) const FUNCTIONS: Functions = &[
    ("pack", pack),
    ("unpack", |lua| {
        unpack(lua, 0, usize::MAX).and_then(|(_, values)| lua.give(&values))
    }),
    ("unpack_one", |lua| unpack_some(lua, 1, 2)),
    ("unpack_limit", |lua| {
        unpack_some(lua, lua.check_integer(2)?, 3)
    }),
];

/// As in Redis, a table below this depth is packed as nil, which ends cycles.
const PACKED_DEPTH_MAX: usize = 16;
const UNPACKED_DEPTH_MAX: usize = 1000;
const BAD_FORMAT: &str = "Bad data format in input.";
const TRUNCATED: &str = "Missing bytes in input.";

fn pack(lua: &mut LuaState) -> LuaResult<u32> {
    if lua.arguments().is_empty() {
        return Err(lua.arg_error(0, "MessagePack pack needs input."));
    }
    let mut out = ByteBuf::new();
    lua.arguments()
        .iter()
        .try_for_each(|value| put(lua, *value, 0, &mut out))
        .ok_or(LuaError::Memory)?;
    let packed = lua.string(out.as_slice());
    lua.give(&[packed])
}

fn put(lua: &LuaState, value: Val, depth: usize, out: &mut ByteBuf) -> Option<()> {
    match value {
        Val::Bool(is_true) => encode::write_bool(out, is_true).ok(),
        Val::Num(number) => put_number(number, out),
        Val::Str(_) => {
            let bytes = lua.bytes(value)?;
            encode::write_str_len(out, bytes.len().try_into().ok()?).ok()?;
            out.as_mut_vec().extend_from_slice(bytes);
            Some(())
        }
        Val::Table(table) if depth < PACKED_DEPTH_MAX => {
            let pairs = lua.pairs(table).ok()?;
            let (len, count) = (pairs.len(), pairs.len().try_into().ok()?);
            if pairs.iter().all(|(key, _)| values::index(*key).is_some_and(|index| index <= len)) {
                encode::write_array_len(out, count).ok()?;
                return (1..=len)
                    .try_for_each(|index| put(lua, lua.item(table, index), depth + 1, out));
            }
            encode::write_map_len(out, count).ok()?;
            pairs
                .into_iter()
                .flat_map(<[Val; 2]>::from)
                .try_for_each(|item| put(lua, item, depth + 1, out))
        }
        _ => encode::write_nil(out).ok(),
    }
}

/// Writes a number in the smallest type that holds it exactly.
fn put_number(number: f64, out: &mut ByteBuf) -> Option<()> {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the result is compared with the original"
    )]
    let (whole, single) = (number as i64, number as f32);
    if whole as f64 == number && whole != i64::MAX {
        encode::write_sint(out, whole).ok().map(drop)
    } else if f64::from(single) == number {
        encode::write_f32(out, single).ok()
    } else {
        encode::write_f64(out, number).ok()
    }
}

/// Returns the next offset, or -1 at the end, and up to `limit` values.
fn unpack_some(lua: &mut LuaState, limit: i64, offset_position: usize) -> LuaResult<u32> {
    let (Ok(offset), Ok(limit)) = (
        lua.opt_integer(offset_position, 0)?.try_into(),
        limit.try_into(),
    ) else {
        return Err(lua.fail("Invalid request to unpack with a negative offset or limit."));
    };
    let (next, values) = unpack(lua, offset, limit)?;
    lua.give(
        &[
            &[Val::Num(next.map_or(-1.0, |next| next as f64))],
            &values[..],
        ]
        .concat(),
    )
}

fn unpack(lua: &mut LuaState, offset: usize, limit: usize) -> LuaResult<(Option<usize>, Vec<Val>)> {
    let (packed, mut values) = (lua.check_string(1)?, Vec::new());
    let too_far = || {
        lua.fail(format!(
            "Start offset {offset} greater than input length {}.",
            packed.len()
        ))
    };
    let mut rest = packed.get(offset..).ok_or_else(too_far)?;
    while !rest.is_empty() && values.len() < limit {
        values.push(take(lua, &mut rest, 0).map_err(|complaint| lua.fail(complaint))?);
    }
    Ok((
        (!rest.is_empty()).then_some(packed.len() - rest.len()),
        values,
    ))
}

fn take(lua: &mut LuaState, rest: &mut &[u8], depth: usize) -> Result<Val, &'static str> {
    let marker = Marker::from_u8(*rest.first().ok_or(TRUNCATED)?);
    let mut items = |count: Option<u32>, each: u64, rest: &mut &[u8]| match count {
        Some(count) if depth < UNPACKED_DEPTH_MAX => {
            (0..u64::from(count) * each).map(|_| take(lua, rest, depth + 1)).collect()
        }
        Some(_) => Err(BAD_FORMAT),
        None => Err::<Vec<_>, _>(TRUNCATED),
    };
    let scalar = match marker {
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let items = items(decode::read_array_len(rest).ok(), 1, rest)?;
            return lua.list(&items).map_err(|_| BAD_FORMAT);
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let items = items(decode::read_map_len(rest).ok(), 2, rest)?;
            let pairs =
                Vec::from_iter(items.as_chunks().0.iter().map(|[key, value]| (*key, *value)));
            return lua.table(&pairs).map_err(|_| BAD_FORMAT);
        }
        Marker::Null => decode::read_nil(rest).ok().map(|()| Val::Nil),
        Marker::True | Marker::False => decode::read_bool(rest).ok().map(Val::Bool),
        Marker::F32 => decode::read_f32(rest).ok().map(|number| Val::Num(number.into())),
        Marker::F64 => decode::read_f64(rest).ok().map(Val::Num),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            string(lua, decode::read_str_len(rest).ok(), rest)
        }
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
            string(lua, decode::read_bin_len(rest).ok(), rest)
        }
        _ => match decode::read_int(rest) {
            Err(decode::NumValueReadError::TypeMismatch(_)) => return Err(BAD_FORMAT),
            number => number.ok().map(Val::Num),
        },
    };
    scalar.ok_or(TRUNCATED)
}

fn string(lua: &mut LuaState, len: Option<u32>, rest: &mut &[u8]) -> Option<Val> {
    Some(lua.string(rest.split_off(..number::size(len?.into()))?))
}
