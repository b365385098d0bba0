//! Redis's data types in one keyspace, as a strong service.
//!
//! `commands` has one module per data type, each with its table of commands. `table` joins those
//! tables, and `storage` maps values to rows. The README explains the storage design.

mod commands;
#[path = "../../kv/src/glob.rs"]
mod glob;
mod long_double;
mod number;
mod options;
mod random;
#[cfg(test)]
mod reference;
mod storage;
mod table;

use guest_sdk::Details;
use guest_sdk::prelude::*;

use crate::table::Handler;

/// The vnode. It has no fields, because all state is in the rows.
#[derive(Default)]
pub struct Redis;

guest_sdk::export!(Redis);

impl Vnode for Redis {
    const NAME: &'static str = "redis";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = table::SPECS;
    const YIELDS: &'static [&'static str] = &table::names(&commands::unsupported::COMMANDS);
    const WAITS: &'static [&'static str] = &[
        "BLPOP",
        "BRPOP",
        "BLMPOP",
        "BLMOVE",
        "BRPOPLPUSH",
        "BZPOPMIN",
        "BZPOPMAX",
        "BZMPOP",
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        match table::get(command.index()).map(|found| found.handler) {
            Some(Handler::Command(run)) => run(command),
            _ => command.unknown(),
        }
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
