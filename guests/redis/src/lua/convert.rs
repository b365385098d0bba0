//! Converts between replies and Lua values, by Redis's rules.

use guest_sdk::Format;
use guest_sdk::prelude::*;
use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val};

use super::values::Values;
use crate::number;
use crate::table::Shape;

/// How deeply a script's result may nest. The host accepts little more.
const DEPTH_MAX: usize = 30;

/// Codes that make clients send the command again or elsewhere. A script's error must not have
/// them, because its writes are kept.
const RESERVED_CODES: &[&str] = &[
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MOVED",
    "NOAUTH",
    "NOREPLICAS",
    "READONLY",
    "TRYAGAIN",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Resp2,
    Resp3,
}

/// The error with this text. It gets the code `ERR` unless its first word is a code.
pub(super) fn to_error(text: &str) -> Error {
    let text = text.strip_prefix('-').unwrap_or(text).replace(['\r', '\n'], " ");
    let (code, message) = text.split_once(' ').unwrap_or((&text, ""));
    let is_code = code.len() <= 32
        && code.starts_with(|first: char| first.is_ascii_uppercase())
        && code.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
        && !RESERVED_CODES.contains(&code);
    if is_code {
        Error::new(code.to_owned(), message.to_owned())
    } else {
        text.into()
    }
}

/// A table whose one field is a string.
pub(super) fn tagged_text(
    lua: &mut LuaState,
    name: &str,
    text: impl AsRef<[u8]>,
) -> LuaResult<Val> {
    let text = lua.string(text);
    lua.tagged(name, text)
}

/// The reply of a command, as a script sees it.
pub(super) fn from_reply(
    lua: &mut LuaState,
    (reply, shape): (Reply, Shape),
    protocol: Protocol,
) -> LuaResult<Val> {
    let reply = match (reply, shape, protocol) {
        (Reply::Map(pairs), Shape::MapAsPairs, Protocol::Resp2) => {
            Reply::array(pairs.into_iter().map(|pair| Reply::array(<[Reply; 2]>::from(pair))))
        }
        (Reply::Array(items), Shape::FlatPairs, Protocol::Resp2) => {
            Reply::array(items.into_iter().flat_map(|item| match item {
                Reply::Array(pair) => pair,
                other => vec![other],
            }))
        }
        (reply, ..) => reply,
    };
    lower(lua, &reply, protocol == Protocol::Resp3)
}

fn lower(lua: &mut LuaState, reply: &Reply, is_resp3: bool) -> LuaResult<Val> {
    let mut all = |replies: &mut dyn Iterator<Item = &Reply>| -> LuaResult<Vec<Val>> {
        replies.map(|reply| lower(lua, reply, is_resp3)).collect()
    };
    match (reply, is_resp3) {
        (Reply::Int(number), _) => Ok(Val::Num(*number as f64)),
        (Reply::Bulk(bytes), _) => Ok(lua.string(bytes)),
        (Reply::Simple(text), _) => tagged_text(lua, "ok", text.as_bytes()),
        (Reply::Error(error), _) => tagged_text(lua, "err", error.to_string()),
        (Reply::Nil, false) => Ok(Val::Bool(false)),
        (Reply::Nil, true) => Ok(Val::Nil),
        (Reply::Bool(is_true), false) => Ok(Val::Num(u8::from(*is_true).into())),
        (Reply::Bool(is_true), true) => Ok(Val::Bool(*is_true)),
        (Reply::Double(number), false) => Ok(lua.string(double_text(*number))),
        (Reply::Double(number), true) => lua.tagged("double", Val::Num(*number)),
        (Reply::BigNumber(text) | Reply::Verbatim(_, text), _) => Ok(lua.string(text)),
        (Reply::Array(items), _) | (Reply::Set(items), false) => {
            all(&mut items.iter()).and_then(|items| lua.list(&items))
        }
        (Reply::Set(members), true) => {
            let pairs = Vec::from_iter(
                all(&mut members.iter())?.into_iter().map(|member| (member, Val::Bool(true))),
            );
            lua.table(&pairs).and_then(|set| lua.tagged("set", set))
        }
        (Reply::Map(pairs), _) => {
            let items = all(&mut pairs.iter().flat_map(|(key, value)| [key, value]))?;
            if !is_resp3 {
                return lua.list(&items);
            }
            let pairs =
                Vec::from_iter(items.as_chunks().0.iter().map(|[key, value]| (*key, *value)));
            lua.table(&pairs).and_then(|map| lua.tagged("map", map))
        }
    }
}

