//! Redis's data types in one keyspace, as a strong service.
//!
//! `commands` has one module per data type, each with its table of commands. `table` joins those
//! tables, `storage` maps values to rows, and `lua` runs scripts. The README explains the storage
//! design.

mod commands;
mod eviction;
#[path = "../../kv/src/glob.rs"]
mod glob;
mod long_double;
mod lua;
mod nested;
mod notify;
mod number;
mod options;
mod random;
mod rdb;
#[cfg(test)]
mod reference;
mod settings;
mod storage;
mod table;

use std::ops::RangeInclusive;

use guest_sdk::prelude::*;
use guest_sdk::server::Server;
use guest_sdk::{Details, Migrate};

use crate::table::Handler;

/// The number of databases.
const DATABASES: u8 = 16;

/// The vnode. It has no fields, because all state is in the rows.
#[derive(Default)]
pub struct Redis;

guest_sdk::export!(Redis, migration);

impl Vnode for Redis {
    const NAME: &'static str = "redis";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const SCHEMA: RangeInclusive<u32> = 1..=2;
    const SERVER: Server = Server::NONE
        .single_placement()
        .large_limits()
        .databases(DATABASES)
        .settings(settings::DECLARED);
    const COMMANDS: &'static [CommandSpec] = table::SPECS;
    const YIELDS: &'static [&'static str] = commands::YIELDING;
    const WAITS: &'static [&'static str] = &[
        "BLPOP",
        "BRPOP",
        "BLMPOP",
        "BLMOVE",
        "BRPOPLPUSH",
        "BZPOPMIN",
        "BZPOPMAX",
        "BZMPOP",
        "XREAD",
        "XREADGROUP",
    ];

    fn init(&mut self, identity: &Identity) -> Result<(), String> {
        eviction::forget();
        settings::load(identity)
    }

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let Some(definition) = table::get(command.index()) else {
            return command.unknown();
        };
        eviction::around(command, || definition.run(command))
    }

    fn coverage(&mut self, command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
        match table::get(command.index()).map(|found| found.handler) {
            Some(Handler::Coverage(run)) => run(command, cursor),
            _ => command.unknown().map(|reply| Page::last([reply])),
        }
    }

    fn details(index: usize) -> Details {
        table::get(index).map_or(Details::NONE, |found| found.details)
    }
}

/// Schema 2 only adds to schema 1. There is no way back, because a guest of schema 1 would ignore
/// the deadlines of fields and could not read the new types.
impl Migrate for Redis {
    fn newer(_from: u32, _key: &[u8], value: &[u8]) -> Result<Vec<u8>, String> {
        Ok(value.to_vec())
    }
}
