//! The Redis commands for sets.

use guest_sdk::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use super::{each, flag, pop, sample, scan, tally};
use crate::number;
use crate::options::Options;
use crate::random::Random;
use crate::storage::{Collection, Entry, Type};
use crate::table::{Definition, read, write};

const MEMBERS: &str = "key member [member ...]";
const KEYS: &str = "key [key ...]";
const STORE: &str = "destination key [key ...]";

pub(super) const COMMANDS: &[Definition] = &[
    write("SADD", -3, sadd).doc(MEMBERS, "Add members"),
    write("SREM", -3, srem).doc(MEMBERS, "Remove members"),
    write("SMOVE", 4, smove)
        .keys(1, 2, 1)
        .doc("source destination member", "Move a member to another set"),
    write("SPOP", -2, spop).doc("key [count]", "Remove and get random members"),
    read("SCARD", 2, |c| Ok(Reply::count(open(c)?.len()))).doc("key", "Count the members"),
    read("SISMEMBER", 3, sismember).doc("key member", "Test whether a member exists"),
    read("SMISMEMBER", -3, smismember).doc(MEMBERS, "Test whether each member exists"),
    read("SMEMBERS", 2, |c| all(&mut open(c)?).map(reply)).doc("key", "Get all members"),
    read("SRANDMEMBER", -2, srandmember).doc("key [count]", "Get random members"),
    read("SSCAN", -3, sscan).doc(
        "key cursor [MATCH pattern] [COUNT count]",
        "List members page by page",
    ),
    read("SUNION", -2, |c| combine(c, union)).keys(1, -1, 1).doc(KEYS, "Get the union"),
    read("SINTER", -2, |c| combine(c, intersection))
        .keys(1, -1, 1)
        .doc(KEYS, "Get the intersection"),
    read("SDIFF", -2, |c| combine(c, difference))
        .keys(1, -1, 1)
        .doc(KEYS, "Get the members that only the first set has"),
    write("SUNIONSTORE", -3, |c| store(c, union)).keys(1, -1, 1).doc(STORE, "Store the union"),
    write("SINTERSTORE", -3, |c| store(c, intersection))
        .keys(1, -1, 1)
        .doc(STORE, "Store the intersection"),
    write("SDIFFSTORE", -3, |c| store(c, difference)).keys(1, -1, 1).doc(
        STORE,
        "Store the difference between the first set and the other sets",
    ),
    read("SINTERCARD", -3, sintercard).counted_keys(1).doc(
        "numkeys key [key ...] [LIMIT limit]",
        "Count the members of the intersection",
    ),
];

/// The maximum size of an integer-only set that is returned in ascending order. Redis sorts such
/// sets, and clients rely on that order.
const SORTED_INTEGERS_MAX: usize = 512;

type Members = Vec<Vec<u8>>;
type Operation = fn(Vec<Collection>) -> Result<Members>;

fn open<'a>(command: &'a Command) -> Result<Collection<'a>> {
    Collection::open(command, command.bytes(1)?, Type::Set)
}

