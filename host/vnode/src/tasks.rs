//! Serves requests from the task dispatcher and from operators: lists a range's tasks, and records
//! their outcomes.
//!
//! These requests run no guest code, but are ordered with the commands. In a strong service their
//! replies wait for the in-sync set like any other reply, so no task runs before it is committed.

mod purpose;

use bincode::{Decode, Encode};
use vnode_protocol::trace_context::EncodedContext;
use vnode_replica::Replica;
use vnode_replica::tasks::{Kind, Listing, Settlement, TaskId, TaskVersion};
use vnode_ring::strong::{decode, encode};
use vnode_wasm::Refusal;

pub use self::purpose::{Addressed, Purpose};
use crate::failure::Failure;
use crate::replica::DONE;
use crate::request::Request;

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

/// Stages the changes of an encoded [`TaskRequest`], and returns its reply.
pub(crate) fn serve(
    replica: &mut Replica,
    request: &Request,
    encoded: &[u8],
    delay_min_ms: u64,
    with_identities: bool,
) -> Result<Vec<u8>, Refusal> {
    let (range, now_ms) = (request.range, request.now_ms);
    replica.history().observe_time(now_ms)?;
    let mut listing = Listing::default();
    match decode(encoded).ok_or(Refusal::BadRows)? {
        TaskRequest::Take(kind, lease_ms) => {
            listing = replica.take_tasks((range, kind), now_ms, lease_ms)?;
        }
        TaskRequest::DeadLetters(after) => listing = replica.dead_letters(range, after)?,
        TaskRequest::Get(id) => listing
            .tasks
            .extend(replica.stored_task(id)?.map(|(task, _)| task)),
        TaskRequest::Settle(task, settlement) => {
            replica
                .tasks()
                .stage_settlement(task, settlement, (now_ms, delay_min_ms))?;
        }
    }
    let mut reply = [DONE, &encode(&listing)].concat();
    if with_identities {
        let tasks = listing.tasks.iter();
        let lineages = tasks.map(|task| replica.tasks().identity(task.version.id));
        reply.extend(encode(&lineages.collect::<Result<Vec<_>, _>>()?));
    }
    Ok(reply)
}

/// The reply to a request for the task counts of a range.
pub(crate) fn census(replica: &mut Replica, request: &Request) -> Result<Vec<u8>, Refusal> {
    Ok([DONE, &encode(&replica.tasks().census(request.range)?)].concat())
}

/// Stages the changes of an encoded cleanup step, and returns its reply.
pub(crate) fn clean_up(
    replica: &mut Replica,
    request: &Request,
    step: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let step = decode(step).ok_or(Refusal::BadRows)?;
    let answer = replica
        .tasks()
        .stage_cleanup(request.range, &step, request.now_ms)?;
    Ok([DONE, &answer].concat())
}

/// Decodes the answer in a vnode's reply to a task request.
#[doc(hidden)]
pub fn answer_of<T: Decode<()>>(reply: &[u8]) -> Result<T, Failure> {
    let answer = reply.strip_prefix(DONE).and_then(decode);
    answer.ok_or_else(|| Failure::of_answer(reply))
}

/// Decodes the listing in a vnode's reply.
pub fn listing_of(answer: &[u8]) -> Result<Listing, Failure> {
    answer_of(answer)
}

/// A task's identity, and the span that it continues.
#[doc(hidden)]
pub type Lineage = (u64, Option<EncodedContext>);

/// Decodes a list of tasks and their lineages. There are none unless the request asked for them,
/// and the vnode's node supports that.
#[doc(hidden)]
pub fn identified_listing_of(answer: &[u8]) -> Result<(Listing, Vec<Option<Lineage>>), Failure> {
    match answer.strip_prefix(DONE).and_then(decode) {
        Some(both) => Ok(both),
        None => Ok((listing_of(answer)?, Vec::new())),
    }
}
