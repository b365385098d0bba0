//! The work that a vnode does on the [`BlockingPool`] instead of an executor.

use tokio::sync::oneshot;
use vnode::failure::Failure;
use vnode::request::{Given, Request};
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_wasm::TypedCommand;

pub use crate::executor::pool::{BlockingPool, PoolJob};

/// A request for one page of a coverage command.
pub struct PageRequest {
    /// The command.
    pub command: TypedCommand,
    /// The cursor at which the page starts.
    pub cursor: Option<Vec<u8>>,
    /// The channel that receives the page.
    pub reply: oneshot::Sender<Result<Given, Failure>>,
}

impl PageRequest {
    /// Sends the answer, after the confirmation if there is one. The client may have gone by then.
    pub(crate) fn answer(
        self,
        answer: Result<Given, Failure>,
        confirmation: Option<oneshot::Receiver<Vec<u8>>>,
    ) {
        let Some(confirmation) = confirmation else {
            return drop(self.reply.send(answer));
        };
        tokio::task::spawn_local(async move {
            drop(self.reply.send(confirmed(confirmation).await.and(answer)));
        });
    }
}

/// Waits for the confirmation of the data that a page has read or written; see `Vnode::confirm`.
pub(crate) async fn confirmed(confirmation: oneshot::Receiver<Vec<u8>>) -> Result<(), Failure> {
    // The page may have committed writes on this node, so it must not be retried on another.
    let stopped = "this node stopped before the command's data was durable";
    let outcome = confirmation
        .await
        .map_err(|_| Failure::NoReplicas(stopped.into()))?;
    match Value::parse(&outcome, &ReplyLimits::default()) {
        Ok(Value::Error { code, message }) => Err(Failure::Elsewhere { code, message }),
        _ => Ok(()),
    }
}

/// The work of a job on the blocking pool.
pub enum Work {
    /// Run these commands, each with the guest's full time budget. Commands that have not started
    /// when the job's time is up are requeued.
    Commands(Vec<Box<Request>>),
    /// Run one page of a coverage command.
    Page(Box<PageRequest>),
}

/// The former name of [`PoolJob`], kept for compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `PoolJob`")]
pub type Loan = PoolJob;
