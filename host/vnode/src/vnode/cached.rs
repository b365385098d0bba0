//! Checks whether the rows that queued requests need are cached, and prefetches those rows, so that
//! executors do not stall on reads.

use std::collections::VecDeque;

use vnode_store::Ahead;

use super::Vnode;
use crate::admission::{Next, covers_tag, head_of};
use crate::cold::Waiting;
use crate::request::Request;
use crate::rows;
use crate::runner::GuestRunner;

impl Vnode {
    /// Removes from a mailbox the requests that need rows from disk, and the later requests that
    /// must not overtake them. The first `checked` requests are known to be ready.
    pub fn set_aside_cold(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        checked: usize,
    ) -> Waiting {
        let covers_tag =
            |runner: &GuestRunner, request: &Request| covers_tag(runner, &self.trial, request);
        self.cold
            .set_aside(&mut self.runner, mailbox, checked, covers_tag)
    }

    /// Whether a request must run on a disk thread instead of an executor.
    pub fn needs_disk_thread(&mut self, request: &Request) -> bool {
        let status = self.status(true);
        self.next_step(&status, request) == Next::Offload
    }

    /// Returns the local digest of the only key of a command that uses the batch interface, as a
    /// [`Work::Fetch`](crate::request::Work::Fetch) would report it. Returns `None` if the command
    /// has several keys, this replica is incomplete, or the row is not cached.
    pub fn peek_digest(&mut self, request: &Request) -> Option<u64> {
        let is_batched = !head_of(&self.runner, &self.trial, request).is_unbatched();
        is_batched.then(|| rows::cached_digest(&mut self.runner, request))?
    }

    /// Prefetches the rows that these commands need into the CPU cache.
    pub fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        // Skip the prefetch if the guest is not running, because starting it would evict the rows
        // from the CPU cache.
        if let Some(store) = self.runner.peek().map(|instance| instance.rows()) {
            commands
                .iter()
                .for_each(|request| rows::prefetch(store, request, ahead));
        }
    }
}
