//! Cancels compactions at shutdown, since a full one can take minutes.
//!
//! A compaction whose filter fails leaves its input in place. Its partial output is deleted when
//! the tables are opened next, as after a crash.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

/// A compaction filter that keeps every row until it is cancelled.
#[derive(Clone, Debug, Default)]
pub(super) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub(super) fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Factory for Cancellation {
    fn name(&self) -> &str {
        "cancellation"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Cancellation {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        match self.is_cancelled() {
            true => Err(io::Error::other("the store is closing").into()),
            false => Ok(Verdict::Keep),
        }
    }
}
