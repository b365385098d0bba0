//! The commands that use a service's history, and the options that turn it on.
//!
//! - `feed` is `host changes`, and `entity` is `host entity`. `text` formats changes for both.
//! - `restore` is `host service restore`, and `replay` is `host guest replay`. Both read the
//!   service through `past`. `case` writes a recorded command for a test kit.

mod case;
pub(super) mod entity;
pub(super) mod feed;
mod past;
pub(super) mod replay;
pub(super) mod restore;
mod text;

use std::time::Duration;

use bytesize::ByteSize;
use clap::{Arg, ArgMatches, value_parser};
use vnode_api::history::{HistoryChange, HistoryStatus};

use super::client::Client;
use super::rollout::milliseconds;
use super::table::size;

/// The options of `host service set`. They are not fields of that command, because adding a field
/// to its public type would break the released API.
pub(super) fn setting_args() -> [Arg; 2] {
    let option = |name, value| {
        Arg::new(name)
            .long(name)
            .value_name(value)
            .help_heading("History")
    };
    [
        option("history", "DURATION|off")
            .help("Record every change of a strong service for this long; off deletes the history")
            .value_parser(retention),
        option("history-size", "SIZE")
            .help("Delete the oldest changes early once the history is this large [default: 1GiB]")
            .value_parser(value_parser!(ByteSize)),
    ]
}

fn retention(text: &str) -> Result<u64, &'static str> {
    let duration = humantime::parse_duration(text)
        .ok()
        .filter(|one| one.as_secs() > 0);
    match text {
        "off" => Ok(0),
        _ => (duration.map(milliseconds))
            .ok_or("expected off, or a duration of at least 1s, such as 24h"),
    }
}

/// The change of the history that a command line asks for.
pub(super) fn change_of(mut matches: &ArgMatches) -> Option<HistoryChange> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let budget = matches
        .try_get_one::<ByteSize>("history-size")
        .ok()
        .flatten();
    let change = HistoryChange {
        retention_ms: matches.try_get_one("history").ok().flatten().copied(),
        bytes_max: budget.map(|size| size.as_u64()),
    };
    (change != HistoryChange::default()).then_some(change)
}

pub(super) fn path(service: &str) -> String {
    format!("/v1/services/{service}/history")
}

/// Describes a service's history; empty if it has none, or the node cannot say.
pub(super) fn text_of(client: &Client, service: &str) -> String {
    let status = client.fetch::<HistoryStatus>(&path(service)).ok();
    let status = status.filter(|status| status.retention_ms.is_some());
    status.as_ref().map(status_text).unwrap_or_default()
}

pub(super) fn status_text(status: &HistoryStatus) -> String {
    let Some(retention) = status.retention_ms.map(Duration::from_millis) else {
        return "history    off\n".into();
    };
    format!(
        "history    {}, {} of {}, since {}\n",
        humantime::format_duration(retention),
        size(status.bytes),
        size(status.bytes_max.unwrap_or(0)),
        status.since.as_deref().unwrap_or_default()
    )
}
