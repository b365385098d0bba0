//! The host's implementation of the WIT interface `expiry`.

use super::Answer;
use super::contract::expiry as wit;
use crate::state::{Lifetime, VnodeState};

impl wit::Host for VnodeState {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>, lifetime: wit::Lifetime) -> Answer<()> {
        let lifetime = match lifetime {
            wit::Lifetime::Unlimited => Lifetime::Unlimited,
            wit::Lifetime::Until(deadline_ms) => Lifetime::Until(deadline_ms),
            wit::Lifetime::Unchanged => Lifetime::Unchanged,
        };
        self.answer_for(&key, |state, row| {
            state.put(row, Some(&value), lifetime).map(drop)
        })
    }

    fn deadline(&mut self, key: Vec<u8>) -> Answer<Option<u64>> {
        self.answer_for(&key, VnodeState::deadline)
    }
}
