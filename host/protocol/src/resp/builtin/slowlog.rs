//! `SLOWLOG HELP`. The node answers the other subcommands.

use super::{After, Call};

pub(super) fn help(call: &mut Call<'_>) -> After {
    call.help(
        "SLOWLOG",
        &[
            "GET [<count>]",
            "    List this node's newest <count> slow commands: 10 by default, all for -1.",
            "    Each entry has an id, a timestamp, a duration in microseconds, the arguments,",
            "    and the client's address and name.",
            "LEN",
            "    Count the entries.",
            "RESET",
            "    Remove all entries.",
        ],
    )
}
