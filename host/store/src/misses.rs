//! Collects reads that would wait for the disk, so that another thread can run them.

use crate::StoreError;

/// Loads the data that a read needs into memory. It blocks, and needs no access to the store.
pub type Load = Box<dyn FnOnce() + Send>;

/// Decides whether a store's reads may wait for the disk, and collects those that may not.
#[derive(Default)]
pub struct Misses {
    deferred: Option<Vec<Load>>,
}

impl Misses {
    /// Until [`take`](Self::take), a read that needs the disk fails with
    /// [`StoreError::WouldBlock`]. Do not commit meanwhile.
    pub fn defer(&mut self) {
        self.deferred = Some(Vec::new());
    }

    /// Whether reads must not wait.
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

    /// Lets reads wait again, and returns the loads for those that failed.
    pub fn take(&mut self) -> Vec<Load> {
        self.deferred.take().unwrap_or_default()
    }
}
