//! Filters in memory for the newest sorted runs.
//!
//! A new row is looked for in every run. A table's own filter costs two lookups in the block cache
//! and a search of an index, so without these filters each flush would slow down inserts.

use std::collections::BTreeMap;
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, Table};

use super::RUNS_MAX;
use crate::filter::KeyFilter;

/// The hash of a table key, for these filters and for those of the tables.
pub(super) fn hash_of(key: &[u8]) -> u64 {
    Bloom::get_hash(key)
}

/// The number of the latest ingestion that still has a table. fjall gives all tables of one
/// ingestion the same, rising number, and 0 to those that a compaction writes.
pub(super) fn last_ingestion(tree: &AnyTree) -> SeqNo {
    let version = tree.current_version();
    (version.iter_tables().map(Table::global_seqno).max()).unwrap_or(0)
}

/// The filters of the runs that were added since the tables were opened, by their ingestions.
#[derive(Default)]
pub(super) struct RunFilters(BTreeMap<SeqNo, Arc<KeyFilter>>);

impl RunFilters {
    /// Adds the filter of the only ingestion after `previous`, unless it has already been merged.
    pub(super) fn add(&mut self, tree: &AnyTree, previous: SeqNo, filter: KeyFilter) {
        let ingestion = last_ingestion(tree);
        if ingestion > previous {
            self.0.insert(ingestion, Arc::new(filter));
        }
        if self.0.len() > RUNS_MAX {
            self.0.pop_first();
        }
    }

    pub(super) fn forget_merged(&mut self, tree: &AnyTree) {
        let version = tree.current_version();
        let exists = |ingestion| {
            version
                .iter_tables()
                .any(|one| one.global_seqno() == ingestion)
        };
        self.0.retain(|ingestion, _| exists(*ingestion));
    }

    /// The filter that has all keys of a run. fjall may combine several ingestions into one run.
    pub(super) fn of(&self, run: &[Table]) -> Option<Arc<KeyFilter>> {
        let ingestion = run.first()?.global_seqno();
        let is_unmixed = run.iter().all(|table| table.global_seqno() == ingestion);
        self.0.get(&ingestion).filter(|_| is_unmixed).cloned()
    }
}
