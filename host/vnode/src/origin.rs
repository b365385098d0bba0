//! Labels timers, messages and blocking commands with their origin, and encodes their replies.
//!
//! The host starts or reruns these commands itself. They are routed, queued and replicated like a
//! client's command. The encoded [`Origin`] replaces the command's name, which the vnode does not
//! need because a request also carries the command number.

use bincode::{Decode, Encode};
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_protocol::resp::write;
use vnode_replica::tasks::{Cause, Receipt, TaskVersion, Ticket};
use vnode_ring::strong::{decode, encode};
use vnode_wasm::{Refusal, VnodeState};

use crate::Vnode;
use crate::args::CommandArgs;
use crate::failure::Failure;
use crate::request::{Replies, Request};

/// The first byte of an encoded [`Origin`]. No command name starts with this byte.
const MARK: u8 = 0xff;
/// The prefix of the reply to a blocking command that must wait. No valid RESP simple string starts
/// with these bytes.
const WAITS: &[u8] = b"+\r";

/// Why a command runs. Variant order is wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Origin {
    /// A client sent the command, and the client can be blocked if the command has to wait.
    Waiter,
    /// The command runs a task that is stored under the command's own tag, so one commit applies
    /// the writes and completes the task. The reply is a [`Receipt`].
    Task(TaskVersion),
    /// The command delivers a message. The [`Ticket`] deduplicates deliveries; without it the
    /// command may run more than once. The reply is a [`Receipt`].
    Message(Option<Ticket>),
}

impl Origin {
    /// Builds the argument list of a command with this origin.
    pub fn words<'a>(self, args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
        marked(&encode(&self), args)
    }

    /// Like [`words`](Self::words), and appends a message's `cause` to the origin. Needs feature
    /// level 3.
    #[doc(hidden)]
    pub fn caused_words<'a>(
        self,
        cause: Cause,
        args: impl Iterator<Item = &'a [u8]>,
    ) -> CommandArgs {
        marked(&encode(&(self, cause.0)), args)
    }

    /// The origin of a command; `None` for an ordinary one.
    #[inline]
    pub(crate) fn of(request: &Request) -> Option<Origin> {
        Origin::with_cause(request).map(|(origin, _)| origin)
    }

    /// Decodes a command's origin. For a message, also returns the [`Cause`] that is recorded with
    /// the command's effects.
    #[inline]
    pub(crate) fn with_cause(request: &Request) -> Option<(Origin, Option<Cause>)> {
        Origin::parse(request.words.get(0).strip_prefix(&[MARK])?)
    }

    fn parse(bytes: &[u8]) -> Option<(Origin, Option<Cause>)> {
        match decode(bytes) {
            Some(origin @ Origin::Message(Some(Ticket { stream, nonce, .. }))) => {
                Some((origin, Some(Cause::of_message(stream, nonce))))
            }
            Some(origin) => Some((origin, None)),
            None => decode(bytes).map(|(origin, id)| (origin, Some(Cause(id)))),
        }
    }

    /// Finishes a successful command with this origin: adds the origin's bookkeeping to the
    /// command's commit, and replaces the command's reply. Returns false for a blocking command
    /// that must wait.
    pub(crate) fn conclude(
        self,
        state: &mut VnodeState,
        (hash, now_ms): (u64, u64),
        cause: Option<Cause>,
        reply: &mut Vec<u8>,
    ) -> Result<bool, Refusal> {
        if let Some(cause) = cause {
            state.set_cause(cause);
        }
        match self {
            Origin::Waiter => {
                let timeout_ms = state.begin_wait();
                if let Some(timeout_ms) = timeout_ms {
                    *reply = [WAITS, &timeout_ms.to_le_bytes()].concat();
                }
                return Ok(timeout_ms.is_none());
            }
            Origin::Task(task) => state.complete_task(task),
            Origin::Message(None) => {}
            Origin::Message(Some(ticket)) => {
                let replica = state.replica_mut();
                replica.stage_receipt((hash, &ticket), &Ok(()), now_ms)?;
            }
        }
        *reply = encode_receipt(&Ok(()));
        Ok(true)
    }
}

fn marked<'a>(origin: &[u8], args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
    let name = [&[MARK], origin].concat();
    let mut words = vec![name.as_slice()];
    for arg in args {
        words.push(arg);
    }
    CommandArgs::copy(words)
}

/// Returns the timeout if `reply` indicates that a blocking command must wait.
pub fn timeout_of_wait(reply: &[u8]) -> Option<u64> {
    let timeout_ms = reply.strip_prefix(WAITS)?.try_into().ok()?;
    Some(u64::from_le_bytes(timeout_ms))
}

/// Encodes a receipt. It is never a RESP error, because errors mean that the outcome is unknown.
fn encode_receipt(receipt: &Receipt) -> Vec<u8> {
    let mut reply = Vec::new();
    match receipt {
        Ok(()) => write::ok(&mut reply),
        Err(why) => write::bulk(&mut reply, why.as_bytes()),
    }
    reply
}

/// Decodes the receipt in the reply to a task's command. An error means that the task's outcome is
/// unknown.
pub fn receipt_of(reply: &[u8]) -> Result<Receipt, Failure> {
    match Value::parse(reply, &ReplyLimits::default()) {
        Ok(Value::Simple(_)) => Ok(Ok(())),
        Ok(Value::Bulk(why)) => Ok(Err(String::from_utf8_lossy(&why).into_owned())),
        _ => Err(Failure::of_answer(reply)),
    }
}

impl Vnode {
    /// Checks whether a task's command must be skipped, because it has already run or its task has
    /// changed. If so, returns the receipt to send as the reply. Returns `None` if the command may
    /// run.
    pub(crate) fn earlier_receipt(
        &mut self,
        request: &Request,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let (Some(origin), Some(replica)) = (Origin::of(request), self.replica()) else {
            return Ok(None);
        };
        let receipt = match origin {
            Origin::Waiter | Origin::Message(None) => None,
            Origin::Task(task) => (!replica.has_task(task)?).then_some(Ok(())),
            Origin::Message(Some(ticket)) => replica.earlier_receipt(request.hash, &ticket)?,
        };
        Ok(receipt.as_ref().map(encode_receipt))
    }

    /// Replies with an error receipt if the guest refused or failed a task's command. For any other
    /// request or failure, returns the request without replying.
    pub(crate) fn reject_task(
        &mut self,
        request: Box<Request>,
        failure: &Failure,
        replies: &mut Replies,
    ) -> Option<Box<Request>> {
        let ticket = match Origin::of(&request).filter(|_| failure.is_of_guest()) {
            None | Some(Origin::Waiter) => return Some(request),
            Some(Origin::Task(_)) => None,
            Some(Origin::Message(ticket)) => ticket,
        };
        let receipt = Err(format!("{} {failure}", failure.code()));
        let stored = ticket.map(|ticket| {
            let of = (request.hash, &ticket);
            self.commit_staged(|replica| Ok(replica.stage_receipt(of, &receipt, request.now_ms)?))
        });
        match stored.transpose() {
            Ok(_) => replies.answer(request.reply_to, None, false, &encode_receipt(&receipt)),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_identity_is_appended_so_that_older_releases_can_decode_the_origin() {
        let (origin, words) = (
            Origin::Message(None),
            Origin::Message(None).caused_words(Cause(7), [].into_iter()),
        );
        assert_eq!(words.get(0), [MARK, 2, 0, 7]);
        assert_eq!(Origin::parse(&[2, 0]), Some((origin, None)));
        let cause = Some(Cause(7));
        assert_eq!(Origin::parse(&[2, 0, 7]), Some((origin, cause)));
    }
}
