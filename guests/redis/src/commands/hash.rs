//! The Redis hash commands.

use guest_sdk::prelude::*;

use super::{each, flag, pairs, sample, scan, tally};
use crate::long_double::LongDouble;
use crate::number::{self, NOT_A_FLOAT};
use crate::storage::{Collection, Type};
use crate::table::{Definition, read, write};

const PAIRS: &str = "key field value [field value ...]";

pub(super) const COMMANDS: &[Definition] = &[
    write("HSET", -4, hset).doc(PAIRS, "Set fields"),
    write("HMSET", -4, |c| hset(c).map(|_| Reply::ok())).doc(PAIRS, "Set fields and reply OK"),
    write("HSETNX", 4, hsetnx).doc("key field value", "Set a field if it does not exist"),
    write("HDEL", -3, hdel).doc("key field [field ...]", "Delete fields"),
    write("HINCRBY", 4, hincrby).doc("key field increment", "Add to an integer field"),
    write("HINCRBYFLOAT", 4, hincrbyfloat).doc("key field increment", "Add to a decimal field"),
    read("HGET", 3, hget).doc("key field", "Get the value of a field"),
    read("HMGET", -3, hmget).doc("key field [field ...]", "Get the values of several fields"),
    read("HEXISTS", 3, hexists).doc("key field", "Test whether a field exists"),
    read("HSTRLEN", 3, hstrlen).doc("key field", "Get the length of a field's value"),
    read("HLEN", 2, |c| Ok(Reply::count(open(c)?.len()))).doc("key", "Count the fields"),
    read("HKEYS", 2, hkeys).doc("key", "Get all fields"),
    read("HVALS", 2, hvals).doc("key", "Get all values"),
    read("HGETALL", 2, hgetall).doc("key", "Get all fields with their values"),
    read("HRANDFIELD", -2, hrandfield)
        .flat_pairs()
        .doc("key [count [WITHVALUES]]", "Get random fields"),
    read("HSCAN", -3, hscan).doc(
        "key cursor [MATCH pattern] [COUNT count]",
        "List fields and values page by page",
    ),
];

pub(super) fn open<'a>(command: &'a Command) -> Result<Collection<'a>> {
    Collection::open(command, command.bytes(1)?, Type::Hash)
}

fn hset(command: &Command) -> Result<Reply> {
    let (pairs, mut hash) = (pairs(command, 2)?, open(command)?);
    let added = tally(pairs, |[field, value]| {
        hash.set_field_deadline(field, None)?;
        hash.members().put(field, value)
    })?;
    hash.save("hset")?;
    Ok(added)
}

fn hsetnx(command: &Command) -> Result<Reply> {
    let (field, mut hash) = (command.bytes(2)?, open(command)?);
    let is_new =
        !hash.members().contains(field)? && hash.members().put(field, command.bytes(3)?)?;
    hash.save("hset")?;
    Ok(flag(is_new))
}

fn hdel(command: &Command) -> Result<Reply> {
    let mut hash = open(command)?;
    let removed = tally(command.rest(2), |field| hash.remove_field(field))?;
    hash.save("hdel")?;
    Ok(removed)
}

fn hincrby(command: &Command) -> Result<Reply> {
    let (field, increment, mut hash) = (command.bytes(2)?, command.int(3)?, open(command)?);
    let current = hash.members().get(field)?.map_or(Ok(0), number::integer);
    let current = current.map_err(|_| "hash value is not an integer")?;
    let sum = current.checked_add(increment).ok_or_else(Error::overflow)?;
    hash.members().put(field, sum.to_string().as_bytes())?;
    hash.save("hincrby")?;
    Ok(sum.into())
}

fn hincrbyfloat(command: &Command) -> Result<Reply> {
    let increment = LongDouble::parse(command.bytes(3)?).ok_or(NOT_A_FLOAT)?;
    if !increment.is_finite() {
        return Err("value is NaN or Infinity".into());
    }
    let (field, mut hash) = (command.bytes(2)?, open(command)?);
    let current = hash.members().get(field)?.map_or(Some(LongDouble::ZERO), LongDouble::parse);
    let sum = current.ok_or("hash value is not a float")?.add(increment)?;
    hash.members().put(field, sum.as_bytes())?;
    hash.save("hincrbyfloat")?;
    Ok(sum.into())
}

fn hget(command: &Command) -> Result<Reply> {
    Ok(open(command)?.members().get(command.bytes(2)?)?.into())
}

fn hmget(command: &Command) -> Result<Reply> {
    let mut hash = open(command)?;
    each(command.rest(2), |field| {
        hash.members().get(field).map(Reply::from)
    })
}

fn hexists(command: &Command) -> Result<Reply> {
    open(command)?.members().contains(command.bytes(2)?).map(flag)
}

fn hstrlen(command: &Command) -> Result<Reply> {
    Ok(Reply::count(
        open(command)?.members().get(command.bytes(2)?)?.map_or(0, <[u8]>::len),
    ))
}

fn hkeys(command: &Command) -> Result<Reply> {
    open(command)?.members().collect(|entry| entry.key.into()).map(Reply::Array)
}

fn hvals(command: &Command) -> Result<Reply> {
    open(command)?.members().collect(|entry| entry.value.into()).map(Reply::Array)
}

fn hgetall(command: &Command) -> Result<Reply> {
    open(command)?.members().collect(|entry| (entry.key.into(), entry.value.into())).map(Reply::Map)
}

fn hrandfield(command: &Command) -> Result<Reply> {
    sample::run(
        command,
        Type::Hash,
        Some(("WITHVALUES", |value| value.into())),
    )
}

fn hscan(command: &Command) -> Result<Reply> {
    scan::members(command, Type::Hash, |found| {
        Reply::array(found.into_iter().flat_map(|(field, value)| [field, value]))
    })
}
