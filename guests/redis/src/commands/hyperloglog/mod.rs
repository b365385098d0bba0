//! HyperLogLog: an estimate of the number of distinct elements, stored as a string.

mod sketch;

use guest_sdk::prelude::*;

use self::sketch::Sketch;
use super::{flag, string, unsigned};
use crate::storage::Text;
use crate::table::{Definition, read, write};

pub(super) const COMMANDS: &[Definition] = &[
    write("PFADD", -2, pfadd).doc("key [element ...]", "Add elements to a HyperLogLog"),
    read("PFCOUNT", -2, pfcount)
        .keys(1, -1, 1)
        .doc("key [key ...]", "Estimate the number of distinct elements"),
    write("PFMERGE", -2, pfmerge)
        .keys(1, -1, 1)
        .doc("destination [source ...]", "Merge HyperLogLogs"),
];

/// The union of the sketches at `keys`, and whether any of them exists.
fn union(command: &Command, keys: &[&[u8]]) -> Result<(Sketch, bool)> {
    let (mut union, mut exists) = (Sketch::default(), false);
    for key in keys {
        if let Some(value) = Text::open(command, key)?.value()? {
            union.merge(&value)?;
            exists = true;
        }
    }
    Ok((union, exists))
}

fn save(command: &Command, sketch: &Sketch) -> Result<()> {
    let deadline = string::open(command)?.deadline();
    string::put(
        command,
        (command.bytes(1)?, &sketch.encode()),
        deadline,
        "pfadd",
    )
}

fn pfadd(command: &Command) -> Result<Reply> {
    let (mut sketch, exists) = union(command, &[command.bytes(1)?])?;
    let has_changed =
        command.rest(2).iter().fold(!exists, |any, element| any | sketch.add(element));
    if has_changed {
        save(command, &sketch)?;
    }
    Ok(flag(has_changed))
}

fn pfcount(command: &Command) -> Result<Reply> {
    Ok(unsigned(union(command, command.rest(1))?.0.estimate()))
}

fn pfmerge(command: &Command) -> Result<Reply> {
    save(command, &union(command, command.rest(1))?.0)?;
    Ok(Reply::ok())
}
