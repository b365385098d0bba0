//! Strings and counters.

use std::ops::Range;

use guest_sdk::Aggregate;
use guest_sdk::prelude::*;

use super::expiry::{self, Time};
use super::{each, flag, generic, lcs, pairs};
use crate::long_double::LongDouble;
use crate::notify::{self, Class};
use crate::number::{self, NOT_A_FLOAT};
use crate::options::Options;
use crate::storage::{Head, Text, Type};
use crate::table::{Definition, read, write};

pub(super) const COMMANDS: &[Definition] = &[
    read("GET", 2, get).doc("key", "Get a string"),
    write("SET", -3, set).doc(
        "key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT unix-seconds | \
         PXAT unix-milliseconds | KEEPTTL]",
        "Set a string",
    ),
    write("SETNX", 3, msetnx).doc("key value", "Set a string if the key does not exist"),
    write("SETEX", 4, |c| setex(c, Time::Seconds))
        .doc("key seconds value", "Set a string that expires"),
    write("PSETEX", 4, |c| setex(c, Time::Milliseconds))
        .doc("key milliseconds value", "Set a string that expires"),
    write("GETSET", 3, getset).doc("key value", "Set a string and get the previous one"),
    write("GETDEL", 2, getdel).doc("key", "Get a string and delete it"),
    write("GETEX", -2, getex).doc(
        "key [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | PERSIST]",
        "Get a string and change its expiry",
    ),
    read("MGET", -2, mget)
        .per_key(1, Aggregate::Concat)
        .doc("key [key ...]", "Get several strings"),
    write("MSET", -3, mset)
        .per_key(2, Aggregate::AllOk)
        .doc("key value [key value ...]", "Set several strings"),
    write("MSETNX", -3, msetnx).keys(1, -1, 2).doc(
        "key value [key value ...]",
        "Set several strings if none of the keys exists",
    ),
    read("STRLEN", 2, strlen).doc("key", "Get the length of a string"),
    write("APPEND", 3, append).doc("key value", "Append to a string"),
    read("GETRANGE", 4, getrange).doc("key start end", "Get part of a string"),
    read("SUBSTR", 4, getrange).doc("key start end", "Same as GETRANGE"),
    write("SETRANGE", 4, setrange).doc("key offset value", "Overwrite part of a string"),
    write("INCR", 2, |c| add(c, 1)).doc("key", "Add 1 to an integer"),
    write("DECR", 2, |c| add(c, -1)).doc("key", "Subtract 1 from an integer"),
    write("INCRBY", 3, |c| add(c, c.int(2)?)).doc("key increment", "Add to an integer"),
    write("DECRBY", 3, decrby).doc("key decrement", "Subtract from an integer"),
    write("INCRBYFLOAT", 3, incrbyfloat).doc("key increment", "Add to a decimal number"),
    read("LCS", -3, lcs::run).keys(1, 2, 1).doc(
        "key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]",
        "Find the longest common subsequence of two strings",
    ),
];

/// Stores a string, and announces that as `event`.
pub(super) fn put(
    command: &Command,
    (key, value): (&[u8], &[u8]),
    deadline: Option<u64>,
    event: &str,
) -> Result<()> {
    Head::put(command, key, (Type::String, deadline), value)?;
    notify::event(Class::String, event, key)
}

/// Like [`put`], for a command that sets the deadline too.
fn put_expiring(command: &Command, (key, value): (&[u8], &[u8]), deadline: u64) -> Result<()> {
    put(command, (key, value), Some(deadline), "set")?;
    notify::event(Class::Generic, "expire", key)
}

pub(super) fn open<'a>(command: &'a Command) -> Result<Text<'a>> {
    Text::open(command, command.bytes(1)?)
}

fn get(command: &Command) -> Result<Reply> {
    Ok(open(command)?.value()?.into())
}

/// The expiry option of SET or GETEX.
#[derive(Clone, Copy)]
pub(super) enum Expiry<'a> {
    Default,
    /// The expiry option that takes no argument: KEEPTTL for SET, or PERSIST for GETEX.
    Keyword,
    At(Time, &'a [u8]),
}

impl<'a> Expiry<'a> {
    /// Parses the next expiry option. Repeating an earlier option is allowed, but a conflicting
    /// option is a syntax error.
    pub(super) fn read(self, options: &mut Options<'a>, keyword: &str) -> Result<Self> {
        if matches!(self, Self::Default | Self::Keyword) && options.flag(keyword) {
            return Ok(Self::Keyword);
        }
        let mut times = Time::OPTIONS.into_iter();
        match (
            self,
            times.find_map(|(name, time)| Some((time, options.value(name)?))),
        ) {
            (Self::Default, Some((time, word))) => Ok(Self::At(time, word)),
            (Self::At(earlier, _), Some((time, word))) if earlier == time => {
                Ok(Self::At(time, word))
            }
            _ => Err(Error::syntax()),
        }
    }
}

fn set(command: &Command) -> Result<Reply> {
    let (key, value) = (command.bytes(1)?, command.bytes(2)?);
    let (mut nx, mut xx, mut returns_old, mut expiry) = (false, false, false, Expiry::Default);
    let mut options = Options::new(command, 3);
    while options.remain() {
        if !xx && options.flag("NX") {
            nx = true;
        } else if !nx && options.flag("XX") {
            xx = true;
        } else if options.flag("GET") {
            returns_old = true;
        } else {
            expiry = expiry.read(&mut options, "KEEPTTL")?;
        }
    }
    let deadline = match expiry {
        Expiry::Default => None,
        Expiry::Keyword => Head::get(command, key)?.and_then(|old| old.deadline),
        Expiry::At(time, word) => Some(time.positive_deadline(command, word)?),
    };
    let old = if returns_old {
        Some(get(command)?)
    } else {
        None
    };
    if (nx || xx) && Head::exists(command, key)? != xx {
        return Ok(old.into());
    }
    match (expiry, deadline) {
        (Expiry::At(..), Some(deadline)) => put_expiring(command, (key, value), deadline)?,
        _ => put(command, (key, value), deadline, "set")?,
    }
    Ok(old.unwrap_or_else(Reply::ok))
}

