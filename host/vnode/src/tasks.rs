//! Serves the dispatcher and the operator: lists a range's tasks, and records what became of them.
//!
//! These requests run no guest code, but take their turn among the commands. In a strong service
//! their answers are held like any reply, so nothing is done for a task before it is committed.

use bincode::{Decode, Encode};
use vnode_replica::Replica;
use vnode_replica::tasks::{Census, Kind, Listing, Settlement, TaskId, TaskVersion};
use vnode_ring::strong::{decode, encode};
use vnode_store::Commit;
use vnode_wasm::Refusal;

use crate::Vnode;
use crate::failure::Failure;
use crate::replica::DONE;
use crate::request::{Replies, Request};
use crate::strong::Terms;

/// The word of a [`Work::Tasks`](crate::request::Work::Tasks). Each is answered with a [`Listing`].
/// Variant order is wire format.
#[derive(Debug, Encode, Decode)]
pub enum TaskRequest {
    /// For the due tasks of a kind, which are then leased for so many milliseconds.
    Take(Kind, u64),
    /// For the dead letters after this one.
    DeadLetters(Option<TaskId>),
    /// For one task, if it exists.
    Get(TaskId),
    /// To record what became of a task, unless it has changed. A second word, which older hosts
    /// ignore, may give the least milliseconds until its next attempt.
    Settle(TaskVersion, Settlement),
}

/// In place of a [`TaskRequest`], asks for the [`Census`] of a range. Older hosts refuse it.
#[doc(hidden)]
pub const CENSUS: &[u8] = b"\xffcensus";

impl Vnode {
    /// Whether its rows include a task or a private row, or cannot be read.
    pub fn holds_uncounted(&mut self) -> bool {
        self.replica()
            .is_some_and(|replica| replica.holds_uncounted().unwrap_or(true))
    }

    pub(crate) fn serve_tasks(&mut self, request: Request, replies: &mut Replies) {
        let (terms, mut answer) = (Terms::of(&request, replies), DONE.to_vec());
        let committed = self.commit_staged(|replica| {
            answer.extend(match request.words.get(0) {
                CENSUS => encode(&replica.census(request.range)?),
                _ => encode(&serve(replica, &request)?),
            });
            Ok(())
        });
        self.answer_committed(request, committed, &answer, replies);
        self.hold(terms, replies);
    }

    /// Answers a request that has run no guest, once what it has committed is replicated.
    pub(crate) fn answer_committed(
        &mut self,
        request: Request,
        committed: Result<Option<Commit>, Failure>,
        answer: &[u8],
        replies: &mut Replies,
    ) {
        match committed {
            Ok(Some(commit)) if request.consistency.n > 1 => {
                let of = (request.range, request.consistency, request.arrived);
                let mut written = self.written(of, commit);
                written.replies.add(request.reply_to, answer);
                replies.written.push(written);
            }
            Ok(_) => {
                replies.answer(request.reply_to, None, false, answer);
                replies.rest_on(self.replica().and_then(|replica| replica.last_commit()));
            }
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }
}

fn serve(replica: &mut Replica, request: &Request) -> Result<Listing, Refusal> {
    let (range, now_ms) = (request.range, request.now_ms);
    let mut listing = Listing::default();
    match decode(request.words.get(0)).ok_or(Refusal::BadRows)? {
        TaskRequest::Take(kind, lease_ms) => {
            listing = replica.take_tasks((range, kind), now_ms, lease_ms)?;
        }
        TaskRequest::DeadLetters(after) => listing = replica.dead_letters(range, after)?,
        TaskRequest::Get(id) => listing
            .tasks
            .extend(replica.stored_task(id)?.map(|(task, _)| task)),
        TaskRequest::Settle(task, settlement) => {
            let delay_min_ms = decode(request.words.get(1)).unwrap_or(0);
            replica.stage_settlement_with_delay(task, settlement, (now_ms, delay_min_ms))?;
        }
    }
    Ok(listing)
}

/// The listing in an answer.
pub fn listing_of(answer: &[u8]) -> Result<Listing, Failure> {
    let listing = answer.strip_prefix(DONE).and_then(decode);
    listing.ok_or_else(|| Failure::of_answer(answer))
}

/// The census in an answer; `None` while the range is being indexed.
#[doc(hidden)]
pub fn census_of(answer: &[u8]) -> Result<Option<Census>, Failure> {
    let census = answer.strip_prefix(DONE).and_then(decode);
    census.ok_or_else(|| Failure::of_answer(answer))
}