fn open_all<'a>(command: &'a Command, keys: &[&'a [u8]]) -> Result<Vec<Collection<'a>>> {
    keys.iter().map(|key| Collection::open(command, key, Type::Set)).collect()
}

pub(super) fn all(set: &mut Collection) -> Result<Members> {
    set.members().collect(|entry| entry.key.to_vec())
}

fn ordered(mut members: Members) -> Members {
    let is_integer = |member: &Vec<u8>| number::integer(member).is_ok();
    if members.len() <= SORTED_INTEGERS_MAX && members.iter().all(is_integer) {
        members.sort_by_cached_key(|member| number::integer(member).ok());
    }
    members
}

fn reply(members: Members) -> Reply {
    Reply::set(ordered(members))
}

/// Adds a member and returns whether it is new. Adding an existing member does not mark the set as
/// changed.
fn add(set: &mut Collection, member: &[u8]) -> Result<bool> {
    Ok(!set.members().contains(member)? && set.members().put(member, &[])?)
}

fn sadd(command: &Command) -> Result<Reply> {
    let mut set = open(command)?;
    let added = tally(command.rest(2), |member| add(&mut set, member))?;
    set.save("sadd")?;
    Ok(added)
}

fn srem(command: &Command) -> Result<Reply> {
    let mut set = open(command)?;
    let removed = tally(command.rest(2), |member| set.members().remove(member))?;
    set.save("srem")?;
    Ok(removed)
}

fn smove(command: &Command) -> Result<Reply> {
    let (mut source, to, member) = (open(command)?, command.bytes(2)?, command.bytes(3)?);
    if source.is_empty() || to == command.bytes(1)? {
        return source.members().contains(member).map(flag);
    }
    let mut destination = Collection::open(command, to, Type::Set)?;
    let is_moved = source.members().remove(member)?;
    if is_moved {
        add(&mut destination, member)?;
    }
    source.save("srem")?;
    destination.save("sadd")?;
    Ok(flag(is_moved))
}

fn spop(command: &Command) -> Result<Reply> {
    let (count, mut set) = (pop::count(command)?, open(command)?);
    let (wanted, mut random, mut popped) = (count.unwrap_or(1), Random::new(command), Vec::new());
    if wanted >= set.len() {
        popped = all(&mut set)?;
        set.clear()?;
    }
    while popped.len() < wanted && !set.is_empty() {
        let rank = random.below(set.len());
        let member = set.members().at(rank)?.key.to_vec();
        set.members().remove(&member)?;
        popped.push(member);
    }
    set.save("spop")?;
    Ok(if count.is_some() {
        reply(popped)
    } else {
        popped.pop().into()
    })
}

fn sismember(command: &Command) -> Result<Reply> {
    open(command)?.members().contains(command.bytes(2)?).map(flag)
}

fn smismember(command: &Command) -> Result<Reply> {
    let mut set = open(command)?;
    each(command.rest(2), |member| {
        set.members().contains(member).map(flag)
    })
}

fn srandmember(command: &Command) -> Result<Reply> {
    if command.words() > 3 {
        Err(Error::syntax())
    } else {
        sample::run(command, Type::Set, None)
    }
}

fn sscan(command: &Command) -> Result<Reply> {
    scan::members(command, Type::Set, |found| {
        Reply::array(ordered(
            found.into_iter().map(|(member, _)| member).collect(),
        ))
    })
}

fn combine(command: &Command, operation: Operation) -> Result<Reply> {
    operation(open_all(command, command.rest(1))?).map(reply)
}

fn store(command: &Command, operation: Operation) -> Result<Reply> {
    let members = operation(open_all(command, command.rest(2))?)?;
    let mut set = Collection::replace(command, command.bytes(1)?, Type::Set)?;
    set.members().fill(members.iter().map(|key| Entry { key, value: &[] }))?;
    set.save(&command.name().to_ascii_lowercase())?;
    Ok(Reply::count(members.len()))
}

fn sintercard(command: &Command) -> Result<Reply> {
    let count = number::count(command.bytes(1)?, 1, "numkeys should be greater than 0")?;
    let keys = command.rest(2).get(..count);
    let keys = keys.ok_or("Number of keys can't be greater than number of args")?;
    let (mut options, mut limit) = (Options::new(command, 2 + count), 0);
    while let Some(word) = options.value("LIMIT") {
        limit = number::count(word, 0, "LIMIT can't be negative")?;
    }
    options.finish()?;
    count_common(open_all(command, keys)?, number::or_all(limit))
}

/// Replies with the number of members that all sets have, and stops counting at `limit`.
pub(super) fn count_common(mut sets: Vec<Collection>, limit: usize) -> Result<Reply> {
    let step = limit.max(64);
    sets.sort_by_key(Collection::len);
    let Some((smallest, others)) = sets.split_first_mut() else {
        return Ok(Reply::int(0));
    };
    let (mut count, mut cursor) = (0, 0);
    loop {
        let mut members = Vec::new();
        cursor = smallest.members().scan(cursor, step, |entry| members.push(entry.key.to_vec()))?;
        count += filter(members, others, true)?.len();
        if cursor == 0 || count >= limit {
            return Ok(Reply::count(count.min(limit)));
        }
    }
}

fn union(sets: Vec<Collection>) -> Result<Members> {
    let mut members = Vec::new();
    for mut set in sets {
        members.extend(all(&mut set)?);
    }
    // Large sets are stored in the order of this hash, so the sort only merges them.
    let is_large = members.len() > SORTED_INTEGERS_MAX;
    let hashed = |member: Vec<u8>| (is_large.then(|| xxh3_64(&member)), member);
    let mut members = Vec::from_iter(members.into_iter().map(hashed));
    members.sort();
    members.dedup();
    Ok(members.into_iter().map(|(_, member)| member).collect())
}

fn intersection(mut sets: Vec<Collection>) -> Result<Members> {
    sets.sort_by_key(Collection::len);
    filter_first(sets, true)
}

fn difference(sets: Vec<Collection>) -> Result<Members> {
    filter_first(sets, false)
}

/// Returns the intersection of `sets` if `is_in_others` is true. Otherwise returns the members of
/// the first set that are in no other set.
fn filter_first(mut sets: Vec<Collection>, is_in_others: bool) -> Result<Members> {
    match sets.split_first_mut() {
        Some((first, others)) => filter(all(first)?, others, is_in_others),
        None => Ok(Vec::new()),
    }
}

fn filter(mut members: Members, others: &mut [Collection], is_in_others: bool) -> Result<Members> {
    for other in others {
        let mut found =
            other.members().get_all(members.iter().map(Vec::as_slice), |_| ())?.into_iter();
        members.retain(|_| found.next().flatten().is_some() == is_in_others);
    }
    Ok(members)
}
