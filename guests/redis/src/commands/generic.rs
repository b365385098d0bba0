//! Commands on keys of any type, and on the whole keyspace.

use guest_sdk::Aggregate;
use guest_sdk::prelude::*;

use super::scan::Filter;
use super::{flag, sort, tally};
use crate::options::Options;
use crate::random::Random;
use crate::storage::{Collection, Head, Type, reclaim};
use crate::table::{Definition, paged, read, write};
use crate::{glob, number};

const KEYS: &str = "key [key ...]";
const SORT: &str = "key [BY nosort] [LIMIT offset count] [ASC | DESC] [ALPHA]";

pub(super) const COMMANDS: &[Definition] = &[
    write("DEL", -2, del).per_key(1, Aggregate::Sum).doc(KEYS, "Delete keys"),
    write("UNLINK", -2, del).per_key(1, Aggregate::Sum).doc(KEYS, "Same as DEL"),
    read("EXISTS", -2, exists).per_key(1, Aggregate::Sum).doc(KEYS, "Count the keys that exist"),
    read("TOUCH", -2, exists).per_key(1, Aggregate::Sum).doc(KEYS, "Same as EXISTS"),
    read("TYPE", 2, type_of).doc("key", "Get the type of a value"),
    write("RENAME", 3, rename).keys(1, 2, 1).doc("key newkey", "Rename a key"),
    write("RENAMENX", 3, renamenx)
        .keys(1, 2, 1)
        .doc("key newkey", "Rename a key if the new key does not exist"),
    write("COPY", -3, copy)
        .keys(1, 2, 1)
        .doc("source destination [DB 0] [REPLACE]", "Copy a value"),
    read("SORT", -2, sort::run).doc(SORT, "Sort a list, set or sorted set"),
    read("SORT_RO", -2, sort::run).doc(SORT, "Same as SORT"),
    read("MEMORY", -3, memory).keys(2, 2, 1).doc(
        "USAGE key [SAMPLES count]",
        "Estimate the stored bytes of a key",
    ),
    paged(coverage("KEYS").arity(2).concat(), keys).doc("pattern", "List the keys that match"),
    paged(coverage("SCAN").arity(-2).cursor(), scan).doc(
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        "List keys page by page",
    ),
    paged(coverage("DBSIZE").arity(1).sum(), dbsize).doc("", "Count all keys"),
    paged(coverage("RANDOMKEY").arity(1).all_ok(), randomkey).doc("", "Get some key"),
    paged(coverage_write("FLUSHDB").arity(-1).all_ok(), flush)
        .doc("[ASYNC | SYNC]", "Delete all keys"),
    paged(coverage_write("FLUSHALL").arity(-1).all_ok(), flush)
        .doc("[ASYNC | SYNC]", "Same as FLUSHDB"),
    write("RECLAIM", 3, reclaim::run).doc(
        "key prefix",
        "Free the pages of a deleted collection; called internally by a timer",
    ),
];

const KEYS_PER_PAGE: u32 = 1000;
/// The number of keys that RANDOMKEY reads from a ring range before it picks one of them.
const RANDOM_CANDIDATES: u32 = 100;

fn del(command: &Command) -> Result<Reply> {
    tally(command.keys(), |key| Head::delete(command, key))
}

fn exists(command: &Command) -> Result<Reply> {
    tally(command.keys(), |key| Ok(store::get(key)?.is_some()))
}

fn type_of(command: &Command) -> Result<Reply> {
    Ok(Reply::simple(
        Head::get(command.bytes(1)?)?.map_or("none", |head| head.kind.name()),
    ))
}

fn rename(command: &Command) -> Result<Reply> {
    let (from, to) = (command.bytes(1)?, command.bytes(2)?);
    let head = Head::get(from)?.ok_or("no such key")?;
    if from != to {
        Head::delete(command, to)?;
        head.rename(from, to)?;
    }
    Ok(Reply::ok())
}

fn renamenx(command: &Command) -> Result<Reply> {
    let (from, to) = (command.bytes(1)?, command.bytes(2)?);
    let head = Head::get(from)?.ok_or("no such key")?;
    let is_free = store::get(to)?.is_none();
    if is_free {
        head.rename(from, to)?;
    }
    Ok(flag(is_free))
}

