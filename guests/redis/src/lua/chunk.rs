//! Compiles source text. Precompiled chunks are never loaded, because the interpreter trusts them.

use rilua::vm::closure::{Closure, LuaClosure};
use rilua::vm::state::LuaState;
use rilua::{LuaResult, ProtoRef, Val};

use super::values::Values;

pub(super) fn compile(lua: &mut LuaState, source: &[u8], name: &str) -> LuaResult<Val> {
    let mut code = rilua::compiler::compile(&decimal_literals(source), name)?;
    intern_constants(lua, &mut code);
    Ok(Val::Function(lua.gc.alloc_closure(Closure::Lua(
        LuaClosure::new(code, lua.global),
    ))))
}

fn intern_constants(lua: &mut LuaState, code: &mut ProtoRef) {
    let code = ProtoRef::make_mut(code);
    for (index, bytes) in code.string_pool.drain(..) {
        if let Some(constant) = code.constants.get_mut(index as usize) {
            *constant = lua.string(bytes);
        }
    }
    code.protos.iter_mut().for_each(|inner| intern_constants(lua, inner));
}

/// Rewrites hexadecimal literals in decimal. The interpreter leaves them to the C library, which
/// WebAssembly does not have.
fn decimal_literals(mut source: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(source.len());
    while let Some(token) =
        source.split_off(..token_len(source).min(source.len())).filter(|token| !token.is_empty())
    {
        let digits = token.strip_prefix(b"0x").or(token.strip_prefix(b"0X"));
        match digits.and_then(|digits| u128::from_str_radix(str::from_utf8(digits).ok()?, 16).ok())
        {
            // The space keeps a following `..` from becoming part of the number.
            Some(number) => out.extend(format!("{number} ").bytes()),
            None => out.extend_from_slice(token),
        }
    }
    out
}

/// The length of the comment, string, word or other character at the start of `source`.
fn token_len(source: &[u8]) -> usize {
    let until = |is_end: fn(&u8) -> bool| source.iter().position(is_end).unwrap_or(source.len());
    match source {
        [b'-', b'-', rest @ ..] => long_bracket_len(rest)
            .map_or_else(|| until(|byte| b"\r\n".contains(byte)), |len| len + 2),
        [quote @ (b'"' | b'\''), ..] => {
            let mut len = 1;
            while let Some(byte) = source.get(len).filter(|byte| *byte != quote) {
                len += if *byte == b'\\' { 2 } else { 1 };
            }
            len + 1
        }
        _ => long_bracket_len(source)
            .unwrap_or_else(|| until(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_').max(1)),
    }
}

/// The length of the `[==[ … ]==]` at the start of `source`, if there is one.
fn long_bracket_len(source: &[u8]) -> Option<usize> {
    let rest = source.strip_prefix(b"[")?;
    let (level, rest) = rest.split_at(rest.iter().take_while(|byte| **byte == b'=').count());
    let (body, close) = (rest.strip_prefix(b"[")?, [b"]", level, b"]"].concat());
    Some(
        body.windows(close.len())
            .position(|window| window == close)
            .map_or(source.len(), |len| len + 2 * close.len()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_number_literals_are_rewritten() {
        let untouched = "a0x1 '0x1\\'0x1' \"0x1\" [=[]]0x1]=] --[[\n0x1]] 0xg -- 0x1\n";
        let source = format!("{untouched}t[0xff]+0X100000000");
        let expected = format!("{untouched}t[255 ]+4294967296 ");
        assert_eq!(
            String::from_utf8_lossy(&decimal_literals(source.as_bytes())),
            expected
        );
    }
}
