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
use crate::op::codec::{SENSITIVE, memos_of};
use crate::request::{Request, Work};
use crate::runner::GuestRunner;

/// Where and how the reply to one request is stored.
pub(crate) struct StoredReply {
    memos: [Memo; 2],
    arguments: u64,
    is_sensitive: bool,
    uses_slot: bool,
    keyring: Arc<Keyring>,
}

impl StoredReply {
    /// Returns `None` if the request has no idempotency token.
    #[inline]
    pub(crate) fn of(runner: &GuestRunner, request: &Request) -> Option<StoredReply> {
        let (arguments, memos) = memos_of(request)?;
        let (service, policy) = (runner.service(), runner.version().policy(request.command));
        Some(StoredReply {
            memos,
            arguments,
            is_sensitive: match request.work {
                Work::Claim => request.words.get(1) == SENSITIVE,
                _ => policy.is_some_and(|policy| policy.is_sensitive),
            },
            uses_slot: service
                .agenda
                .node()
                .is_some_and(|node| node.is_at_level_4()),
            keyring: Arc::clone(service.keyring()),
        })
    }

    /// The reply, if the request has run before.
    pub(crate) fn recall(&self, runner: &mut GuestRunner) -> Result<Option<Vec<u8>>, Failure> {
        let partition = runner.partition();
        for memo in &self.memos {
            let stored = runner.try_replica()?.recall(memo);
            let Some(stored) = stored.map_err(|error| Failure::of_store(&error, partition))? else {
                continue;
            };
            let Some(value) = self.keyring.decrypt_reply(memo.row().key, stored.to_vec()) else {
                let why = "the idempotency token has a stored reply, but this node lacks the key \
                           to decrypt it; check its --secrets-key-file";
                return Err(Failure::NotActive(why.into()));
            };
            if let Some(reply) = Memo::reply_in(&value, self.arguments) {
                return Ok(Some(reply.to_vec()));
            }
        }
        Ok(None)
    }

    /// Adds the reply to the next commit.
    pub(crate) fn stage(&self, replica: &mut Replica, reply: &[u8]) -> Result<(), StoreError> {
        let [slot, legacy] = &self.memos;
        let (memo, value) = match self.uses_slot {
            true => (slot, Memo::wrap(reply, self.arguments, self.is_sensitive)),
            false => (legacy, reply.to_vec()),
        };
        let stored = self.keyring.encrypt_reply(memo.row().key, &value);
        replica.stage_memo(memo, &stored, Instant::now().into_std())
    }
}
