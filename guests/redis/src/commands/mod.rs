//! The commands, by data type. Each checks its arguments in the same order as Redis 7.0, so that a
//! call with several mistakes gets the same error.

mod expiry;
mod generic;
mod hash;
mod lcs;
mod list;
mod pop;
mod sample;
mod scan;
mod set;
mod sort;
mod string;
pub(crate) mod unsupported;
mod zset;

use guest_sdk::prelude::*;

use crate::table::Definition;

/// The tables of commands, each with its heading in the documentation.
pub(crate) const GROUPS: &[(&str, &[Definition])] = &[
    ("Strings", string::COMMANDS),
    ("Keys", generic::COMMANDS),
    ("Expiry", expiry::COMMANDS),
    ("Hashes", hash::COMMANDS),
    ("Lists", list::COMMANDS),
    ("Sets", set::COMMANDS),
    ("Sorted sets", zset::COMMANDS),
    ("Not supported", &unsupported::COMMANDS),
];

/// Converts a boolean to the integer reply 1 or 0, as Redis does even in RESP3.
fn flag(is_true: bool) -> Reply {
    Reply::int(is_true.into())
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

/// The arguments from `position` on, in pairs.
fn pairs<'a>(command: &Command<'a>, position: usize) -> Result<&'a [[&'a [u8]; 2]]> {
    match command.rest(position).as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(command.wrong_arity()),
    }
}
