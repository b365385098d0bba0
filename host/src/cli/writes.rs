//! Prints the keys that a new guest version wrote before it was rolled back.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use vnode_api::rollout::{Key, Writes};
use vnode_api::text::count;
use vnode_replica::tables::TableKey;

use crate::text::one_line;

/// Maximum number of keys per list in text output. `--format json` lists all keys.
const SHOWN_MAX: usize = 50;

/// Whether the keys have been restored, or how they can be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Restore<'a> {
    /// `--restore` has just run.
    Done,
    AfterRollback,
    /// After a service has returned to the version with this digest.
    AfterReturn {
        service: &'a str,
        digest: &'a str,
    },
}

/// Formats a list of the keys that a rolled-back guest version wrote, with a hint on how to restore
/// them. Before a restore, the result is empty if there is nothing to report.
pub(super) fn text(writes: &Writes, restore: Restore<'_>) -> String {
    let advice = |version: &str, flags: &str| {
        format!(
            "written by the {version} version; run `host guest rollback {flags}` to restore their \
             previous values, which signs out any end users"
        )
    };
    let kept = match restore {
        Restore::Done => {
            "not restored, because their writes were final (they sent messages, set timers, \
             deleted files or were part of a transaction across entities), or the keys were \
             written again later or have moved to another node"
                .into()
        }
        Restore::AfterRollback => advice("new", "--restore"),
        Restore::AfterReturn { service, digest } => advice(
            "replaced",
            &format!("{service} --to {digest:.12} --restore"),
        ),
    };
    let mut text = keys(&writes.restored, "restored so far") + &keys(&writes.kept, &kept);
    if restore == Restore::Done && text.is_empty() {
        text.push_str("there are no keys to restore\n");
    }
    for gap in &writes.gaps {
        text.push_str(&format!("keys may be missing from this list: {gap}\n"));
    }
    text
}

fn describe(key: &Key) -> String {
    let (bytes, raw) = match key {
        Key::Text(key) => (key.clone().into_bytes(), format!("{key:?}")),
        Key::Binary(key) => (
            STANDARD.decode(&key.base64).unwrap_or_default(),
            format!("base64 {}", key.base64),
        ),
    };
    TableKey::of(&bytes).map_or(raw, |row| one_line(&row.describe()))
}

fn keys(keys: &[Key], what: &str) -> String {
    if keys.is_empty() {
        return String::new();
    }
    let mut text = format!("{} {what}:\n", count(keys.len(), "key"));
    let mut lines = Vec::from_iter(keys.iter().map(describe));
    // The index entries of a table share one line.
    lines.dedup();
    for line in lines.iter().take(SHOWN_MAX) {
        text.push_str(&format!("  {line}\n"));
    }
    if lines.len() > SHOWN_MAX {
        let more = lines.len() - SHOWN_MAX;
        text.push_str(&format!(
            "  and {more} more lines; --format json lists all\n"
        ));
    }
    text
}
