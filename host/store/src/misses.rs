//! Collects reads that would wait for the disk, so that another thread can run them.

use crate::StoreError;

/// Loads the data that a read needs into memory. It blocks, and needs no access to the store.
pub type Load = Box<dyn FnOnce() + Send>;

/// Controls whether a store's reads may block on disk I/O. In non-blocking mode, a read that needs
/// the disk fails, and its [`Load`] is collected here.
#[derive(Default)]
pub struct Misses {
    deferred: Option<Vec<Load>>,
}

impl Misses {
    /// Makes every read that needs the disk fail with [`StoreError::WouldBlock`], until
    /// [`take`](Self::take) is called. Do not commit meanwhile.
    pub fn defer(&mut self) {
        self.deferred = Some(Vec::new());
    }

    /// Whether reads that need the disk currently fail instead of waiting.
    pub fn are_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Records a read that needs the disk. Returns the error for its caller.
    pub fn add(&mut self, load: impl FnOnce() + Send + 'static) -> StoreError {
        if let Some(deferred) = &mut self.deferred {
            deferred.push(Box::new(load));
        }
        StoreError::WouldBlock
    }

    /// The number of reads that have failed since [`defer`](Self::defer).
    pub fn count(&self) -> usize {
        self.deferred.as_ref().map_or(0, Vec::len)
    }

    /// Allows reads to block on the disk again. Returns the disk loads needed by the reads that
    /// failed while blocking was not allowed.
    pub fn take(&mut self) -> Vec<Load> {
        self.deferred.take().unwrap_or_default()
    }
}
