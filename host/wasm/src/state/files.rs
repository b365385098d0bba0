//! Lets a command delete a file of its entity. The writes are buffered like the guest's own, so they
//! commit with them, and take part in savepoints and comparisons.

use vnode_replica::files::{Claim, FileKey, Head};
use vnode_replica::tasks::Invocation;
use vnode_ring::strong::encode;
use vnode_store::RowKey;

use super::deferred::{EffectError, Effects};
use crate::Refusal;

/// The receiver of `effects.send` that stands for the files. No service can have this name.
pub(super) const RECEIVER: &str = "vnode:files";

impl Effects<'_> {
    pub(super) fn delete_file(&mut self, run: &Invocation) -> Result<(), Refusal> {
        let hash = self.deferrals.owner.ok_or(EffectError::NoOwner)?;
        let ("DELETE", [id]) = (&*run.command, &*run.args) else {
            return Err(EffectError::Invalid(format!("{RECEIVER} only takes `DELETE id`")).into());
        };
        let txn = &mut *self.txn;
        txn.check_sizes(id, None)?;
        if txn.placement.hash_of(id) != hash {
            let why = "the file belongs to another entity; delete it there, or in a procedure";
            return Err(EffectError::Invalid(why.into()).into());
        }
        let key = &FileKey::new(hash, id).head_key();
        let object = txn
            .writes
            .get_or_stored(RowKey { hash, key }, &mut txn.replica)?;
        let Some(head) = object.and_then(|object| Head::in_row(key, object)) else {
            return Ok(());
        };
        txn.put_internal(RowKey { hash, key }, None)?;
        let (key, claim) = (
            &head.content.claim_key(),
            encode(&Claim::Deleted(txn.scope.now_ms)),
        );
        txn.put_internal(RowKey { hash, key }, Some(&claim))
    }
}
