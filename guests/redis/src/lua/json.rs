//! The `cjson` library. Unlike JSON's, its strings are bytes that need not be UTF-8.

mod options;

use rilua::vm::closure::{Closure, RustClosure};
use rilua::vm::state::LuaState;
use rilua::vm::table::Table;
use rilua::{LuaError, LuaResult, Val};

pub(super) use self::options::reset_options;
use self::options::{
    DECODE_DEPTH, DECODE_INVALID, ENCODE_DEPTH, ENCODE_INVALID, KEEP_BUFFER, OFF, ON, Options,
    PRECISION, SPARSE_CONVERT, SPARSE_RATIO, SPARSE_SAFE, configure,
};
use super::values::{self, Functions, TableRef, Values};
use crate::number;

const NULL: Val = Val::LightUserdata(0);
pub(super) const FUNCTIONS: Functions = &[
    ("encode", encode),
    ("decode", decode),
    ("new", new),
    ("encode_sparse_array", |lua| {
        configure(lua, &[SPARSE_CONVERT, SPARSE_RATIO, SPARSE_SAFE])
    }),
    ("encode_max_depth", |lua| configure(lua, &[ENCODE_DEPTH])),
    ("decode_max_depth", |lua| configure(lua, &[DECODE_DEPTH])),
    ("encode_number_precision", |lua| {
        configure(lua, &[PRECISION])
    }),
    ("encode_keep_buffer", |lua| configure(lua, &[KEEP_BUFFER])),
    ("encode_invalid_numbers", |lua| {
        configure(lua, &[ENCODE_INVALID])
    }),
    ("decode_invalid_numbers", |lua| {
        configure(lua, &[DECODE_INVALID])
    }),
];

/// The limits on nesting and on the missing items of an array, whatever the options allow.
const DEPTH_MAX: usize = 1000;
const HOLES_MAX: usize = 1 << 22;
/// The bytes that have a short escape, and the letters of those escapes.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

pub(super) fn add_constants(lua: &mut LuaState, library: TableRef) -> LuaResult<()> {
    let constants = [
        ("null", NULL),
        ("_NAME", lua.string("cjson")),
        ("_VERSION", lua.string("2.1.0")),
    ];
    constants.into_iter().try_for_each(|(name, value)| lua.set_field(library, name, value))
}

/// Returns a copy of the library that has its own options.
fn new(lua: &mut LuaState) -> LuaResult<u32> {
    let (library, options) = (lua.gc.alloc_table(Table::new()), options::new_list(lua)?);
    for (name, run) in FUNCTIONS {
        let mut closure = RustClosure::new(*run, name);
        closure.upvalues.push(options);
        let function = Val::Function(lua.gc.alloc_closure(Closure::Rust(closure)));
        lua.set_field(library, name, function)?;
    }
    add_constants(lua, library)?;
    lua.give(&[Val::Table(library)])
}

fn only_argument(lua: &LuaState) -> LuaResult<Val> {
    match lua.arguments() {
        [value] => Ok(*value),
        _ => Err(lua.arg_error(1, "expected 1 argument")),
    }
}

fn encode(lua: &mut LuaState) -> LuaResult<u32> {
    let mut out = Vec::new();
    put(
        lua,
        &Options::current(lua),
        only_argument(lua)?,
        1,
        &mut out,
    )?;
    let text = lua.string(out);
    lua.give(&[text])
}

fn refuse(lua: &LuaState, value: Val, why: &str) -> LuaError {
    lua.fail(format!("Cannot serialise {}: {why}", value.type_name()))
}

fn number_text(lua: &LuaState, options: &Options, number: f64) -> LuaResult<String> {
    match (number.is_finite(), options.get(ENCODE_INVALID)) {
        (true, _) | (_, ON) => Ok(number::general(number, options.get(PRECISION))),
        (_, OFF) => Err(refuse(lua, Val::Num(number), "must not be NaN or Inf")),
        _ => Ok("null".into()),
    }
}