fn copy(command: &Command) -> Result<Reply> {
    let (from, to, mut replaces) = (command.bytes(1)?, command.bytes(2)?, false);
    let mut options = Options::new(command, 3);
    while options.remain() {
        if options.flag("REPLACE") {
            replaces = true;
        } else {
            check_database(options.value("DB").ok_or_else(Error::syntax)?)?;
        }
    }
    if from == to {
        return Err("source and destination objects are the same".into());
    }
    let head = match Head::get(from)? {
        Some(head) if replaces || store::get(to)?.is_none() => head,
        _ => return Ok(flag(false)),
    };
    Head::delete(command, to)?;
    match head.kind {
        Type::String => head.put_until(to, head.deadline)?,
        _ => Collection::from_head(command, from, &head)?.copy_to(to)?,
    }
    Ok(flag(true))
}

fn check_database(index: &[u8]) -> Result<()> {
    match i32::try_from(number::integer(index)?) {
        Ok(0) => Ok(()),
        Ok(_) => Err("DB index is out of range".into()),
        Err(_) => Err(number::out_of_range(i32::MIN.into(), i32::MAX.into())),
    }
}

fn memory(command: &Command) -> Result<Reply> {
    if !command.is(1, "USAGE") {
        return Err("MEMORY USAGE is the only MEMORY subcommand that is supported".into());
    }
    let (key, mut options) = (command.bytes(2)?, Options::new(command, 3));
    while let Some(samples) = options.value("SAMPLES") {
        if number::integer(samples)? < 0 {
            return Err(Error::syntax());
        }
    }
    options.finish()?;
    let Some(head) = Head::get(key)? else {
        return Ok(Reply::Nil);
    };
    let page_bytes = match head.kind {
        Type::String => 0,
        _ => Collection::from_head(command, key, &head)?.page_bytes()?,
    };
    let bytes = (key.len() + head.body().len()) as u64 + page_bytes;
    Ok(Reply::int(i64::try_from(bytes).unwrap_or(i64::MAX)))
}

fn keys(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let pattern = command.bytes(1)?;
    let scan = store::scan(cursor, KEYS_PER_PAGE, Projection::Keys)?;
    let keys = scan.rows.into_iter().map(|row| row.key);
    Ok(Page::new(
        keys.filter(|key| glob::matches(pattern, key)),
        scan.next,
    ))
}

fn scan(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let filter = Filter::for_keys(command)?;
    let projection = if filter.kind.is_some() {
        Projection::Rows
    } else {
        Projection::Keys
    };
    let scan = store::scan(
        cursor,
        filter.count.try_into().unwrap_or(u32::MAX),
        projection,
    )?;
    let has_type = |row: Vec<u8>| {
        let name = Head::decode(row.into()).map_or("", |head| head.kind.name());
        filter.kind.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name.as_bytes()))
    };
    let rows = scan.rows.into_iter().filter(|row| filter.matches(&row.key));
    Ok(Page::new(
        rows.filter_map(|row| has_type(row.value).then_some(row.key)),
        scan.next,
    ))
}

fn dbsize(_: &Command, _: Option<&[u8]>) -> Result<Page> {
    Ok(Page::last([
        i64::try_from(store::count()?).unwrap_or(i64::MAX)
    ]))
}

/// Runs RANDOMKEY on one range of the ring. Each non-empty range returns one random key, and the
/// host replies with the first key returned.
fn randomkey(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let scan = store::scan(cursor, RANDOM_CANDIDATES, Projection::Keys)?;
    let chosen = Random::new(command).below(scan.rows.len());
    let key = scan.rows.into_iter().nth(chosen).map(|row| row.key);
    let next = scan.next.filter(|_| key.is_none());
    // Only partition 0, which the host visits last, replies nil if it has no key. Other empty
    // partitions reply with nothing, so the client gets nil only if every partition is empty.
    if key.is_none() && next.is_none() && command.context().partition == 0 {
        return Ok(Page::last([Reply::Nil]));
    }
    Ok(Page::new(key, next))
}

/// Deletes the main row of each key, but not the page rows of large collections. Each collection's
/// garbage collection timer deletes its unused pages later.
fn flush(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let mut options = Options::new(command, 1);
    options.choice(&[("ASYNC", ()), ("SYNC", ())]);
    options.finish()?;
    let scan = store::scan(cursor, KEYS_PER_PAGE, Projection::Keys)?;
    for row in scan.rows {
        store::delete(row.key)?;
    }
    Ok(Page::new([Reply::ok()], scan.next))
}
