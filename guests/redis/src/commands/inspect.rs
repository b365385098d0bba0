//! OBJECT and MEMORY. Where Redis describes its own data structures, they name the one that Redis
//! would use for the value.

use guest_sdk::prelude::*;
use guest_sdk::server;

use super::{bad_subcommand, help, set, subcommand, unsigned};
use crate::eviction::{self, Order};
use crate::options::Options;
use crate::storage::{Collection, Entry, Head, Type};
use crate::{number, settings};

/// Redis's default limits for its compact encodings.
const LISTPACK_ENTRIES_MAX: usize = 128;
const LISTPACK_BYTES_MAX: usize = 64;
const INTSET_ENTRIES_MAX: usize = 512;
const EMBSTR_BYTES_MAX: usize = 44;

pub(super) fn object(command: &Command) -> Result<Reply> {
    const KNOWN: &[&str] = &["ENCODING", "FREQ", "IDLETIME", "REFCOUNT", "HELP"];
    let name = subcommand(command);
    let key = match (name.as_str(), command.rest(2)) {
        ("HELP", []) => return Ok(help(command)),
        ("ENCODING" | "FREQ" | "IDLETIME" | "REFCOUNT", [key]) => key,
        _ => return Err(bad_subcommand(command, KNOWN)),
    };
    let Some(head) = Head::get(command, key)? else {
        return Ok(Reply::Nil);
    };
    match (
        name.as_str(),
        settings::current().policy.order == Some(Order::Lfu),
    ) {
        ("ENCODING", _) => encoding(command, key, &head).map(Reply::from),
        ("FREQ", true) => Ok(Reply::int(eviction::use_of(command, key)?.count.into())),
        ("FREQ", false) => {
            Err("An LFU maxmemory policy is not selected, access frequency not tracked".into())
        }
        ("IDLETIME", _) => Ok(unsigned(
            eviction::use_of(command, key)?.idle_ms.unwrap_or(0) / 1000,
        )),
        _ => Ok(Reply::int(1)),
    }
}

fn encoding(command: &Command, key: &[u8], head: &Head) -> Result<&'static str> {
    let open = || Collection::from_head(command, key, head);
    let is_listpack = || {
        let is_short = |entry: Entry| entry.key.len().max(entry.value.len()) <= LISTPACK_BYTES_MAX;
        let mut collection = open()?;
        Ok::<_, Error>(
            collection.len() <= LISTPACK_ENTRIES_MAX
                && !collection.members().collect(is_short)?.contains(&false),
        )
    };
    let is_intset = || {
        let mut set = open()?;
        Ok::<_, Error>(
            set.len() <= INTSET_ENTRIES_MAX
                && set::all(&mut set)?.iter().all(|member| number::integer(member).is_ok()),
        )
    };
    Ok(match head.kind {
        Type::String if number::integer(head.body()).is_ok() => "int",
        Type::String if head.body().len() <= EMBSTR_BYTES_MAX => "embstr",
        Type::String | Type::PagedString => "raw",
        Type::List => "quicklist",
        Type::Stream => "stream",
        Type::Hash | Type::SortedSet if is_listpack()? => "listpack",
        Type::Set if is_intset()? => "intset",
        Type::Hash | Type::Set => "hashtable",
        Type::SortedSet => "skiplist",
    })
}

pub(super) fn memory(command: &Command) -> Result<Reply> {
    match (subcommand(command).as_str(), command.rest(2)) {
        ("USAGE", [key, ..]) => usage(command, key),
        ("STATS", []) => {
            crate::nested::require_single("MEMORY STATS")?;
            let (bytes, keys) = (server::stored_bytes()?, store::count()?);
            let stats = [
                ("total.allocated", bytes),
                ("keys.count", keys),
                ("dataset.bytes", bytes),
            ];
            Ok(Reply::map(
                stats.map(|(name, number)| (name, unsigned(number))),
            ))
        }
        ("DOCTOR", []) => Ok(Reply::text(
            "The values are in the node's store; `host status` reports its problems.",
        )),
        // The allocator keeps nothing that could be released.
        ("PURGE", []) => Ok(Reply::ok()),
        ("HELP", []) => Ok(help(command)),
        _ => Err(bad_subcommand(
            command,
            &["USAGE", "STATS", "DOCTOR", "PURGE", "HELP"],
        )),
    }
}

fn usage(command: &Command, key: &[u8]) -> Result<Reply> {
    let mut options = Options::new(command, 3);
    while let Some(samples) = options.value("SAMPLES") {
        if number::integer(samples)? < 0 {
            return Err(Error::syntax());
        }
    }
    options.finish()?;
    let Some(head) = Head::get(command, key)? else {
        return Ok(Reply::Nil);
    };
    let page_bytes = match head.kind {
        Type::String => 0,
        _ => Collection::from_head(command, key, &head)?.page_bytes()?,
    };
    Ok(unsigned(
        (key.len() + head.body().len()) as u64 + page_bytes,
    ))
}
