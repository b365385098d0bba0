//! Commands that are declared only to answer that they are not supported.

use guest_sdk::prelude::*;

use crate::table::{self, Definition, Handler};

/// Defines `COMMANDS` from features and their command names. The feature becomes the summary.
macro_rules! unsupported {
    ($($feature:literal: $($name:ident)+;)+) => {
        pub(crate) const COMMANDS: [Definition; [$($(stringify!($name)),+),+].len()] = [$($(
            Definition::new(any(stringify!($name)).arity(-1), Handler::Command(refuse))
                .doc("", concat!("Not supported: ", $feature))
        ),+),+];
    };
}

unsupported! {
    "Lua scripts and functions": EVAL EVAL_RO EVALSHA EVALSHA_RO SCRIPT FCALL FCALL_RO FUNCTION;
    "streams": XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD XREADGROUP
        XREVRANGE XSETID XTRIM;
    "geospatial indexes": GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER
        GEORADIUSBYMEMBER_RO GEOSEARCH GEOSEARCHSTORE;
    "bitmaps": BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS GETBIT SETBIT;
    "HyperLogLog": PFADD PFCOUNT PFMERGE;
    "serialized values": DUMP RESTORE MIGRATE;
    "multiple databases": MOVE SWAPDB;
    "object internals": OBJECT;
}

fn refuse(command: &Command) -> Result<Reply> {
    let summary = table::get(command.index()).map_or("", |found| found.spec.summary);
    let feature = summary.trim_start_matches("Not supported: ");
    Err(format!(
        "{} is not supported: the redis service has no {feature}",
        command.name()
    )
    .into())
}
