//! Commands that are declared only to return a "not supported" error.

use guest_sdk::prelude::*;

use crate::table::{self, Definition, Handler};

/// Defines `COMMANDS` from a list of unsupported Redis features and their command names. Each
/// command's summary names its feature.
macro_rules! unsupported {
    ($($feature:literal: $($name:ident)+;)+) => {
        pub(crate) const COMMANDS: [Definition; [$($(stringify!($name)),+),+].len()] = [$($(
            Definition::new(any(stringify!($name)).arity(-1), Handler::Command(refuse))
                .doc("", concat!("Not supported: ", $feature))
        ),+),+];
    };
}

unsupported! {
    "Lua scripts or functions": EVAL EVAL_RO EVALSHA EVALSHA_RO SCRIPT FCALL FCALL_RO FUNCTION;
    "streams": XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD XREADGROUP
        XREVRANGE XSETID XTRIM;
    "geospatial indexes": GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER
        GEORADIUSBYMEMBER_RO GEOSEARCH GEOSEARCHSTORE;
    "bitmaps": BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS GETBIT SETBIT;
    "HyperLogLog": PFADD PFCOUNT PFMERGE;
    "serialized values": DUMP RESTORE MIGRATE;
    "databases other than 0": MOVE SWAPDB;
    "object internals": OBJECT;
}

/// The Redis feature, such as streams, that an unsupported command belongs to.
pub(crate) fn feature(command: &Definition) -> &'static str {
    command.spec.summary.trim_start_matches("Not supported: ")
}

fn refuse(command: &Command) -> Result<Reply> {
    let (name, feature) = (
        command.name(),
        table::get(command.index()).map_or("", feature),
    );
    Err(format!("{name} is not supported: the redis service has no {feature}").into())
}
