//! The work that a vnode does on the [`BlockingPool`] instead of an executor.

use tokio::sync::oneshot;
use vnode::failure::Failure;
use vnode::request::{Given, Request};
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
