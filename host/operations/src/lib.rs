//! Carries out the operations of a procedure: fetches, streamed bodies and sleeps. The contract is
//! wit/operations.wit.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! [`Operations`] holds what one procedure has open. It spawns nothing, so dropping it aborts
//! everything. `action` decodes an operation, `bodies` tracks who holds each `body`, and `fetch`
//! and `exchange` connect bodies to an endpoint and to the procedure's own client. `form` splits a
//! body into its parts.

mod action;
mod batches;
mod bodies;
mod body;
mod exchange;
mod fetch;
mod form;
mod operations;

use futures_util::future::BoxFuture;
use vnode_files::{Files, NewFile, Repetition};
use vnode_outbound::{Error, Policy, Request, Response};
use vnode_protocol::app::request_options::RequestOptions;

pub use self::exchange::{Exchange, Streamed};
pub use self::form::Form;
pub use self::operations::Operations;

/// What operations need from the node.
pub trait Host: Sync {
    /// What the procedure's service may reach.
    fn policy(&self) -> &dyn Policy;

    /// Sends a request within the service's limits.
    fn fetch(
        &self,
        request: Request,
        options: RequestOptions,
    ) -> BoxFuture<'_, Result<Response, Error>>;

    /// The number of the attempt, if the procedure is a workflow's step, and otherwise 1.
    fn attempt(&self) -> u32;

    /// The service's files, which the procedure is about to change if it `writes`.
    fn files(&self, writes: bool) -> Result<Files, Error>;

    /// The unguessable part of the id of an owner's next file. A client's retry gets the same.
    fn file_token(&self, owner: &str) -> Result<Vec<u8>, Error>;

    /// What may try to store this file, the procedure's next, once more.
    #[doc(hidden)]
    fn file_repetition(&self, _file: &NewFile) -> Repetition {
        Repetition::None
    }

    /// The time in milliseconds since 1970.
    fn now_ms(&self) -> u64;
}
