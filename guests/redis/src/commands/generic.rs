//! Commands on keys of any type.

use guest_sdk::prelude::*;
use guest_sdk::{Aggregate, Details, server};

use super::{databases, dump, flag, inspect, sort, tally};
use crate::eviction;
use crate::notify::{self, Class};
use crate::options::Options;
use crate::storage::{Collection, Head, Type, reclaim};
use crate::table::{Definition, Handler, read, write};

const KEYS: &str = "key [key ...]";
const INSPECTED: Details = Details::NONE.optional_key(2);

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
        .doc("source destination [DB database] [REPLACE]", "Copy a value"),
    write("SORT", -2, sort::run).unlisted_keys_with(&["BY", "GET", "STORE"]).doc(
        "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] \
         [ALPHA] [STORE destination]",
        "Sort a list, set or sorted set",
    ),
    read("SORT_RO", -2, sort::run).unlisted_keys_with(&["BY", "GET"]).doc(
        "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]",
        "Like SORT, without STORE",
    ),
    read("DUMP", 2, dump::dump).doc("key", "Serialize a value that is not a stream"),
    write("RESTORE", -4, dump::restore).doc(
        "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        "Create a key from the result of DUMP",
    ),
    Definition::new(any("MIGRATE").arity(-1), Handler::Command(migrate)).doc("", "Not supported"),
    read("OBJECT", -2, inspect::object).found_by(INSPECTED).doc(
        "ENCODING key; FREQ key; IDLETIME key; REFCOUNT key",
        "Inspect a value",
    ),
    read("MEMORY", -2, inspect::memory).found_by(INSPECTED).doc(
        "USAGE key [SAMPLES count]; STATS; DOCTOR; PURGE",
        "Estimate the stored bytes of a key, or of all keys",
    ),
    write("EVICT", 2, |c| eviction::catch_up(c).map(flag)).doc(
        "key",
        "Evict keys to get below maxmemory; called internally by a timer",
    ),
    write("RECLAIM", 3, reclaim::run).doc(
        "key prefix",
        "Free the pages of a deleted collection; called internally by a timer",
    ),
];

/// Deletes a key and announces that. Returns whether it existed.
pub(super) fn delete(command: &Command, key: &[u8]) -> Result<bool> {
    let existed = Head::delete(command, key)?;
    if existed {
        notify::event(Class::Generic, "del", key)?;
    }
    Ok(existed)
}

fn del(command: &Command) -> Result<Reply> {
    tally(command.keys(), |key| delete(command, key))
}

fn migrate(_: &Command) -> Result<Reply> {
    Err(
        "MIGRATE is not supported, because a guest cannot open connections; use DUMP and RESTORE"
            .into(),
    )
}

fn exists(command: &Command) -> Result<Reply> {
    tally(command.keys(), |key| Head::exists(command, key))
}

fn type_of(command: &Command) -> Result<Reply> {
    Ok(Reply::simple(
        Head::get(command, command.bytes(1)?)?.map_or("none", |head| head.kind.name()),
    ))
}

fn relocate(command: &Command, head: &Head, (from, to): (&[u8], &[u8])) -> Result<()> {
    Head::delete(command, to)?;
    Head::detach(from)?;
    head.attach(command, to)?;
    notify::event(Class::Generic, "rename_from", from)?;
    notify::event(Class::Generic, "rename_to", to)
}

fn rename(command: &Command) -> Result<Reply> {
    let (from, to) = (command.bytes(1)?, command.bytes(2)?);
    let head = Head::get(command, from)?.ok_or("no such key")?;
    if from != to {
        relocate(command, &head, (from, to))?;
    }
    Ok(Reply::ok())
}

fn renamenx(command: &Command) -> Result<Reply> {
    let (from, to) = (command.bytes(1)?, command.bytes(2)?);
    let head = Head::get(command, from)?.ok_or("no such key")?;
    let is_free = !Head::exists(command, to)?;
    if is_free {
        relocate(command, &head, (from, to))?;
    }
    Ok(flag(is_free))
}

fn copy(command: &Command) -> Result<Reply> {
    let (from, to) = (command.bytes(1)?, command.bytes(2)?);
    let (mut options, mut replaces, mut database) = (Options::new(command, 3), false, None);
    while options.remain() {
        if options.flag("REPLACE") {
            replaces = true;
        } else {
            database = Some(databases::parse(
                options.value("DB").ok_or_else(Error::syntax)?,
            )?);
        }
    }
    let database = match database {
        Some(database) if database != server::database()? => Some(database),
        _ if from == to => return Err(databases::SAME_OBJECT.into()),
        _ => None,
    };
    let Some(head) = Head::get(command, from)? else {
        return Ok(flag(false));
    };
    let store = || {
        if !replaces && Head::exists(command, to)? {
            return Ok(flag(false));
        }
        Head::delete(command, to)?;
        match head.kind {
            Type::String => head.put_until(command, to, head.deadline)?,
            _ => Collection::from_head(command, from, &head)?.copy_to(to)?,
        }
        notify::event(Class::Generic, "copy_to", to).map(|()| flag(true))
    };
    database.map_or_else(store, |database| databases::within(database, store))
}
