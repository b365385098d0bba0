//! The commands of Redis 7.4 and 8.0 for the deadlines of hash fields.

use guest_sdk::prelude::*;

use super::expiry::Time::{self, Milliseconds, Seconds, UnixMilliseconds, UnixSeconds};
use super::expiry::invalid_time;
use super::hash::open;
use super::string::Expiry;
use super::{each, flag, unsigned};
use crate::number;
use crate::options::Options;
use crate::storage::Collection;
use crate::table::{Definition, read, write};

const EXPIRE: &str = "key time [NX | XX | GT | LT] FIELDS numfields field [field ...]";
const FIELDS: &str = "key FIELDS numfields field [field ...]";

pub(super) const COMMANDS: &[Definition] = &[
    write("HEXPIRE", -6, |c| expire(c, Seconds)).doc(EXPIRE, "Set the seconds that fields live"),
    write("HPEXPIRE", -6, |c| expire(c, Milliseconds))
        .doc(EXPIRE, "Set the milliseconds that fields live"),
    write("HEXPIREAT", -6, |c| expire(c, UnixSeconds)).doc(EXPIRE, "Set deadlines in seconds"),
    write("HPEXPIREAT", -6, |c| expire(c, UnixMilliseconds))
        .doc(EXPIRE, "Set deadlines in milliseconds"),
    read("HTTL", -5, |c| report(c, Seconds)).doc(FIELDS, "Get the seconds left"),
    read("HPTTL", -5, |c| report(c, Milliseconds)).doc(FIELDS, "Get the milliseconds left"),
    read("HEXPIRETIME", -5, |c| report(c, UnixSeconds)).doc(FIELDS, "Get the deadlines in seconds"),
    read("HPEXPIRETIME", -5, |c| report(c, UnixMilliseconds))
        .doc(FIELDS, "Get the deadlines in milliseconds"),
    write("HPERSIST", -5, persist).doc(FIELDS, "Remove the deadlines"),
    write("HGETDEL", -5, getdel).doc(FIELDS, "Get fields and delete them"),
    write("HGETEX", -5, getex).doc(
        "key [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | \
         PERSIST] FIELDS numfields field [field ...]",
        "Get fields and change their deadlines",
    ),
    write("HSETEX", -6, setex).doc(
        "key [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT \
         unix-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]",
        "Set fields and their deadlines",
    ),
];

/// Redis stores a field's deadline in 48 bits.
const DEADLINE_MAX: u64 = (1 << 48) - 1;
const NO_FIELD: Reply = Reply::Int(-2);
const NO_DEADLINE: Reply = Reply::Int(-1);

/// Parses `FIELDS count ...`, where each field has `width` arguments.
fn fields<'a>(options: &mut Options<'a>, width: usize) -> Result<&'a [&'a [u8]]> {
    let count = options
        .value("FIELDS")
        .ok_or("Mandatory argument FIELDS is missing or not at the right position")?;
    let count = number::count(count, 1, "Parameter `numFields` should be greater than 0")?;
    match count.checked_mul(width) == Some(options.rest().len()) {
        true => Ok(options.rest()),
        false => Err("The `numfields` parameter must match the number of arguments".into()),
    }
}

fn deadline(command: &Command, time: Time, word: &[u8]) -> Result<u64> {
    match number::integer(word)? {
        ..0 => Err("invalid expire time, must be >= 0".into()),
        amount => Some(time.deadline(command, amount)?)
            .filter(|ms| *ms <= DEADLINE_MAX)
            .ok_or_else(|| invalid_time(command)),
    }
}

/// Sets the deadline of a field, or deletes it if the deadline has passed.
fn apply(hash: &mut Collection, field: &[u8], deadline: u64) -> Result<()> {
    match has_passed(hash.command(), deadline) {
        true => hash.remove_field(field).map(drop),
        false => hash.set_field_deadline(field, Some(deadline)).map(drop),
    }
}

fn has_passed(command: &Command, deadline: u64) -> bool {
    deadline <= command.context().now_ms
}

/// The notification that [`apply`] causes.
fn event(command: &Command, deadline: u64) -> &'static str {
    if has_passed(command, deadline) {
        "hdel"
    } else {
        "hexpire"
    }
}

