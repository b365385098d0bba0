//! Stores and recalls the reply to a request with an idempotency token.
//!
//! In a cluster with a secrets key, all such replies are encrypted. That covers sensitive commands
//! however they are called, for example within a transaction.

use std::sync::Arc;

use tokio::time::Instant;
use vnode_access::app::keyring::Keyring;
use vnode_replica::{Memo, Replica};
use vnode_store::StoreError;

use crate::failure::Failure;
use crate::op::codec::memo_of;
use crate::request::Request;
use crate::runner::GuestRunner;

/// Where and how the reply to one request is stored.
pub(crate) struct StoredReply {
    memo: Memo,
    keyring: Arc<Keyring>,
}

impl StoredReply {
    /// Returns `None` if the request has no idempotency token.
    #[inline]
    pub(crate) fn of(runner: &GuestRunner, request: &Request) -> Option<StoredReply> {
        Some(StoredReply {
            memo: memo_of(request)?,
            keyring: Arc::clone(runner.service().keyring()),
        })
    }

    /// The reply, if the request has run before.
    pub(crate) fn recall(&self, runner: &mut GuestRunner) -> Result<Option<Vec<u8>>, Failure> {
        let partition = runner.partition();
        let stored = runner.try_replica()?.recall(&self.memo);
        let Some(stored) = stored.map_err(|error| Failure::of_store(&error, partition))? else {
            return Ok(None);
        };
        let reply = self
            .keyring
            .decrypt_reply(self.memo.row().key, stored.to_vec());
        reply.map(Some).ok_or_else(|| {
            let why = "the idempotency token has a stored reply, but this node lacks the key to \
                       decrypt it; check its --secrets-key-file";
            Failure::NotActive(why.into())
        })
    }

    /// Adds the reply to the next commit.
    pub(crate) fn stage(&self, replica: &mut Replica, reply: &[u8]) -> Result<(), StoreError> {
        let stored = self.keyring.encrypt_reply(self.memo.row().key, reply);
        replica.stage_memo(&self.memo, &stored, Instant::now().into_std())
    }
}
