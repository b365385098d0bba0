//! The `redis` library.

use std::borrow::Cow;

use guest_sdk::Error;
use guest_sdk::log::{self, Level};
use rilua::vm::state::LuaState;
use rilua::{LuaError, LuaResult, Val, runtime_error};

use super::convert::{self, Protocol, tagged_text};
use super::session::{self, Session};
use super::values::{Functions, TableRef, Values};
use super::{digest, library};
use crate::number;

/// The version of Redis that the host reports.
pub(super) const VERSION: &str = "7.0.0";

pub(super) const FUNCTIONS: Functions = &[
    ("call", |lua| call(lua, false)),
    ("pcall", |lua| call(lua, true)),
    ("error_reply", |lua| reply(lua, "err")),
    ("status_reply", |lua| reply(lua, "ok")),
    ("sha1hex", sha1hex),
    ("log", write_log),
    ("setresp", setresp),
    ("register_function", library::register_function),
    // Whoever may run a script may run every command that a script can call.
    ("acl_check_cmd", |lua| lua.give(&[Val::Bool(true)])),
    // A script's effects are always replicated, and nothing else is.
    ("replicate_commands", |lua| lua.give(&[Val::Bool(true)])),
    ("set_repl", |lua| match lua.check_integer(1)? {
        3 => Ok(0),
        _ => Err(raise(
            lua,
            &"every write is replicated; only redis.REPL_ALL is supported".into(),
        )),
    }),
];

pub(super) fn add_constants(lua: &mut LuaState, library: TableRef) -> LuaResult<()> {
    const NUMBERS: &[(&str, u32)] = &[
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
        ("REDIS_VERSION_NUM", 0x07_00_00),
    ];
    NUMBERS
        .iter()
        .try_for_each(|(name, number)| lua.set_field(library, name, Val::Num((*number).into())))?;
    let version = lua.string(VERSION);
    lua.set_field(library, "REDIS_VERSION", version)
}

/// Throws `error` as a table, as Redis's functions do.
pub(super) fn raise(lua: &mut LuaState, error: &Error) -> LuaError {
    lua.error_object = tagged_text(lua, "err", error.to_string()).ok();
    runtime_error(error.to_string())
}

fn call(lua: &mut LuaState, returns_error: bool) -> LuaResult<u32> {
    // A loop that only calls commands reaches none of the interpreter's own points of collection.
    lua.gc_check()?;
    let words = lua.arguments().iter().map(|word| match word {
        Val::Num(number) => Some(Cow::Owned(number::general(*number, 17).into_bytes())),
        _ => lua.bytes(*word).map(Cow::Borrowed),
    });
    let words = words.collect::<Option<Vec<_>>>();
    let outcome = session::with(|session| {
        let words = words.ok_or("Lua redis lib command arguments must be strings or integers")?;
        Ok((
            session.call(&Vec::from_iter(words.iter().map(AsRef::as_ref)))?,
            session.protocol,
        ))
    });
    let value = match outcome
        .unwrap_or_else(|| Err(Error::err("a library cannot call commands while it loads")))
    {
        Ok((reply, protocol)) => convert::from_reply(lua, reply, protocol)?,
        Err(error)
            if returns_error
                && session::with(|session: &mut Session| session.has_failed()) == Some(false) =>
        {
            tagged_text(lua, "err", error.to_string())?
        }
        Err(error) => return Err(raise(lua, &error)),
    };
    lua.give(&[value])
}

fn reply(lua: &mut LuaState, tag: &str) -> LuaResult<u32> {
    let value = match (lua.arguments().len(), lua.text(lua.argument(1))) {
        (1, Some(text)) if tag == "err" => {
            let text = text.strip_prefix('-').unwrap_or(&text);
            let text = if text.contains(' ') {
                text.to_owned()
            } else {
                format!("ERR {text}")
            };
            tagged_text(lua, tag, text)
        }
        (1, Some(_)) => lua.tagged(tag, lua.argument(1)),
        _ => tagged_text(lua, "err", "ERR wrong number or type of arguments"),
    }?;
    lua.give(&[value])
}

fn sha1hex(lua: &mut LuaState) -> LuaResult<u32> {
    if lua.arguments().len() != 1 {
        return Err(raise(lua, &"wrong number of arguments".into()));
    }
    let digest = digest(&lua.check_string(1).unwrap_or_default());
    let digest = lua.string(digest);
    lua.give(&[digest])
}

fn write_log(lua: &mut LuaState) -> LuaResult<u32> {
    let level = match (lua.arguments().len(), lua.check_integer(1)) {
        (..2, _) => Err("redis.log() requires two arguments or more."),
        (_, Ok(0 | 1)) => Ok(Level::Debug),
        (_, Ok(2)) => Ok(Level::Info),
        (_, Ok(3)) => Ok(Level::Warn),
        (_, Ok(_)) => Err("Invalid debug level."),
        (_, Err(_)) => Err("First argument must be a number (log level)."),
    };
    let level = level.map_err(|complaint| raise(lua, &complaint.into()))?;
    let words = (2..=lua.arguments().len()).filter_map(|position| lua.check_string(position).ok());
    let message = Vec::from_iter(words).join(&b' ');
    log::write(level, format_args!("{}", String::from_utf8_lossy(&message)));
    Ok(0)
}

fn setresp(lua: &mut LuaState) -> LuaResult<u32> {
    let protocol = match lua.check_integer(1) {
        Ok(2) => Protocol::Resp2,
        Ok(3) => Protocol::Resp3,
        _ => return Err(raise(lua, &"RESP version must be 2 or 3.".into())),
    };
    session::with(|session| session.protocol = protocol);
    Ok(0)
}