fn put(
    lua: &LuaState,
    options: &Options,
    value: Val,
    depth: usize,
    out: &mut Vec<u8>,
) -> LuaResult<()> {
    match value {
        Val::Nil | Val::LightUserdata(0) => out.extend(b"null"),
        Val::Bool(is_true) => out.extend(is_true.to_string().bytes()),
        Val::Num(number) => out.extend(number_text(lua, options, number)?.bytes()),
        Val::Str(_) => put_string(lua.bytes(value).unwrap_or_default(), out),
        Val::Table(_) if depth > options.get(ENCODE_DEPTH).min(DEPTH_MAX) => {
            return Err(lua.fail(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        Val::Table(table) => put_table(lua, options, table, depth, out)?,
        _ => return Err(refuse(lua, value, "type not supported")),
    }
    Ok(())
}

fn put_string(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in bytes {
        match ESCAPES.iter().find(|(escaped, _)| escaped == byte) {
            Some((_, letter)) => out.extend([b'\\', *letter]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(*byte),
        }
    }
    out.push(b'"');
}

/// A table whose keys are all positive integers is an array. Any other, even an empty one, is an
/// object.
fn put_table(
    lua: &LuaState,
    options: &Options,
    table: TableRef,
    depth: usize,
    out: &mut Vec<u8>,
) -> LuaResult<()> {
    let pairs = lua.pairs(table)?;
    let len = pairs.iter().try_fold(0, |len, (key, _)| Some(values::index(*key)?.max(len)));
    let (len, ratio) = (len.unwrap_or(0), options.get(SPARSE_RATIO));
    let is_sparse =
        ratio > 0 && len > options.get(SPARSE_SAFE).max(pairs.len().saturating_mul(ratio));
    if len > 0 && !(is_sparse && options.get(SPARSE_CONVERT) == ON) {
        if is_sparse || len - pairs.len() > HOLES_MAX {
            return Err(refuse(lua, Val::Table(table), "excessively sparse array"));
        }
        for index in 1..=len {
            out.push(if index == 1 { b'[' } else { b',' });
            put(lua, options, lua.item(table, index), depth + 1, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    for (index, (key, value)) in pairs.into_iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        match (key, lua.bytes(key)) {
            (_, Some(bytes)) => put_string(bytes, out),
            (Val::Num(number), _) => put_string(number_text(lua, options, number)?.as_bytes(), out),
            _ => return Err(refuse(lua, key, "table key must be a number or string")),
        }
        out.push(b':');
        put(lua, options, value, depth + 1, out)?;
    }
    out.push(b'}');
    Ok(())
}

fn decode(lua: &mut LuaState) -> LuaResult<u32> {
    only_argument(lua)?;
    let text = lua.check_string(1)?;
    let mut parser = Parser {
        options: Options::current(lua),
        lua,
        len: text.len(),
        rest: &text,
    };
    let value = parser.value(1)?;
    match parser.peek() {
        None => lua.give(&[value]),
        Some(_) => Err(parser.expected("the end")),
    }
}

struct Parser<'a> {
    lua: &'a mut LuaState,
    options: Options,
    len: usize,
    rest: &'a [u8],
}

impl Parser<'_> {
    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    fn eat(&mut self, token: &str) -> bool {
        self.peek();
        self.rest.strip_prefix(token.as_bytes()).map(|rest| self.rest = rest).is_some()
    }

    fn expected(&mut self, what: &str) -> LuaError {
        let found = match self.peek() {
            None => "T_END",
            Some(b'-' | b'0'..=b'9') if what == "value" => "invalid number",
            Some(_) => "invalid token",
        };
        self.fail(&format!("Expected {what} but found {found}"))
    }

    fn fail(&self, why: &str) -> LuaError {
        self.lua.fail(format!(
            "{why} at character {}",
            self.len - self.rest.len() + 1
        ))
    }

    fn value(&mut self, depth: usize) -> LuaResult<Val> {
        let scalar = match self.peek() {
            Some(b'[' | b'{') if depth > self.options.get(DECODE_DEPTH).min(DEPTH_MAX) => {
                return Err(self.fail(&format!("Found too many nested data structures ({depth})")));
            }
            Some(b'[') => {
                return self
                    .members(["[", "]", "array"], |parser| parser.value(depth + 1))
                    .and_then(|items| self.lua.list(&items));
            }
            Some(b'{') => {
                return self
                    .members(["{", "}", "object"], |parser| parser.pair(depth + 1))
                    .and_then(|pairs| self.lua.table(&pairs));
            }
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => [
                ("null", NULL),
                ("true", Val::Bool(true)),
                ("false", Val::Bool(false)),
            ]
            .into_iter()
            .find(|(word, _)| self.eat(word))
            .map(|(_, value)| value)
            .or_else(|| self.number()),
        };
        scalar.ok_or_else(|| self.expected("value"))
    }

    fn members<T>(
        &mut self,
        [open, close, kind]: [&str; 3],
        member: impl Fn(&mut Self) -> LuaResult<T>,
    ) -> LuaResult<Vec<T>> {
        let mut members = Vec::new();
        self.eat(open);
        while !self.eat(close) {
            if !members.is_empty() && !self.eat(",") {
                return Err(self.expected(&format!("comma or {kind} end")));
            }
            members.push(member(self)?);
        }
        Ok(members)
    }

    fn pair(&mut self, depth: usize) -> LuaResult<(Val, Val)> {
        let key = self.string().ok_or_else(|| self.expected("object key string"))?;
        if !self.eat(":") {
            return Err(self.expected("colon"));
        }
        Ok((key, self.value(depth)?))
    }

    fn number(&mut self) -> Option<Val> {
        let len = self
            .rest
            .iter()
            .take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
            .count();
        let (digits, rest) = self.rest.split_at(len);
        let (sign, unsigned) = match digits {
            [b'-', unsigned @ ..] => (-1.0, unsigned),
            [b'.', ..] => return None,
            _ => (1.0, digits),
        };
        let is_invalid = matches!(
            unsigned,
            [b'+' | b'A'..=b'z', ..] | [b'0', b'0'..=b'9' | b'x' | b'X', ..]
        );
        let number = match unsigned {
            _ if is_invalid && self.options.get(DECODE_INVALID) == OFF => None,
            [b'0', b'x' | b'X', hex @ ..] if !hex.is_empty() => {
                hex.iter().try_fold(0.0, |sum, digit| {
                    Some(sum * 16.0 + sign * f64::from(char::from(*digit).to_digit(16)?))
                })
            }
            _ => number::parse(digits),
        };
        number.map(Val::Num).inspect(|_| self.rest = rest)
    }

    fn string(&mut self) -> Option<Val> {
        let (mut rest, mut bytes) = (
            self.rest.trim_ascii_start().strip_prefix(b"\"")?,
            Vec::new(),
        );
        loop {
            match *rest.split_off_first()? {
                b'"' => break,
                b'\\' => match *rest.split_off_first()? {
                    b'u' => bytes.extend(code_point(&mut rest)?.encode_utf8(&mut [0; 4]).bytes()),
                    letter => bytes.push(ESCAPES.iter().find(|(_, known)| *known == letter)?.0),
                },
                byte => bytes.push(byte),
            }
        }
        self.rest = rest;
        Some(self.lua.string(bytes))
    }
}

/// Reads what follows `\u`: one UTF-16 unit, or a surrogate pair.
fn code_point(rest: &mut &[u8]) -> Option<char> {
    let unit =
        |rest: &mut &[u8]| u16::from_str_radix(str::from_utf8(rest.split_off(..4)?).ok()?, 16).ok();
    let first = unit(rest)?;
    char::from_u32(first.into()).or_else(|| {
        *rest = rest.strip_prefix(b"\\u")?;
        char::decode_utf16([first, unit(rest)?]).next()?.ok()
    })
}
