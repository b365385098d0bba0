//! Stores and recalls the reply to a request with an idempotency token.
//!
//! In a cluster with a secrets key, all such replies are encrypted. That covers sensitive commands
//! however they are called, for example within a transaction.

use std::sync::Arc;

use tokio::time::Instant;
use vnode_access::app::keyring::Keyring;
use vnode_replica::{Memo, Replica};
use vnode_store::StoreError;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::failure::Failure;
use crate::op::{Op, Serial};
use crate::request::{Request, Work};
use crate::runner::GuestRunner;

/// The rows that may have a request's stored reply. They depend on the request's id, which is
/// derived from its idempotency token.
pub(crate) struct Memos {
    slot: Memo,
    /// The row from before feature level 4, if it may be in use.
    legacy: Option<Memo>,
    /// The digest of the request's arguments.
    arguments: u64,
}

impl Memos {
    /// Returns `None` if the request has no idempotency token.
    #[inline]
    pub(crate) fn of(request: &Request, with_legacy: bool) -> Option<Memos> {
        let digest = |digest, word| xxh3_64_with_seed(word, digest);
        let arguments = match request.work {
            Work::Once => request.words.args().fold(1, digest),
            Work::Claim => 0,
            _ => return None,
        };
        let name = u128::from(request.id) << 64 | u128::from(arguments);
        Some(Memos {
            slot: match request.work {
                Work::Claim => Memo::reservation(request.hash, request.id),
                _ => Memo::slot(request.hash, request.id),
            },
            legacy: with_legacy.then(|| Memo::new(request.hash, name)),
            arguments,
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Memo> {
        std::iter::once(&self.slot).chain(&self.legacy)
    }
}

/// Where and how the reply to one request is stored.
pub(crate) struct StoredReply {
    memos: Memos,
    is_sensitive: bool,
    uses_slot: bool,
    keyring: Arc<Keyring>,
}

impl StoredReply {
    /// Returns `None` if the request has no idempotency token.
    #[inline]
    pub(crate) fn of(runner: &mut GuestRunner, request: &Request) -> Option<StoredReply> {
        if !matches!(request.work, Work::Once | Work::Claim) {
            return None;
        }
        let uses_slot = (runner.service().agenda.node()).is_some_and(|node| node.is_at_level_4());
        let has_legacy = runner
            .replica()
            .is_none_or(|one| one.may_have_legacy_memos());
        let memos = Memos::of(request, has_legacy || !uses_slot)?;
        let (service, policy) = (runner.service(), runner.version().policy(request.command));
        Some(StoredReply {
            memos,
            is_sensitive: match Op::of(request) {
                Op::Serial(Serial::Claim { is_sensitive, .. }) => is_sensitive,
                _ => policy.is_some_and(|policy| policy.is_sensitive),
            },
            uses_slot,
            keyring: Arc::clone(service.keyring()),
        })
    }

    /// Overrides what the request's command says about the reply.
    pub(crate) fn sensitive_if(self, is_sensitive: bool) -> StoredReply {
        StoredReply {
            is_sensitive,
            ..self
        }
    }

    /// The reply, if the request has run before.
    pub(crate) fn recall(&self, runner: &mut GuestRunner) -> Result<Option<Vec<u8>>, Failure> {
        let partition = runner.partition();
        for memo in self.memos.iter() {
            let stored = runner.try_replica()?.recall(memo);
            let Some(stored) = stored.map_err(|error| Failure::of_store(&error, partition))? else {
                continue;
            };
            let Some(value) = self.keyring.decrypt_reply(memo.row().key, stored.to_vec()) else {
                let why = "the idempotency token has a stored reply, but this node lacks the key \
                           to decrypt it; check its --secrets-key-file";
                return Err(Failure::NotActive(why.into()));
            };
            if let Some(reply) = Memo::reply_in(&value, self.memos.arguments) {
                return Ok(Some(reply.to_vec()));
            }
        }
        Ok(None)
    }

    /// Adds the reply to the next commit.
    pub(crate) fn stage(&self, replica: &mut Replica, reply: &[u8]) -> Result<(), StoreError> {
        let Memos {
            slot, arguments, ..
        } = &self.memos;
        let (memo, value) = match &self.memos.legacy {
            Some(legacy) if !self.uses_slot => (legacy, reply.to_vec()),
            _ => (slot, Memo::wrap(reply, *arguments, self.is_sensitive)),
        };
        let stored = self.keyring.encrypt_reply(memo.row().key, &value);
        replica.stage_memo(memo, &stored, Instant::now().into_std())
    }
}
