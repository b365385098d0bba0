//! Watches the tags that blocked commands are waiting on, and reports when one changes.

use std::collections::BTreeSet;

use vnode_store::Batch;

use crate::tasks::Agenda;

/// The maximum number of watched tags. At this limit, all of them are reported as changed, and
/// commands that are still waiting register their tags again.
const WATCHED_MAX: usize = 64 * 1024;

/// The hashes of the tags that blocked commands are waiting on.
#[derive(Default)]
pub(crate) struct Watched(BTreeSet<u64>);

impl Watched {
    /// Notifies `agenda` of each tag that `batch` changed and that a blocked command is waiting on.
    /// Changes to the host's internal rows are ignored.
    #[inline]
    pub(crate) fn note_batch(&mut self, batch: &Batch, agenda: &Agenda) {
        if self.0.is_empty() {
            return;
        }
        for row in batch.changes().map(|change| change.row) {
            if !crate::is_internal_key(row.key) && self.0.remove(&row.hash) {
                agenda.note_changed(row.hash);
            }
        }
    }

    /// Registers a one-shot watch on the tag with this hash.
    pub(crate) fn add(&mut self, hash: u64, agenda: &Agenda) {
        if self.0.len() >= WATCHED_MAX {
            let all = std::mem::take(&mut self.0).into_iter();
            all.for_each(|hash| agenda.note_changed(hash));
        }
        self.0.insert(hash);
    }
}
