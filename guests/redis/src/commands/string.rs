//! Strings and counters.

use guest_sdk::Aggregate;
use guest_sdk::prelude::*;

use super::expiry::Time;
use super::{each, flag, lcs, pairs};
use crate::long_double::LongDouble;
use crate::number::{self, NOT_A_FLOAT};
use crate::options::Options;
use crate::storage::{Head, Type};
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

/// The maximum size to which SETRANGE pads a string. The host's limit on value size is usually
/// lower.
const PADDED_BYTES_MAX: usize = 8 << 20;

fn load(key: &[u8]) -> Result<Option<Head>> {
    Head::get_as(key, &[Type::String])
}

/// Returns the string's bytes, or an empty slice if the string does not exist.
fn bytes(string: &Option<Head>) -> &[u8] {
    string.as_ref().map_or(&[], Head::body)
}

fn reply(string: &Option<Head>) -> Reply {
    string.as_ref().map(Head::body).into()
}

fn put(key: &[u8], value: &[u8], deadline: Option<u64>) -> Result<()> {
    Head::put(key, Type::String, deadline, value)
}

/// Replaces the value of `key`, keeping the deadline of `old`.
fn update(key: &[u8], old: Option<Head>, value: &[u8]) -> Result<()> {
    put(key, value, old.and_then(|old| old.deadline))
}

fn get(command: &Command) -> Result<Reply> {
    Ok(reply(&load(command.bytes(1)?)?))
}

/// The expiry option of SET or GETEX.
#[derive(Clone, Copy)]
enum Expiry<'a> {
    Default,
    /// The expiry option that takes no argument: KEEPTTL for SET, or PERSIST for GETEX.
    Keyword,
    At(Time, &'a [u8]),
}

impl<'a> Expiry<'a> {
    /// Parses the next expiry option. Repeating an earlier option is allowed, but a conflicting
    /// option is a syntax error.
    fn read(self, options: &mut Options<'a>, keyword: &str) -> Result<Self> {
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
        Expiry::Keyword => Head::get(key)?.and_then(|old| old.deadline),
        Expiry::At(time, word) => Some(time.positive_deadline(command, word)?),
    };
    let old = if returns_old {
        Some(reply(&load(key)?))
    } else {
        None
    };
    if (nx || xx) && store::get(key)?.is_some() != xx {
        return Ok(old.into());
    }
    put(key, value, deadline)?;
    Ok(old.unwrap_or_else(Reply::ok))
}

fn setex(command: &Command, time: Time) -> Result<Reply> {
    let deadline = time.positive_deadline(command, command.bytes(2)?)?;
    put(command.bytes(1)?, command.bytes(3)?, Some(deadline))?;
    Ok(Reply::ok())
}

fn getset(command: &Command) -> Result<Reply> {
    let old = get(command)?;
    put(command.bytes(1)?, command.bytes(2)?, None)?;
    Ok(old)
}

fn getdel(command: &Command) -> Result<Reply> {
    let old = get(command)?;
    Head::delete(command, command.bytes(1)?)?;
    Ok(old)
}

fn getex(command: &Command) -> Result<Reply> {
    let (key, mut expiry) = (command.bytes(1)?, Expiry::Default);
    let mut options = Options::new(command, 2);
    while options.remain() {
        expiry = expiry.read(&mut options, "PERSIST")?;
    }
    let Some(string) = load(key)? else {
        return Ok(Reply::Nil);
    };
    match expiry {
        Expiry::At(time, word) => {
            string.put_until(key, Some(time.positive_deadline(command, word)?))?;
        }
        Expiry::Keyword if string.deadline.is_some() => string.put_until(key, None)?,
        Expiry::Keyword | Expiry::Default => {}
    }
    Ok(string.body().into())
}

fn mget(command: &Command) -> Result<Reply> {
    each(command.keys(), |key| {
        Ok(reply(
            &Head::get(key)?.filter(|head| head.kind == Type::String),
        ))
    })
}

fn mset(command: &Command) -> Result<Reply> {
    for [key, value] in pairs(command, 1)? {
        put(key, value, None)?;
    }
    Ok(Reply::ok())
}

fn msetnx(command: &Command) -> Result<Reply> {
    for [key, _] in pairs(command, 1)? {
        if store::get(key)?.is_some() {
            return Ok(flag(false));
        }
    }
    mset(command)?;
    Ok(flag(true))
}

fn strlen(command: &Command) -> Result<Reply> {
    Ok(Reply::count(bytes(&load(command.bytes(1)?)?).len()))
}

fn append(command: &Command) -> Result<Reply> {
    let key = command.bytes(1)?;
    let old = load(key)?;
    let value = [bytes(&old), command.bytes(2)?].concat();
    update(key, old, &value)?;
    Ok(Reply::count(value.len()))
}

fn getrange(command: &Command) -> Result<Reply> {
    let (first, last) = (command.int(2)?, command.int(3)?);
    let string = load(command.bytes(1)?)?;
    let value = bytes(&string);
    // In GETRANGE, a negative end index that points before the start of the string is clamped to
    // the first byte. LRANGE would return nothing instead.
    let is_clamped =
        last < 0 && number::magnitude(last) > value.len() && !(last + 1..0).contains(&first);
    let range = number::positions(first, if is_clamped { 0 } else { last }, value.len());
    Ok(value.get(range).unwrap_or_default().into())
}

fn setrange(command: &Command) -> Result<Reply> {
    let (key, offset, patch) = (command.bytes(1)?, command.int(2)?, command.bytes(3)?);
    if offset < 0 {
        return Err("offset is out of range".into());
    }
    let old = load(key)?;
    if patch.is_empty() {
        return Ok(Reply::count(bytes(&old).len()));
    }
    let start = number::magnitude(offset);
    let end = start.saturating_add(patch.len());
    if end > PADDED_BYTES_MAX {
        return Err("string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    let mut value = bytes(&old).to_vec();
    value.resize(value.len().max(end), 0);
    value.splice(start..end, patch.iter().copied());
    update(key, old, &value)?;
    Ok(Reply::count(value.len()))
}

fn add(command: &Command, increment: i64) -> Result<Reply> {
    let key = command.bytes(1)?;
    let old = load(key)?;
    let current = old.as_ref().map_or(Ok(0), |old| number::integer(old.body()))?;
    let sum = current.checked_add(increment).ok_or_else(Error::overflow)?;
    update(key, old, sum.to_string().as_bytes())?;
    Ok(sum.into())
}

fn decrby(command: &Command) -> Result<Reply> {
    add(
        command,
        command.int(2)?.checked_neg().ok_or("decrement would overflow")?,
    )
}

fn incrbyfloat(command: &Command) -> Result<Reply> {
    let key = command.bytes(1)?;
    let old = load(key)?;
    let current = old.as_ref().map_or(Some(LongDouble::ZERO), |old| LongDouble::parse(old.body()));
    let increment = LongDouble::parse(command.bytes(2)?).ok_or(NOT_A_FLOAT)?;
    let sum = current.ok_or(NOT_A_FLOAT)?.add(increment)?;
    update(key, old, sum.as_bytes())?;
    Ok(sum.into())
}