/// A score as a RESP2 client receives it.
fn double_text(number: f64) -> String {
    match number == 0.0 || (1e-5..1e17).contains(&number.abs()) {
        true => number.to_string(),
        false => format!("{number:e}"),
    }
}

/// The result of a script, as its client sees it.
pub(super) fn to_reply(lua: &mut LuaState, value: Val, protocol: Protocol) -> Reply {
    raise(lua, value, protocol, 0)
}

fn raise(lua: &mut LuaState, value: Val, protocol: Protocol, depth: usize) -> Reply {
    let table = match value {
        Val::Str(_) => return lua.bytes(value).into(),
        Val::Num(number) => return Reply::int(number::truncated(number)),
        Val::Bool(is_true) if protocol == Protocol::Resp3 => return Reply::Bool(is_true),
        Val::Bool(true) => return Reply::int(1),
        Val::Table(_) if depth == DEPTH_MAX => return Reply::error("reached lua stack limit"),
        Val::Table(table) => table,
        _ => return Reply::Nil,
    };
    let has_fields = lua.gc.tables.get(table).is_some_and(|table| table.hash_size() > 0);
    let inner = |lua: &mut LuaState, value| raise(lua, value, protocol, depth + 1);
    has_fields.then(|| raise_tagged(lua, value, inner)).flatten().unwrap_or_else(|| {
        let items = Vec::from_iter(
            (1..).map(|index| lua.item(table, index)).take_while(|item| !item.is_nil()),
        );
        Reply::array(items.into_iter().map(|item| inner(lua, item)))
    })
}

/// The reply for a table that names its type by a field.
fn raise_tagged(
    lua: &mut LuaState,
    table: Val,
    inner: impl Fn(&mut LuaState, Val) -> Reply,
) -> Option<Reply> {
    let text = |lua: &mut LuaState, table, name| {
        let field = lua.field(table, name);
        lua.text(field).map(String::from)
    };
    if let Some(text) = text(lua, table, "err") {
        return Some(Reply::Error(to_error(&text)));
    }
    if let Some(text) = text(lua, table, "ok") {
        return Some(Reply::simple(text.replace(['\r', '\n'], " ")));
    }
    if let Val::Num(number) = lua.field(table, "double") {
        return Some(Reply::Double(number));
    }
    if let Some(text) = text(lua, table, "big_number") {
        let digits = text.strip_prefix('-').unwrap_or(&text);
        let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
        return Some(if is_number {
            Reply::BigNumber(text)
        } else {
            text.into()
        });
    }
    let verbatim = lua.field(table, "verbatim_string");
    if let Some((format, text)) = text(lua, verbatim, "format").zip(text(lua, verbatim, "string")) {
        return Some(Reply::Verbatim(
            if format == "mkd" {
                Format::Markdown
            } else {
                Format::Text
            },
            text,
        ));
    }
    match (lua.field(table, "map"), lua.field(table, "set")) {
        (Val::Table(map), _) => Some(Reply::map(
            lua.pairs(map)
                .ok()?
                .into_iter()
                .map(|(key, value)| (inner(lua, key), inner(lua, value))),
        )),
        (_, Val::Table(set)) => Some(Reply::set(
            lua.pairs(set).ok()?.into_iter().map(|(member, _)| inner(lua, member)),
        )),
        _ => None,
    }
}
