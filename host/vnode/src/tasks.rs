//! Serves requests from the task dispatcher and from operators: lists a range's tasks, and records
//! their outcomes.
//!
//! These requests run no guest code, but are ordered with the commands. In a strong service their
//! replies wait for the in-sync set like any other reply, so no task runs before it is committed.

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
use crate::strong::ReplyDeadline;

/// The argument of a [`Work::Tasks`](crate::request::Work::Tasks). The reply is a [`Listing`].
/// Variant order is wire format.
#[derive(Debug, Encode, Decode)]
pub enum TaskRequest {
    /// Returns the due tasks of the given kind, and leases them for the given number of
    /// milliseconds.
    Take(Kind, u64),
    /// Lists the dead letters after this id.
    DeadLetters(Option<TaskId>),
    /// Returns one task, if it exists.
    Get(TaskId),
    /// Records a task's outcome, unless the task has changed. An optional second argument, which
    /// older hosts ignore, gives the minimum delay in milliseconds until the next attempt.
    Settle(TaskVersion, Settlement),
}

/// Sent instead of a [`TaskRequest`] to get the task counts ([`Census`]) of a range. Older hosts
/// refuse it.
#[doc(hidden)]
pub const CENSUS: &[u8] = b"\xffcensus";

/// Sent after a [`TaskRequest`] to have the identity of each task appended to the [`Listing`].
/// Older hosts ignore it.
#[doc(hidden)]
pub const IDENTITIES: &[u8] = b"\xffidentities";

impl Vnode {
    /// Whether the vnode stores any task or private row. Also true if its rows cannot be read.
    pub fn holds_uncounted(&mut self) -> bool {
        self.replica()
            .is_some_and(|replica| replica.holds_uncounted().unwrap_or(true))
    }

    pub(crate) fn serve_tasks(&mut self, request: Request, replies: &mut Replies) {
        let (reply_deadline, mut answer) = (ReplyDeadline::of(&request, replies), DONE.to_vec());
        let committed = self.commit_staged(|replica| {
            answer.extend(match request.words.get(0) {
                CENSUS => encode(&replica.census(request.range)?),
                _ if request.words.get(1) == IDENTITIES => {
                    let listing = serve(replica, &request)?;
                    let ids = listing.tasks.iter().map(|task| task.version.id);
                    let identities = ids.map(|id| replica.task_identity(id));
                    encode(&(&listing, identities.collect::<Result<Vec<_>, _>>()?))
                }
                _ => encode(&serve(replica, &request)?),
            });
            Ok(())
        });
        self.answer_committed(request, committed, &answer, replies);
        self.hold(reply_deadline, replies);
    }

    /// Replies to a request that ran no guest code, once its commit is replicated.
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

/// Decodes the listing in a vnode's reply.
pub fn listing_of(answer: &[u8]) -> Result<Listing, Failure> {
    let listing = answer.strip_prefix(DONE).and_then(decode);
    listing.ok_or_else(|| Failure::of_answer(answer))
}

/// Decodes a listing and the identities of its tasks. There are none unless the request asked for
/// [`IDENTITIES`] and the vnode's host knows them.
#[doc(hidden)]
pub fn identified_listing_of(answer: &[u8]) -> Result<(Listing, Vec<Option<u64>>), Failure> {
    match answer.strip_prefix(DONE).and_then(decode) {
        Some(both) => Ok(both),
        None => Ok((listing_of(answer)?, Vec::new())),
    }
}

/// Decodes the task counts in a vnode's reply; `None` while the range's tasks are being indexed.
#[doc(hidden)]
pub fn census_of(answer: &[u8]) -> Result<Option<Census>, Failure> {
    let census = answer.strip_prefix(DONE).and_then(decode);
    census.ok_or_else(|| Failure::of_answer(answer))
}
