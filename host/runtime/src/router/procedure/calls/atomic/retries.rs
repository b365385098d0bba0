//! Makes the transactions of a procedure apply once, however often its client retries.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use bincode::{Decode, Encode};
use vnode::atomic::Once;
use vnode::failure::Failure;
use vnode::retry::persist;
use vnode::runaways::digest;
use vnode_access::app::derive;
use vnode_protocol::app::atomic::ATOMIC;
use vnode_ring::atomic::bucket_of;
use vnode_ring::strong::encode;

use super::{Calls, ReadSet};
use crate::router::atomic::{Anchor, Atomic, Located, Outcome, Ranges};
use crate::router::once::{self, Token};
use crate::router::procedure::idempotency;
use crate::router::{reply, retry};

/// The size up to which the replies of reads are kept for a client's retry.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What a client's retry needs to know about the attempt that has committed.
#[derive(Default, PartialEq, Encode, Decode)]
pub(super) struct Note {
    /// A digest of the commands' names and entities.
    pub(super) commands: u64,
    pub(super) reads: BTreeMap<u64, Vec<u8>>,
}

/// Returns the home that the first attempt with this token has proposed. A home that followed from
/// the token would need no commit, but then even the hottest entity would have to be locked.
async fn agree_on_home(ranges: &Ranges, token: Token, proposed: u64) -> Result<u64, Failure> {
    let claim = format!("+{}\r\n", bucket_of(proposed));
    let first = persist(|| {
        idempotency::first_claim(
            &ranges.runtime,
            &ranges.service,
            ranges.executor,
            (token, &claim),
        )
    })
    .await?;
    let home = String::from_utf8_lossy(&first).trim_end().parse().ok();
    home.ok_or_else(once::reused)
}

impl Calls<'_> {
    /// Whether a command's entity may have been erased since the client's first attempt. An
    /// erasure reaches the replies that the anchor keeps only in a later step.
    pub(super) fn is_erased(&self, ranges: &Ranges, command: &Located) -> bool {
        let (view, table) = (self.runtime.view(), self.runtime.registry.command_table());
        let app = view.map().app(ranges.service.name());
        let Some((app, spec)) = app.zip(table.spec(command.target)) else {
            return false;
        };
        table.keys(command.target, spec, &command.words).any(|key| {
            let tag = String::from_utf8_lossy(ranges.service.placement.hash.tag(key));
            app.sessions.is_signed_out(&tag, self.context.now_ms)
        })
    }

    /// Gives the `nth` transaction its anchor, and returns its note.
    pub(super) async fn anchor(
        &self,
        transaction: &mut Atomic<'_>,
        nth: u32,
        set: &mut ReadSet,
    ) -> Result<Note, Failure> {
        let (ranges, mut reads) = (transaction.ranges, mem::take(&mut set.replies));
        if reads.values().map(Vec::len).sum::<usize>() > KEPT_BYTES_MAX {
            reads.clear();
        }
        let commands = Vec::from_iter(
            transaction
                .commands
                .iter()
                .map(|one| (one.words.get(0), one.hash)),
        );
        let note = Note {
            commands: digest([&*encode(&commands)]),
            reads,
        };
        let token = Token::new(&derive(
            &self.context.seed,
            [ATOMIC.as_bytes(), &nth.to_le_bytes()],
        ))?;
        let once = Once::Token(token.id(Some(0)), self.is_sensitive.load(Relaxed));
        let mut anchor = Anchor::new(ranges, once);
        anchor.note = encode(&note);
        let home = match set.home {
            Some(home) => home,
            None => {
                let best = transaction.best_home()?.unwrap_or(anchor.hash);
                agree_on_home(ranges, token, best).await?
            }
        };
        anchor.move_beside(*set.home.insert(home));
        transaction.anchor = Some(anchor);
        Ok(note)
    }

    /// Notes a failure of the `nth` transaction, which a client's retry might not meet. After
    /// `IDREUSED` the number has an outcome already, and is used again.
    pub(super) fn note_failed(&self, ranges: &Ranges, nth: u32, failure: &Failure) {
        if self.may_run_again && failure.code() != "IDREUSED" {
            let error = reply::encode(failure);
            self.unrecorded.lock().insert(nth, (ranges.clone(), error));
        }
    }

    /// Makes those failures final, because the guest has gone on to another transaction. That may
    /// be a repetition, and a retry must not commit both.
    pub(super) async fn record_failures(&self) -> Result<(), Failure> {
        let unrecorded = self.unrecorded.lock().clone();
        for (nth, (ranges, error)) in unrecorded {
            let mut failed = Atomic::new(&ranges, Vec::new());
            self.anchor(&mut failed, nth, &mut ReadSet::default())
                .await?;
            if !matches!(failed.refuse(error.clone()).await?, Outcome::Refused(_)) {
                return Err(Failure::of_answer(&retry::uncertain(&error)));
            }
            self.unrecorded.lock().remove(&nth);
        }
        Ok(())
    }
}
