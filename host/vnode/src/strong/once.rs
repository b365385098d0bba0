//! Runs a command with an idempotency token at most once, and answers retries with the stored first
//! reply.

use std::time::Duration;

use tokio::time::Instant;
use vnode_replica::Memo;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::hold::ReplyDeadline;
use crate::Vnode;
use crate::failure::Failure;
use crate::request::{Replies, Request, Work};
use crate::service::CommandStats;

/// The location of a request's stored reply; `None` if the request has no idempotency token. The
/// location depends on the request's id, which is derived from the token.
pub(crate) fn memo_of(request: &Request) -> Option<Memo> {
    let arguments = match request.work {
        Work::Once => request
            .words
            .args()
            .fold(1, |digest, word| xxh3_64_with_seed(word, digest)),
        Work::Claim => 0,
        _ => return None,
    };
    Some(Memo::new(
        request.hash,
        u128::from(request.id) << 64 | u128::from(arguments),
    ))
}

impl Vnode {
    /// The counterpart of [`run_one`](Self::run_one) for a strong service. The command must already
    /// be admitted.
    pub(crate) fn run_strong(
        &mut self,
        mut request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
        let reply_deadline = ReplyDeadline::of(&request, replies);
        let known = match request.work {
            Work::Watch => self.stamp(request.words.get(0), request.now_ms).map(Some),
            _ => self.first_reply(&request),
        };
        match known {
            Ok(Some(reply)) => replies.answer(request.reply_to, None, false, &reply),
            Err(failure) => replies.fail(request.reply_to, &failure),
            Ok(None) => {
                // The trace is removed while the command runs, because its steps are known only
                // once the in-sync set has confirmed the reply.
                let trace = request.trace.take();
                if let Some(mut request) = self.run_typed(request, replies, stats, budget) {
                    request.trace = trace;
                    return Some(request);
                }
            }
        }
        self.hold(reply_deadline, replies);
        None
    }

    /// Returns the stored reply for this request's idempotency token, if any. If there is none and
    /// the request is a token reservation, its argument is stored as the reply.
    fn first_reply(&mut self, request: &Request) -> Result<Option<Vec<u8>>, Failure> {
        let (Some(memo), partition) = (memo_of(request), self.partition) else {
            return Ok(None);
        };
        let recalled = self.replica().ok_or(Failure::Draining)?.recall(&memo);
        match recalled.map_err(|error| Failure::of_store(&error, partition))? {
            None if request.work == Work::Claim => {
                let claim = request.words.get(0);
                self.remember(request, claim).map(|()| Some(claim.to_vec()))
            }
            reply => Ok(reply.map(<[u8]>::to_vec)),
        }
    }

    /// Stores the reply under the request's idempotency token, if it has one. Used for commands
    /// that wrote no rows.
    pub(crate) fn remember(&mut self, request: &Request, reply: &[u8]) -> Result<(), Failure> {
        let Some(memo) = memo_of(request) else {
            return Ok(());
        };
        let now = Instant::now().into_std();
        let stored = self.commit_staged(|replica| Ok(replica.stage_memo(&memo, reply, now)?));
        stored.map(drop)
    }
}
