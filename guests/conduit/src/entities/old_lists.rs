//! The lists that release 0.1.2 has in place of the shared index. While the key `old_lists` is set,
//! they stay current, so that they can answer until the index is filled, and after a rollback.

use guest_sdk::app::prelude::*;

use super::Stored;
use super::author::Article;
use super::list::lists_of;

pub(super) fn are_kept() -> Result<bool> {
    Ok(config::parse("old_lists")?.unwrap_or(false))
}

/// Follows an article that was created, changed or deleted.
pub(super) fn update(before: Option<&Article>, after: Option<&Article>) -> Result<()> {
    if let (true, Some(article)) = (are_kept()?, after.or(before)) {
        let [old, new] = [before, after].map(|one| one.map(lists_of).unwrap_or_default());
        for list in old.symmetric_difference(&new) {
            Stored(list.clone()).set_entry(article.entry(), new.contains(list)).send()?;
        }
    }
    Ok(())
}
