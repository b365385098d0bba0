//! The host's implementation of the WIT interface `expiry`.

use super::contract::expiry as wit;
use super::{Answer, HostCall};
use crate::state::Lifetime;

impl wit::Host for HostCall<'_> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>, lifetime: wit::Lifetime) -> Answer<()> {
        let lifetime = match lifetime {
            wit::Lifetime::Unlimited => Lifetime::Unlimited,
            wit::Lifetime::Until(deadline_ms) => Lifetime::Until(deadline_ms),
            wit::Lifetime::Unchanged => Lifetime::Unchanged,
        };
        self.answer_for(&key, |state, row| {
            state.txn.put(row, Some(&value), lifetime).map(drop)
        })
    }

    fn deadline(&mut self, key: Vec<u8>) -> Answer<Option<u64>> {
        self.answer_for(&key, |state, row| state.txn.deadline(row))
    }
}
