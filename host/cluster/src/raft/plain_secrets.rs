//! Removes unencrypted secrets from the Raft files, once the map has none.

use std::error::Error;

use openraft::EntryPayload;

use super::snapshots::Snapshot;
use super::{Consensus, Entry};

impl Consensus {
    /// Takes the next step: a new snapshot, then the removal of the entries and snapshots with
    /// secrets that it replaces. Returns whether none is left.
    pub(crate) async fn drop_plain_secrets(&self) -> Result<bool, Box<dyn Error + Send + Sync>> {
        let last = self.log.content().entries.into_values().rfind(is_in_entry);
        let (last, newest) = (last.map(|entry| entry.log_id), self.snapshots.newest());
        let included = newest.as_ref().and_then(|one| one.meta.last_log_id);
        if included < last || newest.as_ref().is_some_and(is_in_snapshot) {
            self.raft.trigger().snapshot().await?;
            return Ok(false);
        }
        if let Some(last) = last {
            self.raft.trigger().purge_log(last.index).await?;
            return Ok(false);
        }
        self.snapshots.remove_older(is_in_snapshot)?;
        Ok(self.log.drop_purged(included)?)
    }
}

fn is_in_entry(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(one) if one.change().has_plain_secrets())
}

fn is_in_snapshot(snapshot: &Snapshot) -> bool {
    snapshot
        .state
        .map
        .as_ref()
        .is_some_and(|map| map.has_plain_secrets())
}
