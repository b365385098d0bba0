//! XGROUP and XSETID.

use guest_sdk::prelude::*;

use super::group::Position;
use super::id::Id;
use super::log::{Counters, Stream};
use super::{bad_options, no_group_of, open};
use crate::commands::{bad_subcommand, flag, help, subcommand};
use crate::number;
use crate::options::Options;
use crate::storage::Direction;

pub(super) fn xgroup(command: &Command) -> Result<Reply> {
    const KNOWN: &[&str] = &[
        "CREATE",
        "SETID",
        "DESTROY",
        "CREATECONSUMER",
        "DELCONSUMER",
        "HELP",
    ];
    let action = subcommand(command);
    match (action.as_str(), command.words()) {
        ("HELP", 2) => return Ok(help(command)),
        ("CREATE" | "SETID", 5..) | ("DESTROY", 4) | ("CREATECONSUMER" | "DELCONSUMER", 5) => {}
        _ => return Err(bad_subcommand(command, KNOWN)),
    }
    let (mut options, mut creates, mut read) = (Options::new(command, 5), false, None);
    while options.remain() {
        if action == "CREATE" && options.flag("MKSTREAM") {
            creates = true;
        } else {
            let count =
                number::integer(options.value("ENTRIESREAD").ok_or_else(|| bad_options(command))?)?;
            if count < -1 {
                return Err("value for ENTRIESREAD must be positive or -1".into());
            }
            read = count.try_into().ok();
        }
    }
    let mut stream = Stream::open(command, command.bytes(2)?)?;
    if !stream.exists() && !creates {
        return Err(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want \
                    to use the MKSTREAM option to create an empty stream automatically."
                .into(),
        );
    }
    let reply = change_group(command, &action, &mut stream, read)?;
    stream.save().map(|()| reply)
}

fn change_group(
    command: &Command,
    action: &str,
    stream: &mut Stream,
    read: Option<u64>,
) -> Result<Reply> {
    let (name, word) = (command.bytes(3)?, command.get(4).unwrap_or_default());
    let (key, newest) = (
        stream.key(),
        (word == b"$").then_some(Ok(stream.counters().last)),
    );
    if action == "CREATE" {
        let last = newest.unwrap_or_else(|| Id::parse(word))?;
        if stream.group(name)?.is_some() {
            return Err(Error::new(
                "BUSYGROUP",
                "Consumer Group name already exists",
            ));
        }
        stream.note("xgroup-create");
        return stream.create_group(name, Position { last, read }).map(|()| Reply::ok());
    }
    match (action, stream.group(name)?) {
        ("DESTROY", None) => Ok(flag(false)),
        (_, None) => Err(no_group_of(key, name)),
        ("DESTROY", Some(group)) => {
            group.stream.note("xgroup-destroy");
            group.destroy().map(|()| flag(true))
        }
        ("SETID", Some(mut group)) => {
            let last = newest.unwrap_or_else(|| Id::parse_bound(word, 0))?;
            group.stream.note("xgroup-setid");
            group.seek(Position { last, read }).map(|()| Reply::ok())
        }
        ("CREATECONSUMER", Some(mut group)) => match group.seen_ms(word)? {
            Some(_) => Ok(flag(false)),
            None => group.see(word).map(|()| flag(true)),
        },
        (_, Some(mut group)) => {
            group.stream.note("xgroup-delconsumer");
            group.remove_consumer(word).map(Reply::count)
        }
    }
}

pub(super) fn xsetid(command: &Command) -> Result<Reply> {
    let too_small = |what| Err(format!("The ID specified in XSETID is smaller than {what}").into());
    let (last, mut options) = (Id::parse(command.bytes(2)?)?, Options::new(command, 3));
    let (mut added, mut deleted) = (None, Id::MIN);
    while options.remain() {
        if let Some(word) = options.value("ENTRIESADDED") {
            added = Some(
                u64::try_from(number::integer(word)?)
                    .map_err(|_| "entries_added must be positive")?,
            );
        } else {
            deleted = Id::parse(options.value("MAXDELETEDID").ok_or_else(Error::syntax)?)?;
            if last < deleted {
                return too_small("the provided max_deleted_entry_id");
            }
        }
    }
    let mut stream = Some(open(command)?).filter(Stream::exists).ok_or("no such key")?;
    let old = stream.counters();
    if Some(last) < stream.edge(Direction::Backward)? {
        return too_small("the target stream top item");
    }
    if added.is_some_and(|added| added < stream.len() as u64) {
        return Err(
            "The entries_added specified in XSETID is smaller than the target stream length".into(),
        );
    }
    let last_deleted = if deleted == Id::MIN {
        old.last_deleted
    } else {
        deleted
    };
    stream.set_counters(Counters {
        last,
        last_deleted,
        added: added.unwrap_or(old.added),
    })?;
    stream.note("xsetid");
    stream.save().map(|()| Reply::ok())
}
