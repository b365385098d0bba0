//! The `bit` library: operations on 32-bit integers, with signed results.

use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val};

use super::values::{Functions, Values};

pub(super) const FUNCTIONS: Functions = &[
    ("tobit", |lua| unary(lua, |x| x)),
    ("bnot", |lua| unary(lua, |x| !x)),
    ("bswap", |lua| unary(lua, u32::swap_bytes)),
    ("band", |lua| fold(lua, lua.arguments().len(), |x, y| x & y)),
    ("bor", |lua| fold(lua, lua.arguments().len(), |x, y| x | y)),
    ("bxor", |lua| fold(lua, lua.arguments().len(), |x, y| x ^ y)),
    ("lshift", |lua| fold(lua, 2, u32::wrapping_shl)),
    ("rshift", |lua| fold(lua, 2, u32::wrapping_shr)),
    ("arshift", |lua| {
        fold(lua, 2, |x, by| {
            x.cast_signed().wrapping_shr(by).cast_unsigned()
        })
    }),
    ("rol", |lua| fold(lua, 2, u32::rotate_left)),
    ("ror", |lua| fold(lua, 2, u32::rotate_right)),
    ("tohex", tohex),
];

/// An argument, rounded and reduced modulo 2^32.
fn bits(lua: &LuaState, position: usize) -> LuaResult<u32> {
    // Adding 2^52 + 2^51 leaves the integer in the low bits of the mantissa.
    let [a, b, c, d, ..] = (lua.check_number(position)? + 6_755_399_441_055_744.0).to_le_bytes();
    Ok(u32::from_le_bytes([a, b, c, d]))
}

fn give(lua: &mut LuaState, bits: u32) -> LuaResult<u32> {
    lua.give(&[Val::Num(bits.cast_signed().into())])
}

fn unary(lua: &mut LuaState, operation: fn(u32) -> u32) -> LuaResult<u32> {
    give(lua, operation(bits(lua, 1)?))
}

/// Combines the first `count` arguments.
fn fold(lua: &mut LuaState, count: usize, operation: fn(u32, u32) -> u32) -> LuaResult<u32> {
    let result = (2..=count).try_fold(bits(lua, 1)?, |x, position| {
        bits(lua, position).map(|y| operation(x, y))
    })?;
    give(lua, result)
}

fn tohex(lua: &mut LuaState) -> LuaResult<u32> {
    let digits = if lua.arguments().len() < 2 {
        8
    } else {
        bits(lua, 2)?.cast_signed()
    };
    let mut text =
        format!("{:08x}", bits(lua, 1)?).split_off(8 - digits.unsigned_abs().min(8) as usize);
    if digits < 0 {
        text.make_ascii_uppercase();
    }
    let text = lua.string(text);
    lua.give(&[text])
}
