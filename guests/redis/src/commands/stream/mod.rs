//! Streams: logs of entries, which consumer groups share out and track.

mod add;
mod admin;
mod claim;
mod group;
mod id;
mod info;
mod log;
mod read;
mod restore;

use guest_sdk::Details;
use guest_sdk::prelude::*;

use self::id::Id;
use self::log::{Counters, Stream};
pub(super) use self::restore::restore;
use crate::number;
use crate::options::Options;
use crate::storage::Direction::{self, Backward, Forward};
use crate::storage::Target;
use crate::table::{Definition, read, write};

pub(super) const COMMANDS: &[Definition] = &[
    write("XADD", -5, add::xadd).doc(
        "key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field \
         value [field value ...]",
        "Append an entry",
    ),
    write("XTRIM", -4, add::xtrim).doc(
        "key MAXLEN | MINID [= | ~] threshold [LIMIT count]",
        "Remove the oldest entries",
    ),
    write("XDEL", -3, xdel).doc("key id [id ...]", "Remove entries"),
    read("XLEN", 2, |c| Ok(Reply::count(open(c)?.len()))).doc("key", "Count the entries"),
    read("XRANGE", -4, |c| range(c, Forward)).null_array().doc(
        "key start end [COUNT count]",
        "Get the entries between two IDs",
    ),
    read("XREVRANGE", -4, |c| range(c, Backward)).null_array().doc(
        "key end start [COUNT count]",
        "Get the entries between two IDs, newest first",
    ),
    read("XREAD", -4, read::run)
        .found_by(Details::NONE.keys_after("STREAMS", 1))
        .map_as_pairs()
        .null_array()
        .doc(
            "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
            "Get the entries after an ID, or wait for one",
        ),
    write("XREADGROUP", -7, read::run)
        .found_by(Details::NONE.keys_after("STREAMS", 4))
        .map_as_pairs()
        .null_array()
        .doc(
            "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key \
         ...] id [id ...]",
            "Take a group's next entries, or wait for one",
        ),
    write("XACK", -4, claim::xack).doc("key group id [id ...]", "Acknowledge entries"),
    read("XPENDING", -3, claim::xpending).doc(
        "key group [[IDLE milliseconds] start end count [consumer]]",
        "List the entries that are not acknowledged",
    ),
    write("XCLAIM", -6, claim::xclaim).doc(
        "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-ms] [RETRYCOUNT \
         count] [FORCE] [JUSTID] [LASTID id]",
        "Take over pending entries",
    ),
    write("XAUTOCLAIM", -6, claim::xautoclaim).doc(
        "key group consumer min-idle-time start [COUNT count] [JUSTID]",
        "Take over the next idle entries",
    ),
    write("XGROUP", -2, admin::xgroup).found_by(Details::NONE.optional_key(2)).doc(
        "CREATE key group id [MKSTREAM] [ENTRIESREAD count]; SETID key group id [ENTRIESREAD \
         count]; DESTROY key group; CREATECONSUMER key group consumer; DELCONSUMER key group \
         consumer",
        "Manage groups and consumers",
    ),
    write("XSETID", -3, admin::xsetid).doc(
        "key id [ENTRIESADDED count] [MAXDELETEDID id]",
        "Set a stream's last ID",
    ),
    read("XINFO", -2, info::run).found_by(Details::NONE.optional_key(2)).doc(
        "STREAM key [FULL [COUNT count]]; GROUPS key; CONSUMERS key group",
        "Describe a stream, its groups or their consumers",
    ),
];

fn open<'a>(command: &'a Command) -> Result<Stream<'a>> {
    Stream::open(command, command.bytes(1)?)
}

fn ids(words: &[&[u8]]) -> Result<Vec<Id>> {
    words.iter().map(|word| Id::parse(word)).collect()
}

/// Parses a count, where a negative one means 0.
fn count(word: &[u8]) -> Result<usize> {
    Ok(number::magnitude(number::integer(word)?.max(0)))
}

fn entries(entries: Vec<(Id, Reply)>) -> Reply {
    Reply::array(entries.into_iter().map(|(_, entry)| entry))
}

/// The error of a command for which a missing stream is a missing group.
fn no_group(key: &[u8], group: &[u8], place: &str) -> Error {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Error::new(
        "NOGROUP",
        format!("No such key '{key}' or consumer group '{group}'{place}"),
    )
}

/// The error for a missing group of a stream that exists.
fn no_group_of(key: &[u8], group: &[u8]) -> Error {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Error::new(
        "NOGROUP",
        format!("No such consumer group '{group}' for key name '{key}'"),
    )
}

fn bad_options(command: &Command) -> Error {
    let word = String::from_utf8_lossy(command.get(1).unwrap_or_default());
    format!(
        "unknown subcommand or wrong number of arguments for '{word}'. Try {} HELP.",
        command.name()
    )
    .into()
}

fn range(command: &Command, direction: Direction) -> Result<Reply> {
    let (first, last) = if direction == Forward { (2, 3) } else { (3, 2) };
    let ids = Id::parse_start(command.bytes(first)?)?..=Id::parse_end(command.bytes(last)?)?;
    let (mut options, mut limit) = (Options::new(command, 4), usize::MAX);
    while let Some(word) = options.value("COUNT") {
        limit = count(word)?;
    }
    options.finish()?;
    match open(command)? {
        stream if stream.exists() && limit == 0 => Ok(Reply::Nil),
        mut stream => stream.range(ids, limit, direction).map(entries),
    }
}

fn xdel(command: &Command) -> Result<Reply> {
    let mut stream = open(command)?;
    if !stream.exists() {
        return Ok(Reply::int(0));
    }
    let (mut counters, before) = (stream.counters(), stream.len());
    for id in ids(command.rest(2))? {
        if stream.entries().remove(Target::Key(&id.key()))? {
            counters = Counters {
                last_deleted: counters.last_deleted.max(id),
                ..counters
            };
        }
    }
    let removed = before - stream.len();
    if removed > 0 {
        stream.set_counters(counters)?;
        stream.note("xdel");
        stream.save()?;
    }
    Ok(Reply::count(removed))
}
