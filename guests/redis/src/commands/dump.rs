//! DUMP and RESTORE, with payloads that Redis reads and writes too.

use std::collections::BTreeSet;

use guest_sdk::prelude::*;

use super::zset::{Scored, SortedSet};
use super::{generic, list, set, stream};
use crate::notify::{self, Class};
use crate::number;
use crate::options::Options;
use crate::rdb::{self, Field, Restored, Value};
use crate::storage::{Collection, Direction, Entry, Head, Text, Type};

pub(super) fn dump(command: &Command) -> Result<Reply> {
    let key = command.bytes(1)?;
    let Some(head) = Head::get(command, key)? else {
        return Ok(Reply::Nil);
    };
    let open = || Collection::from_head(command, key, &head);
    let value = match head.kind {
        Type::String | Type::PagedString => {
            Value::String(Text::open(command, key)?.value()?.unwrap_or_default().into_vec())
        }
        Type::List => Value::List(list::all(&mut open()?)?),
        Type::Set => Value::Set(set::all(&mut open()?)?),
        Type::Hash => Value::Hash(
            open()?.members().collect(|entry| (entry.key.to_vec(), entry.value.to_vec()))?,
        ),
        Type::SortedSet => {
            let members = SortedSet(open()?).range(0..open()?.len(), Direction::Backward)?;
            Value::SortedSet(
                members.into_iter().map(|scored| (scored.member, scored.score)).collect(),
            )
        }
        Type::Stream => {
            return Err("a stream cannot be dumped; use COPY, or XRANGE and XADD".into());
        }
    };
    Ok(rdb::dump(&value).into())
}

pub(super) fn restore(command: &Command) -> Result<Reply> {
    let (mut options, mut replaces, mut is_absolute) = (Options::new(command, 4), false, false);
    while options.remain() {
        if options.flag("REPLACE") {
            replaces = true;
        } else if options.flag("ABSTTL") {
            is_absolute = true;
        } else if let Some(word) = options.value("IDLETIME") {
            number::count(word, 0, "Invalid IDLETIME value, must be >= 0")?;
        } else {
            let frequency = number::integer(options.value("FREQ").ok_or_else(Error::syntax)?)?;
            u8::try_from(frequency).map_err(|_| "Invalid FREQ value, must be >= 0 and <= 255")?;
        }
    }
    let (key, now_ms) = (command.bytes(1)?, command.context().now_ms);
    if !replaces && Head::exists(command, key)? {
        return Err(Error::new("BUSYKEY", "Target key name already exists."));
    }
    let ttl_ms = u64::try_from(command.int(2)?).map_err(|_| "Invalid TTL value, must be >= 0")?;
    let deadline = (ttl_ms > 0).then_some(ttl_ms + if is_absolute { 0 } else { now_ms });
    let mut value = Some(rdb::restore(command.bytes(3)?)?).filter(is_valid).ok_or(rdb::BAD_DATA)?;
    let is_past = |deadline: Option<u64>| deadline.is_some_and(|deadline| deadline <= now_ms);
    if let Restored::ExpiringHash(fields) = &mut value {
        fields.retain(|field| !is_past(field.deadline));
    }
    if is_past(deadline) || matches!(&value, Restored::ExpiringHash(fields) if fields.is_empty()) {
        return generic::delete(command, key).map(|_| Reply::ok());
    }
    match value {
        Restored::Plain(value) => store_value(command, key, value, deadline),
        Restored::ExpiringHash(fields) => {
            store_fields(empty(command, key, Type::Hash, deadline)?, &fields)
        }
        Restored::Stream(dumped) => {
            stream::restore(empty(command, key, Type::Stream, deadline)?, dumped)
        }
    }?;
    notify::event(Class::Generic, "restore", key).map(|()| Reply::ok())
}

/// Whether there are members, and each only once.
fn are_distinct<'a>(members: impl ExactSizeIterator<Item = &'a Vec<u8>>) -> bool {
    let len = members.len();
    len > 0 && BTreeSet::from_iter(members).len() == len
}

fn is_valid(value: &Restored) -> bool {
    match value {
        Restored::Plain(Value::String(_)) | Restored::Stream(_) => true,
        Restored::Plain(Value::List(items)) => !items.is_empty(),
        Restored::Plain(Value::Set(members)) => are_distinct(members.iter()),
        Restored::Plain(Value::Hash(pairs)) => are_distinct(pairs.iter().map(|(field, _)| field)),
        Restored::Plain(Value::SortedSet(pairs)) => {
            pairs.iter().all(|(_, score)| !score.is_nan())
                && are_distinct(pairs.iter().map(|(member, _)| member))
        }
        Restored::ExpiringHash(fields) => are_distinct(fields.iter().map(|field| &field.name)),
    }
}

fn empty<'a>(
    command: &'a Command,
    key: &'a [u8],
    kind: Type,
    deadline: Option<u64>,
) -> Result<Collection<'a>> {
    let mut collection = Collection::replace(command, key, kind)?;
    collection.deadline = deadline;
    Ok(collection)
}

fn store_fields(mut hash: Collection, fields: &[Field]) -> Result<()> {
    hash.members()
        .fill(fields.iter().map(|Field { name, value, .. }| Entry { key: name, value }))?;
    for field in fields {
        hash.set_field_deadline(&field.name, field.deadline)?;
    }
    hash.save_as(&[])
}

fn store_value(command: &Command, key: &[u8], value: Value, deadline: Option<u64>) -> Result<()> {
    let kind = match &value {
        Value::String(bytes) => return Head::put(command, key, (Type::String, deadline), bytes),
        Value::List(_) => Type::List,
        Value::Set(_) => Type::Set,
        Value::Hash(_) => Type::Hash,
        Value::SortedSet(_) => Type::SortedSet,
    };
    let mut collection = empty(command, key, kind, deadline)?;
    match value {
        Value::String(_) => {}
        Value::List(items) => {
            collection.elements().insert(0, items.iter().map(|item| list::element(item)))?
        }
        Value::Set(members) => {
            collection.members().fill(members.iter().map(|key| Entry { key, value: &[] }))?
        }
        Value::Hash(pairs) => {
            collection.members().fill(pairs.iter().map(|(key, value)| Entry { key, value }))?
        }
        Value::SortedSet(pairs) => {
            let mut set = SortedSet(collection);
            set.fill(&Vec::from_iter(
                pairs.into_iter().map(|(member, score)| Scored { member, score }),
            ))?;
            collection = set.0;
        }
    }
    collection.save_as(&[])
}
