//! Merges the newest sorted runs with each other, which needs only the room for those runs.
//!
//! On a full disk, deletes reach the tables in many small flushes, and fjall has no room to merge
//! them into the next level. *Folding* adds one run with the newest entries of those runs, and then
//! removes them from the list of tables. The new run hides them, so a crash between the two steps
//! is harmless.

use std::collections::BTreeSet;

use super::{RUNS_MAX, RUNS_PER_MERGE, Tables};
use crate::{StoreError, manifest};

impl Tables {
    /// If level 0 has many runs, replaces the newest ones, up to `room` bytes, with a single run.
    /// Returns whether it did. Only the merge thread may call this.
    pub(super) fn fold(&self, room: u64) -> Result<bool, StoreError> {
        let adding = self.adding_run.lock();
        let flushed = self.flushed_runs();
        if flushed < RUNS_MAX || self.cancellation.is_cancelled() {
            return Ok(false);
        }
        let (snapshot, directory) = self.call("list", |open| {
            Ok((open.snapshot(), open.rows.path().to_path_buf()))
        })?;
        let runs = snapshot.runs_within(room).min(flushed);
        if runs < RUNS_PER_MERGE.into() {
            return Ok(false);
        }
        let folded = snapshot.tables().filter(|(run, _)| *run < runs);
        let folded = BTreeSet::from_iter(folded.map(|(_, table)| table.id()));
        let entries = snapshot.newest_entries(runs).map(|entry| {
            let entry = entry?;
            let value = (!entry.is_tombstone()).then_some(entry.value);
            Ok((entry.key.user_key, value))
        });
        self.add_run(entries, None, manifest::RUNS_PER_LEVEL_MAX)?;
        // A snapshot must not outlive the open tables.
        drop((adding, snapshot));
        self.reopen(|| manifest::remove_tables(&directory, &folded))?;
        Ok(true)
    }
}