fn expire(command: &Command, time: Time) -> Result<Reply> {
    type Condition = fn(Option<u64>, u64) -> bool;
    const CONDITIONS: &[(&str, Condition)] = &[
        ("NX", |old, _| old.is_none()),
        ("XX", |old, _| old.is_some()),
        ("GT", |old, new| old.is_some_and(|old| new > old)),
        ("LT", |old, new| old.is_none_or(|old| new < old)),
    ];
    let (mut hash, mut options) = (open(command)?, Options::new(command, 3));
    let (new, condition) = (
        deadline(command, time, command.bytes(2)?)?,
        options.choice(CONDITIONS),
    );
    let reply = each(fields(&mut options, 1)?, |field| {
        if !hash.members().contains(field)? {
            return Ok(NO_FIELD);
        }
        let old = hash.field_deadline(field)?;
        if condition.is_some_and(|holds| !holds(old, new)) {
            return Ok(Reply::int(0));
        }
        apply(&mut hash, field, new)?;
        Ok(Reply::int(if has_passed(command, new) { 2 } else { 1 }))
    })?;
    hash.save(event(command, new))?;
    Ok(reply)
}

fn report(command: &Command, time: Time) -> Result<Reply> {
    let mut hash = open(command)?;
    each(fields(&mut Options::new(command, 2), 1)?, |field| {
        Ok(match hash.field_deadline(field)? {
            Some(deadline) => {
                unsigned((deadline - time.origin_ms(command)).div_ceil(time.unit_ms().into()))
            }
            None if hash.members().contains(field)? => NO_DEADLINE,
            None => NO_FIELD,
        })
    })
}

fn persist(command: &Command) -> Result<Reply> {
    let mut hash = open(command)?;
    let reply = each(fields(&mut Options::new(command, 2), 1)?, |field| {
        Ok(match hash.set_field_deadline(field, None)? {
            true => Reply::int(1),
            false if hash.members().contains(field)? => NO_DEADLINE,
            false => NO_FIELD,
        })
    })?;
    hash.save("hpersist")?;
    Ok(reply)
}

fn getdel(command: &Command) -> Result<Reply> {
    let mut hash = open(command)?;
    let reply = each(fields(&mut Options::new(command, 2), 1)?, |field| {
        let value = Reply::from(hash.members().get(field)?);
        hash.remove_field(field).map(|_| value)
    })?;
    hash.save("hdel")?;
    Ok(reply)
}

/// Parses the options before `FIELDS`. `flag` consumes those that are not about expiry.
fn expiry<'a>(
    command: &Command<'a>,
    keyword: &str,
    mut flag: impl FnMut(&mut Options<'a>) -> bool,
) -> Result<(Options<'a>, Expiry<'a>, Option<u64>)> {
    let (mut options, mut expiry) = (Options::new(command, 2), Expiry::Default);
    while options.rest().first().is_some_and(|word| !word.eq_ignore_ascii_case(b"FIELDS")) {
        if !flag(&mut options) {
            expiry = expiry.read(&mut options, keyword)?;
        }
    }
    let new = match expiry {
        Expiry::At(time, word) => Some(deadline(command, time, word)?),
        Expiry::Default | Expiry::Keyword => None,
    };
    Ok((options, expiry, new))
}

fn getex(command: &Command) -> Result<Reply> {
    let mut hash = open(command)?;
    let (mut options, expiry, new) = expiry(command, "PERSIST", |_| false)?;
    let reply = each(fields(&mut options, 1)?, |field| {
        let value = Reply::from(hash.members().get(field)?);
        match (new, expiry) {
            _ if value == Reply::Nil => {}
            (Some(new), _) => apply(&mut hash, field, new)?,
            (None, Expiry::Keyword) => drop(hash.set_field_deadline(field, None)?),
            (None, _) => {}
        }
        Ok(value)
    })?;
    hash.save(new.map_or("hpersist", |new| event(command, new)))?;
    Ok(reply)
}

fn setex(command: &Command) -> Result<Reply> {
    let (mut hash, mut must_exist) = (open(command)?, None);
    let (mut options, expiry, new) = expiry(command, "KEEPTTL", |options| {
        let choice = must_exist
            .is_none()
            .then(|| options.choice(&[("FNX", false), ("FXX", true)]))
            .flatten();
        must_exist = must_exist.or(choice);
        choice.is_some()
    })?;
    let (pairs, _) = fields(&mut options, 2)?.as_chunks();
    for [field, _] in pairs {
        if must_exist == Some(!hash.members().contains(field)?) {
            return Ok(flag(false));
        }
    }
    for [field, value] in pairs {
        hash.members().put(field, value)?;
        match (new, expiry) {
            (Some(new), _) => apply(&mut hash, field, new)?,
            (None, Expiry::Keyword) => {}
            (None, _) => drop(hash.set_field_deadline(field, None)?),
        }
    }
    hash.save_as(&Vec::from_iter(
        std::iter::once("hset").chain(new.map(|new| event(command, new))),
    ))?;
    Ok(flag(true))
}
