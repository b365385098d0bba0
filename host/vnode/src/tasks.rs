//! Serves the dispatcher and the operator: lists a range's tasks, and records what became of them.
//!
//! These requests run no guest code, but take their turn among the commands. In a strong service
//! their answers are held like any reply, so nothing is done for a task before it is committed.

use bincode::{Decode, Encode};
use vnode_replica::Replica;
use vnode_replica::tasks::{Kind, Listing, Settlement, TaskId, TaskVersion};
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
    /// To record what became of a task, unless it has changed.
    Settle(TaskVersion, Settlement),
}

impl Vnode {
    /// Whether its rows include a task or a private row, or cannot be read.
    pub fn holds_uncounted(&mut self) -> bool {
        self.replica()
            .is_some_and(|replica| replica.holds_uncounted().unwrap_or(true))
    }

    pub(crate) fn serve_tasks(&mut self, request: Request, replies: &mut Replies) {
        let (terms, mut listing) = (Terms::of(&request, replies), Listing::default());
        let committed = self.commit_staged(|replica| {
            listing = serve(replica, &request)?;
            Ok(())
        });
        let answer = [DONE, &encode(&listing)].concat();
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
            replica.stage_settlement(task, settlement, now_ms)?
        }
    }
    Ok(listing)
}

/// The listing in an answer.
pub fn listing_of(answer: &[u8]) -> Result<Listing, Failure> {
    let listing = answer.strip_prefix(DONE).and_then(decode);
    listing.ok_or_else(|| Failure::of_answer(answer))
}
