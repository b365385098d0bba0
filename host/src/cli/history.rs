//! The commands that use a service's history.
//!
//! - `feed` prints changes, and `entity` acts on one entity. `text` formats changes for both.
//! - `restore` copies a service as it was, and `replay` runs its commands again. Both read the
//!   service through `past`. `case` writes a recorded command for a test kit.

mod case;
pub(super) mod entity;
pub(super) mod feed;
mod past;
pub(super) mod replay;
pub(super) mod restore;
mod text;

use std::time::Duration;

use vnode_api::history::HistoryStatus;
use vnode_api::routes;

use super::client::Client;
use super::table::size;

/// Describes a service's history; empty if it has none, or the node cannot say.
pub(super) fn text_of(client: &Client, service: &str) -> String {
    let status = client.fetch(routes::show_history(service)).ok();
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
