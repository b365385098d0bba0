//! Removes a vnode's expired rows.

use std::collections::VecDeque;

use vnode_ring::service::Mode;
use vnode_store::Page;

use crate::Vnode;
use crate::request::Replies;

impl Vnode {
    /// Runs one step of a sweep for the rows that have expired by `now_ms`. Returns `None` if the
    /// vnode cannot sweep now, for example because it is not the primary of its strong range.
    pub fn sweep_expired(&mut self, now_ms: u64, replies: &mut Replies) -> Option<Page> {
        let is_converting = self.service.mode() == Mode::Converting;
        if is_converting || !self.admit(&mut VecDeque::new(), replies) {
            return None;
        }
        let swept = self.replica()?.sweep_expired(now_ms);
        self.advance(replies);
        let (service, partition) = (self.service.name(), self.partition);
        swept
            .inspect_err(
                |error| tracing::debug!(service, %partition, %error, "cannot remove expired rows"),
            )
            .ok()
    }
}