fn setex(command: &Command, time: Time) -> Result<Reply> {
    let deadline = time.positive_deadline(command, command.bytes(2)?)?;
    put_expiring(command, (command.bytes(1)?, command.bytes(3)?), deadline)?;
    Ok(Reply::ok())
}

fn getset(command: &Command) -> Result<Reply> {
    let old = get(command)?;
    put(command, (command.bytes(1)?, command.bytes(2)?), None, "set")?;
    Ok(old)
}

fn getdel(command: &Command) -> Result<Reply> {
    let old = get(command)?;
    generic::delete(command, command.bytes(1)?)?;
    Ok(old)
}

fn getex(command: &Command) -> Result<Reply> {
    let (key, mut expiry) = (command.bytes(1)?, Expiry::Default);
    let mut options = Options::new(command, 2);
    while options.remain() {
        expiry = expiry.read(&mut options, "PERSIST")?;
    }
    let Some(head) = Head::get_as(command, key, Type::STRINGS)? else {
        return Ok(Reply::Nil);
    };
    let value = get(command)?;
    match expiry {
        Expiry::At(time, word) => {
            expiry::set_deadline(
                command,
                (key, &head),
                Some(time.positive_deadline(command, word)?),
            )?;
        }
        Expiry::Keyword if head.deadline.is_some() => {
            expiry::set_deadline(command, (key, &head), None)?
        }
        Expiry::Keyword | Expiry::Default => {}
    }
    Ok(value)
}

/// The value of `key` if it is a string.
pub(super) fn value_of(command: &Command, key: &[u8]) -> Result<Option<Bytes>> {
    let head = Head::get(command, key)?.filter(|head| Type::STRINGS.contains(&head.kind));
    Text::from_head(command, key, head)?.value()
}

fn mget(command: &Command) -> Result<Reply> {
    each(command.keys(), |key| value_of(command, key))
}

fn mset(command: &Command) -> Result<Reply> {
    for [key, value] in pairs(command, 1)? {
        put(command, (key, value), None, "set")?;
    }
    Ok(Reply::ok())
}

fn msetnx(command: &Command) -> Result<Reply> {
    for [key, _] in pairs(command, 1)? {
        if Head::exists(command, key)? {
            return Ok(flag(false));
        }
    }
    mset(command)?;
    Ok(flag(true))
}

fn strlen(command: &Command) -> Result<Reply> {
    Ok(Reply::count(open(command)?.len()))
}

/// Overwrites part of a string, and replies with its new length.
fn overwrite(mut string: Text, offset: usize, patch: &[u8], event: &str) -> Result<Reply> {
    string.write(offset, patch)?;
    let len = string.len();
    string.save(event)?;
    Ok(Reply::count(len))
}

fn append(command: &Command) -> Result<Reply> {
    let string = open(command)?;
    let end = string.len();
    overwrite(string, end, command.bytes(2)?, "append")
}

/// The positions from `first` to `last` in a string of `len` units.
pub(super) fn span(first: i64, last: i64, len: u64) -> Range<u64> {
    // Unlike in LRANGE, a negative end before the start of the string is clamped to the first unit.
    let position = |index: i64| {
        if index < 0 {
            len.saturating_add_signed(index)
        } else {
            index.unsigned_abs()
        }
    };
    let (start, end) = (position(first), (position(last) + 1).min(len));
    if start >= end || last < 0 && (last + 1..0).contains(&first) {
        0..0
    } else {
        start..end
    }
}

fn getrange(command: &Command) -> Result<Reply> {
    let (first, last, mut string) = (command.int(2)?, command.int(3)?, open(command)?);
    let span = span(first, last, string.len() as u64);
    Ok(string.read(number::size(span.start)..number::size(span.end))?.into())
}

fn setrange(command: &Command) -> Result<Reply> {
    let (offset, patch) = (command.int(2)?, command.bytes(3)?);
    if offset < 0 {
        return Err("offset is out of range".into());
    }
    match open(command)? {
        string if patch.is_empty() => Ok(Reply::count(string.len())),
        string => overwrite(string, number::magnitude(offset), patch, "setrange"),
    }
}

fn add(command: &Command, increment: i64) -> Result<Reply> {
    let mut old = open(command)?;
    let current = old.value()?.map_or(Ok(0), |old| number::integer(&old))?;
    let sum = current.checked_add(increment).ok_or_else(Error::overflow)?;
    put(
        command,
        (command.bytes(1)?, sum.to_string().as_bytes()),
        old.deadline(),
        "incrby",
    )?;
    Ok(sum.into())
}

fn decrby(command: &Command) -> Result<Reply> {
    add(
        command,
        command.int(2)?.checked_neg().ok_or("decrement would overflow")?,
    )
}

fn incrbyfloat(command: &Command) -> Result<Reply> {
    let mut old = open(command)?;
    let current = old.value()?.map_or(Some(LongDouble::ZERO), |old| LongDouble::parse(&old));
    let increment = LongDouble::parse(command.bytes(2)?).ok_or(NOT_A_FLOAT)?;
    let sum = current.ok_or(NOT_A_FLOAT)?.add(increment)?;
    put(
        command,
        (command.bytes(1)?, sum.as_bytes()),
        old.deadline(),
        "incrbyfloat",
    )?;
    Ok(sum.into())
}
