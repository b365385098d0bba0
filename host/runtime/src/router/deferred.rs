//! Commands that wait for a newer view, or for a change of coordinating replica.

use std::collections::VecDeque;

use tokio::time::Instant;
use vnode::request::Request;

/// The maximum number of commands on one executor that may wait for a newer cluster map.
const DEFERRED_MAX: usize = 64 * 1024;

/// One executor's commands that wait for a newer cluster map, oldest first. Each is stored with the
/// epoch that it needs.
#[derive(Default)]
pub(crate) struct Deferred(VecDeque<(Box<Request>, u64)>);

impl Deferred {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues a command. Returns the command as the error if the queue is full.
    pub(crate) fn add(&mut self, request: Box<Request>, epoch: u64) -> Result<(), Box<Request>> {
        if self.0.len() >= DEFERRED_MAX {
            return Err(request);
        }
        self.put_back(request, epoch);
        Ok(())
    }

    /// Puts back a command that was [taken](Deferred::take_all) from the queue but must wait
    /// longer. The queue's size limit does not apply.
    pub(crate) fn put_back(&mut self, request: Box<Request>, epoch: u64) {
        self.0.push_back((request, epoch));
    }

    pub(crate) fn take_all(&mut self) -> VecDeque<(Box<Request>, u64)> {
        std::mem::take(&mut self.0)
    }

    /// Removes the commands that have timed out.
    pub(crate) fn take_late(&mut self, now: Instant) -> Vec<Box<Request>> {
        let all = self.take_all().into_iter();
        let (late, rest) = all.partition(|(request, _)| request.is_late(now));
        self.0 = rest;
        late.into_iter().map(|(request, _)| request).collect()
    }
}
