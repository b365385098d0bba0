//! Prints the keys that a new guest version wrote before it was rolled back.

use vnode_api::rollout::{Key, Writes};
use vnode_api::text::count;

/// Maximum number of keys per list in text output. `--format json` lists all keys.
const SHOWN_MAX: usize = 50;

/// Formats a list of the keys that a rolled-back guest version wrote, with a hint on how to restore
/// them. `restored` is true if `--restore` has just run. Otherwise, the result is empty if there is
/// nothing to report.
pub(super) fn text(writes: &Writes, restored: bool) -> String {
    let kept = match restored {
        true => {
            "not restored, because the keys were written again later or have moved to another node"
        }
        false => {
            "written by the new version; run `host guest rollback --restore` to restore their \
             previous values"
        }
    };
    let mut text = keys(&writes.restored, "restored so far") + &keys(&writes.kept, kept);
    if restored && text.is_empty() {
        text.push_str("there are no keys to restore\n");
    }
    for gap in &writes.gaps {
        text.push_str(&format!("keys may be missing from this list: {gap}\n"));
    }
    text
}

fn keys(keys: &[Key], what: &str) -> String {
    if keys.is_empty() {
        return String::new();
    }
    let mut text = format!("{} {what}:\n", count(keys.len(), "key"));
    for key in keys.iter().take(SHOWN_MAX) {
        text.push_str(&match key {
            Key::Text(key) => format!("  {key:?}\n"),
            Key::Binary(key) => format!("  base64 {}\n", key.base64),
        });
    }
    if keys.len() > SHOWN_MAX {
        let more = keys.len() - SHOWN_MAX;
        text.push_str(&format!("  and {more} more; --format json lists all\n"));
    }
    text
}
