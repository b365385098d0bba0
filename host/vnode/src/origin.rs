//! Handles commits and replies for the commands that the host itself starts or reruns: timers,
//! messages, the calls of workflows, blocking commands and the reads of live queries. The handling
//! depends on the command's [`Trigger`].
//!
//! These commands are routed, queued and replicated like a client's command.

use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_protocol::resp::write;
use vnode_replica::history::Source;
use vnode_replica::tasks::{Cause, Kind, Receipt, Ticket};
use vnode_replica::{Replica, ReplicaError, Watcher};
use vnode_wasm::{Refusal, VnodeState};

use crate::failure::Failure;
#[doc(hidden)]
pub use crate::op::Trigger;
#[doc(hidden)]
pub use crate::op::codec::Annotated;
pub use crate::op::legacy::{Origin, timeout_of_wait};

impl Trigger {
    /// Checks whether the command must be skipped, because it has already run or its task has
    /// changed. If so, returns its reply. `hash` is the hash of the command's first key, and
    /// `begun_ms` the time at which the command was sent.
    pub(crate) fn earlier_reply(
        self,
        replica: &mut Replica,
        (hash, begun_ms): (u64, u64),
    ) -> Result<Option<Vec<u8>>, Failure> {
        Ok(match self {
            Trigger::Waiter(_) | Trigger::Query(_) | Trigger::Message(None, _) => None,
            Trigger::Task(task) if replica.tasks().must_keep(task.id)? => {
                return Err(Failure::NotActive("a backup has paused messages".into()));
            }
            Trigger::Task(task) => (!replica.has_task(task)?).then(|| encode_receipt(&Ok(()))),
            Trigger::Message(..)
            | Trigger::Step(..)
            | Trigger::Child(..)
            | Trigger::Withdrawal(_)
                if (replica.agenda().node()).is_some_and(|node| node.is_stale(begun_ms)) =>
            {
                let why = "the delivery attempt is too old; check the clocks if this continues";
                return Err(Failure::NotActive(why.into()));
            }
            Trigger::Message(Some(ticket), _) => replica
                .earlier_receipt(hash, &ticket)?
                .as_ref()
                .map(encode_receipt),
            Trigger::Step(ticket, _) | Trigger::Child(ticket, ..) => replica
                .tasks()
                .earlier_receipt(hash, &ticket)?
                .map(encode_result),
            Trigger::Withdrawal(ticket) => {
                let reply = replica.tasks().earlier_receipt(hash, &ticket)?;
                Some(encode_result(reply.ok_or_else(|| Failure::Refused {
                    code: "CANCELLED".into(),
                    message: "the workflow was cancelled".into(),
                })?))
            }
        })
    }

    /// Finishes a successful command. Adds any bookkeeping writes, such as a message receipt, to
    /// the command's commit, and replaces the command's reply. Returns false for a blocking command
    /// that must wait.
    pub(crate) fn conclude(
        self,
        state: &mut VnodeState,
        (hash, now_ms): (u64, u64),
        args: &[&[u8]],
        reply: &mut Vec<u8>,
    ) -> Result<bool, Refusal> {
        // A start replies false if the workflow already exists. An existing workflow must not
        // inherit any rights.
        if let (Trigger::Child(.., ancestor), [id, ..], b"#t\r\n") = (self, args, &**reply) {
            state.effects().pass_on_rights(id, ancestor)?;
        }
        match self {
            Trigger::Query(_) => return Ok(true),
            Trigger::Waiter(watcher) => {
                let Some(waits) = begin_wait(state, watcher) else {
                    return Ok(true);
                };
                *reply = waits;
                return Ok(false);
            }
            Trigger::Task(task) => state.complete_task(task),
            Trigger::Message(None, None) | Trigger::Withdrawal(_) => {}
            Trigger::Message(Some(Ticket { stream, nonce, .. }), None) => {
                state.effects().set_cause(Cause::of_message(stream, nonce));
            }
            Trigger::Message(_, Some(cause))
            | Trigger::Step(_, cause)
            | Trigger::Child(_, cause, _) => {
                state.effects().set_cause(cause);
            }
        }
        *reply = self.stage_receipt(
            state.replica_mut(),
            (hash, now_ms),
            Ok(std::mem::take(reply)),
        )?;
        Ok(true)
    }

    /// Whether a task runs the command, and so must be told of the guest's failure in a receipt.
    pub(crate) fn is_of_task(self) -> bool {
        !matches!(self, Trigger::Waiter(_) | Trigger::Query(_))
    }

    /// Whether the command's reply is sent back as the only element of an array.
    pub(crate) fn wraps_reply(self) -> bool {
        matches!(self, Trigger::Step(..) | Trigger::Child(..))
    }

    /// The source under which the history lists the command.
    pub(crate) fn source(self) -> Source {
        match self {
            Trigger::Waiter(_) | Trigger::Query(_) => Source::Client,
            Trigger::Task(task) if task.id.kind == Kind::Timer => Source::Timer,
            Trigger::Task(_) => Source::Response,
            Trigger::Message(..) => Source::Message,
            Trigger::Step(..) | Trigger::Child(..) | Trigger::Withdrawal(_) => Source::Workflow,
        }
    }

    /// Stages the receipt of a task's command, if a duplicate could arrive. Returns it as a reply.
    pub(crate) fn stage_receipt(
        self,
        replica: &mut Replica,
        (hash, now_ms): (u64, u64),
        result: Result<Vec<u8>, String>,
    ) -> Result<Vec<u8>, ReplicaError> {
        if let Trigger::Step(ticket, _) | Trigger::Child(ticket, ..) | Trigger::Withdrawal(ticket) =
            self
        {
            replica
                .tasks()
                .stage_receipt((hash, &ticket), &result, now_ms)?;
            return Ok(encode_result(result));
        }
        let receipt = result.map(drop);
        if let Trigger::Message(Some(ticket), _) = self {
            replica.stage_receipt((hash, &ticket), &receipt, now_ms)?;
        }
        Ok(encode_receipt(&receipt))
    }
}

/// If the command that has just run must wait: undoes it, and returns the reply that says so.
pub(crate) fn begin_wait(state: &mut VnodeState, watcher: Watcher) -> Option<Vec<u8>> {
    let args = state.effects().take_wait_args();
    Some(Annotated::Waits(state.begin_wait_for(watcher)?, args).encode())
}

/// Encodes a receipt as a reply. The reply is never a RESP error, because an error would mean that
/// the outcome is unknown.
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

/// The reply to a workflow's call is an array of one element: the command's reply or error.
const RESULT: &[u8] = b"*1\r\n";

fn encode_result(result: Result<Vec<u8>, String>) -> Vec<u8> {
    let mut reply = RESULT.to_vec();
    match result {
        Ok(value) => reply.extend(value),
        Err(error) => write::error(&mut reply, &error, ""),
    }
    reply
}

/// Like [`receipt_of`], for a workflow's call. The result is one RESP value, which may be an error.
#[doc(hidden)]
pub fn result_of(reply: &[u8]) -> Result<&[u8], Failure> {
    reply
        .strip_prefix(RESULT)
        .ok_or_else(|| Failure::of_answer(reply))
}
