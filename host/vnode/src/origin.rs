//! Handles commits and replies for the commands that the host itself starts or reruns: timers,
//! messages and blocking commands. The handling depends on the command's [`Origin`].
//!
//! These commands are routed, queued and replicated like a client's command.

use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_protocol::resp::write;
use vnode_replica::Replica;
use vnode_replica::tasks::{Cause, Receipt};
use vnode_wasm::{Refusal, VnodeState};

use crate::failure::Failure;
pub use crate::op::Origin;
pub use crate::op::codec::timeout_of_wait;
use crate::op::codec::wait_reply;

impl Origin {
    /// Checks whether the command must be skipped, because it has already run or its task has
    /// changed. If so, returns the receipt to report instead. `hash` is the hash of the command's
    /// first key, and `begun_ms` the time at which the command was sent.
    pub(crate) fn earlier_receipt(
        self,
        replica: &mut Replica,
        (hash, begun_ms): (u64, u64),
    ) -> Result<Option<Receipt>, Failure> {
        Ok(match self {
            Origin::Waiter | Origin::Message(None) => None,
            Origin::Task(task) => (!replica.has_task(task)?).then_some(Ok(())),
            Origin::Message(Some(_)) if replica.is_stale(begun_ms) => {
                let why = "the delivery attempt is too old; check the clocks if this continues";
                return Err(Failure::NotActive(why.into()));
            }
            Origin::Message(Some(ticket)) => replica.earlier_receipt(hash, &ticket)?,
        })
    }

    /// Finishes a successful command according to its `Origin`. Adds any bookkeeping writes, such
    /// as a message receipt, to the command's commit, and replaces the command's reply. Returns
    /// false for a blocking command that must wait.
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
                    *reply = wait_reply(timeout_ms);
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

/// Encodes a receipt as a reply. The reply is never a RESP error, because an error would mean that
/// the outcome is unknown.
pub(crate) fn encode_receipt(receipt: &Receipt) -> Vec<u8> {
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
