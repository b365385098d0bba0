//! The commands of procedures that the host answers in place of the guest. A higher crate serves
//! them.

use futures_util::future::BoxFuture;
use vnode::failure::Failure;

/// `SESSION.REVOKE id` revokes a user's tokens. The procedure's own calls serve it.
pub(crate) const REVOKE: &str = "SESSION.REVOKE";

/// One of those commands. A guest's own command of the same name has priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostCommand {
    /// `ENTITY.LIST prefix cursor limit`: a page of keys.
    List,
    /// `JOB.START prefix command [arg ...]`: the new job.
    StartJob,
    /// `JOB.SHOW id`: the job.
    ShowJob,
    /// `JOB.CANCEL id`: the job.
    CancelJob,
    /// `INDEX.READY name`: fails with `INDEXING` unless the index is complete.
    Ready,
    /// `INDEX.SYNC key`: whether the entity's writes have reached the shared indexes in time.
    Sync,
}

impl HostCommand {
    pub(crate) fn named(name: &str) -> Option<HostCommand> {
        Some(match name {
            "ENTITY.LIST" => HostCommand::List,
            "JOB.START" => HostCommand::StartJob,
            "JOB.SHOW" => HostCommand::ShowJob,
            "JOB.CANCEL" => HostCommand::CancelJob,
            "INDEX.READY" => HostCommand::Ready,
            "INDEX.SYNC" => HostCommand::Sync,
            _ => return None,
        })
    }
}

/// A procedure's call of a [`HostCommand`].
pub struct HostCall {
    /// The command.
    pub command: HostCommand,
    /// The index of the procedure's service.
    pub service: u16,
    /// The arguments after the name.
    pub args: Vec<Vec<u8>>,
    /// The procedure's user.
    pub caller: Option<String>,
    /// The id for a new job. It is the same when a client retries with an idempotency key.
    pub id: u64,
}

/// Answers a call with JSON.
pub type Handler =
    Box<dyn Fn(HostCall) -> BoxFuture<'static, Result<String, Failure>> + Send + Sync>;
