//! The commands, by data type. Each checks its arguments in the same order as Redis 7.0, so that a
//! call with several mistakes gets the same error.

mod bitfield;
mod bitmap;
pub(crate) mod databases;
mod dump;
mod expiry;
mod field_expiry;
mod function;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod inspect;
mod lcs;
mod list;
mod pop;
mod sample;
mod scan;
mod script;
mod set;
mod sort;
mod stream;
mod string;
mod zset;

use guest_sdk::prelude::*;

use crate::table::{self, Definition};

/// The tables of commands, each with its heading in the documentation.
pub(crate) const GROUPS: &[(&str, &[Definition])] = &[
    ("Strings", string::COMMANDS),
    ("Keys", generic::COMMANDS),
    ("Databases", databases::COMMANDS),
    ("Expiry", expiry::COMMANDS),
    ("Hashes", hash::COMMANDS),
    ("Expiry of hash fields", field_expiry::COMMANDS),
    ("Lists", list::COMMANDS),
    ("Sets", set::COMMANDS),
    ("Sorted sets", zset::COMMANDS),
    ("Streams", stream::COMMANDS),
    ("Bitmaps", bitmap::COMMANDS),
    ("HyperLogLog", hyperloglog::COMMANDS),
    ("Geospatial indexes", geo::COMMANDS),
    ("Scripts and functions", script::COMMANDS),
];

/// The commands that a script may not call: those that run scripts, and those of timers.
#[rustfmt::skip]
pub(crate) const NOT_IN_SCRIPTS: &[&str] = &[
    "EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "SCRIPT", "FCALL", "FCALL_RO", "FUNCTION",
    "RECLAIM", "PURGE", "EVICT",
];

/// The commands that leave their short names to other services. Release 0.1.1 did so, and a service
/// that has one of these names must keep it.
#[rustfmt::skip]
pub(crate) const YIELDING: &[&str] = &[
    "EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "SCRIPT", "FCALL", "FCALL_RO", "FUNCTION", "XACK",
    "XADD", "XAUTOCLAIM", "XCLAIM", "XDEL", "XGROUP", "XINFO", "XLEN", "XPENDING", "XRANGE",
    "XREAD", "XREADGROUP", "XREVRANGE", "XSETID", "XTRIM", "GEOADD", "GEODIST", "GEOHASH", "GEOPOS",
    "GEORADIUS", "GEORADIUS_RO", "GEORADIUSBYMEMBER", "GEORADIUSBYMEMBER_RO", "GEOSEARCH",
    "GEOSEARCHSTORE", "BITCOUNT", "BITFIELD", "BITFIELD_RO", "BITOP", "BITPOS", "GETBIT", "SETBIT",
    "PFADD", "PFCOUNT", "PFMERGE", "DUMP", "RESTORE", "MIGRATE", "MOVE", "SWAPDB", "OBJECT",
    "HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT", "HTTL", "HPTTL", "HEXPIRETIME",
    "HPEXPIRETIME", "HPERSIST", "HGETDEL", "HGETEX", "HSETEX", "PURGE", "EVICT",
];

/// Converts a boolean to the integer reply 1 or 0, as Redis does even in RESP3.
fn flag(is_true: bool) -> Reply {
    Reply::int(is_true.into())
}

fn unsigned(number: u64) -> Reply {
    Reply::int(number.try_into().unwrap_or(i64::MAX))
}

/// Applies `action` to each item, and replies with how often it returned true.
fn tally<T>(
    items: impl IntoIterator<Item = T>,
    mut action: impl FnMut(T) -> Result<bool>,
) -> Result<Reply> {
    let count = items.into_iter().map(|item| action(item).map(i64::from));
    count.sum::<Result<i64>>().map(Reply::int)
}

/// Replies with an array of what `answer` returns for each item.
fn each<T, R: Into<Reply>>(
    items: impl IntoIterator<Item = T>,
    mut answer: impl FnMut(T) -> Result<R>,
) -> Result<Reply> {
    let replies = items.into_iter().map(|item| answer(item).map(Into::into));
    replies.collect::<Result<_>>().map(Reply::Array)
}

/// The error for a subcommand that does not exist or has the wrong number of arguments.
fn bad_subcommand(command: &Command, known: &[&str]) -> Error {
    let (name, word) = (command.name(), command.get(1).unwrap_or_default());
    let word = String::from_utf8_lossy(word.get(..128).unwrap_or(word));
    match known.iter().any(|known| command.is(1, known)) {
        true => format!("wrong number of arguments for '{name}|{word}' command").to_lowercase(),
        false => format!("unknown subcommand '{word}'. Try {name} HELP."),
    }
    .into()
}

/// The reply to a command's HELP subcommand.
fn help(command: &Command) -> Reply {
    let syntax = table::get(command.index()).map_or("", |found| found.spec.syntax);
    let title = format!(
        "{} <subcommand> [<arg> ...]. Subcommands are:",
        command.name()
    );
    let lines = syntax.split("; ").chain(["HELP"]).map(Reply::simple);
    Reply::array(std::iter::once(Reply::simple(title)).chain(lines))
}

/// The subcommand in upper case.
fn subcommand(command: &Command) -> String {
    let word = command.get(1).filter(|word| word.len() < 32);
    String::from_utf8_lossy(word.unwrap_or_default()).to_ascii_uppercase()
}

/// The arguments from `position` on, in pairs.
fn pairs<'a>(command: &Command<'a>, position: usize) -> Result<&'a [[&'a [u8]; 2]]> {
    match command.rest(position).as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(command.wrong_arity()),
    }
}
