//! A key-value store with the basic Redis commands.
//!
//! A plain write replaces the versions that its coordinating replica sees. Concurrent writes are
//! kept as siblings: GET returns the latest, and VGET returns all of them with a causal context to
//! pass to VPUT.

mod expiry;
mod glob;
mod hex;
mod scan;

use guest_sdk::prelude::*;

/// The vnode. It has no fields, because all state is in the store.
#[derive(Default)]
pub struct Kv;

guest_sdk::export!(Kv);

const SOME_KEYS: &str = "key [key ...]";
const SET_SYNTAX: &str = "key value [EX seconds | PX milliseconds | KEEPTTL]";
const MSET_SYNTAX: &str = "key value [key value ...]";
const SCAN_SYNTAX: &str = "cursor [MATCH pattern] [COUNT count]";

impl Vnode for Kv {
    const NAME: &'static str = "kv";
    const MERGE: Merge = Merge::Siblings;
    const COMMANDS: &'static [CommandSpec] = &[
        read("GET").arity(2).key(1).syntax("key").summary("Get a value"),
        write("SET").arity(-3).key(1).blind().syntax(SET_SYNTAX).summary("Set a value"),
        write("PUT").arity(3).key(1).blind().syntax("key value").summary("Set a value"),
        write("DEL").arity(-2).keys(1, -1, 1).sum().syntax(SOME_KEYS).summary("Delete keys"),
        write("DELETE").arity(2).key(1).syntax("key").summary("Delete a key and get its value"),
        read("EXISTS").arity(-2).keys(1, -1, 1).sum().syntax(SOME_KEYS).summary("Count keys"),
        read("MGET").arity(-2).keys(1, -1, 1).concat().syntax(SOME_KEYS).summary("Get values"),
        read("VGET").arity(2).key(1).syntax("key").summary("Get a key's siblings and context"),
        write("VPUT").arity(4).key(1).syntax("key value context").summary("Replace what VGET saw"),
        coverage("KEYS").arity(-1).concat().syntax("[pattern]").summary("List matching keys"),
        coverage("VALUES").arity(1).concat().summary("List all values"),
        coverage("DBSIZE").arity(1).sum().summary("Count all keys"),
        coverage("SCAN").arity(-2).cursor().syntax(SCAN_SYNTAX).summary("List keys by pages"),
        coverage_write("CLEAR").arity(1).all_ok().summary("Delete all keys"),
        write("SETEX").arity(4).key(1).blind().syntax("key seconds value").summary("SET with EX"),
        write("EXPIRE").arity(3).key(1).syntax("key seconds").summary("Set a time to live"),
        write("PEXPIRE").arity(3).key(1).syntax("key milliseconds").summary("Set a time to live"),
        read("TTL").arity(2).key(1).syntax("key").summary("Get the seconds left"),
        read("PTTL").arity(2).key(1).syntax("key").summary("Get the milliseconds left"),
        write("PERSIST").arity(2).key(1).syntax("key").summary("Remove the time to live"),
        write("MSET").arity(-3).keys(1, -1, 2).blind().all_ok().syntax(MSET_SYNTAX).summary("Set"),
        write("UNLINK").arity(-2).keys(1, -1, 1).sum().syntax(SOME_KEYS).summary("Delete keys"),
    ];
    // These commands were added after host 0.1.0, so an existing service may already have commands
    // with the same names. In that case, a name without a service prefix still goes to that
    // service.
    const YIELDS: &'static [&'static str] = &[
        "SETEX", "EXPIRE", "PEXPIRE", "TTL", "PTTL", "PERSIST", "MSET", "UNLINK",
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let key = command.bytes(1)?;
        match command.name() {
            "GET" => Ok(store::get(key)?.into()),
            "SET" if command.words() > 3 => expiry::set(command),
            "SET" | "PUT" | "MSET" => {
                store::put(key, command.bytes(2)?)?;
                Ok(Reply::ok())
            }
            "DEL" | "UNLINK" => count(command, |key| store::delete(key)),
            "DELETE" => {
                let old = store::get(key)?;
                store::delete(key)?;
                Ok(old.into())
            }
            "EXISTS" => count(command, |key| Ok(store::get(key)?.is_some())),
            "MGET" => {
                let values: Result<Vec<_>> = command.keys().map(store::get).collect();
                Ok(Reply::array(values?))
            }
            "VGET" => {
                let object = store::get_object(key)?;
                let context = hex::encode(&object.context).into();
                Ok(Reply::array([context, Reply::array(object.values)]))
            }
            "VPUT" => {
                let context = hex::decode(command.bytes(3)?)?;
                let context = store::put_object(key, command.bytes(2)?, context)?;
                Ok(hex::encode(&context).into())
            }
            "SETEX" => expiry::setex(command),
            "EXPIRE" => expiry::expire(command, expiry::SECOND),
            "PEXPIRE" => expiry::expire(command, 1),
            "TTL" => expiry::time_left(command, expiry::SECOND),
            "PTTL" => expiry::time_left(command, 1),
            "PERSIST" => expiry::persist(key),
            _ => command.unknown(),
        }
    }

    fn coverage(&mut self, command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
        match command.name() {
            "KEYS" => scan::keys(command, cursor),
            "VALUES" => scan::values(cursor),
            "DBSIZE" => scan::size(),
            "SCAN" => scan::page(command, cursor),
            "CLEAR" => scan::clear(cursor),
            _ => command.unknown().map(|reply| Page::last([reply])),
        }
    }
}

/// Counts the keys of `command` for which `holds` returns true.
fn count(command: &Command, holds: impl Fn(&[u8]) -> Result<bool>) -> Result<Reply> {
    let mut count = 0;
    for key in command.keys() {
        count += i64::from(holds(key)?);
    }
    Ok(Reply::int(count))
}
