//! The decoded operation of a [`Request`](crate::request::Request). Its arguments stay in the read
//! buffer. Only [`codec`] and [`legacy`] depend on how a request encodes its operation.

pub(crate) mod codec;
pub(crate) mod legacy;

use bincode::{Decode, Encode};
use vnode_replica::Watcher;
use vnode_replica::tasks::{Cause, TaskVersion, Ticket};
use vnode_workflow::Ancestor;

use self::codec::{Digests, EncodedOrigin, EncodedTransaction, Rows};

/// The operation that a request asks a vnode to perform.
#[derive(Clone, Copy)]
pub(crate) enum Op<'a> {
    /// Runs guest code.
    Invoke(Invocation<'a>),
    /// Starts the quorum read for an invocation. After the read, the request is queued again as
    /// [`Op::Invoke`].
    Look(Invocation<'a>),
    Read(ReplicaRead<'a>),
    Write(ReplicaWrite<'a>),
    Serial(Serial<'a>),
    /// An encoded request from the primary of a strong range.
    Replicate(&'a [u8]),
    /// An encoded [`Event`](crate::strong::Event) from the vnode's own node.
    Event(&'a [u8]),
}

/// A call of the guest on behalf of a client or a task.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) body: Body<'a>,
    pub(crate) origin: Option<EncodedOrigin<'a>>,
    /// Whether the request's id is derived from an idempotency token.
    pub(crate) has_token: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Body<'a> {
    /// The command that the request names, with the request's arguments.
    Command,
    Transaction(EncodedTransaction<'a>),
    /// An encoded claim and [`Visit`](crate::atomic::Visit).
    Visit(&'a [u8]),
}

/// A read request from another replica. An empty cursor requests the first page.
#[derive(Clone, Copy)]
pub(crate) enum ReplicaRead<'a> {
    Fetch(Digests<'a>),
    Page {
        cursor: &'a [u8],
    },
    /// Reads the leaves of the hash tree. `root` is the requester's root hash, if it has sent one.
    Leaves {
        root: Option<u64>,
    },
    /// Reads one page of a hash tree leaf. `leaf` is `None` if the request's leaf index is
    /// malformed.
    Leaf {
        cursor: &'a [u8],
        leaf: Option<u16>,
    },
    /// A request for one page of tombstones. `before_ms` is `None` if that argument is malformed.
    Tombstones {
        cursor: &'a [u8],
        before_ms: Option<u64>,
    },
    /// An encoded, read-only [`BackupRequest`](crate::backup::BackupRequest).
    Backup(&'a [u8]),
}

/// A write request that comes from causal replication, handoff or tombstone GC.
#[derive(Clone, Copy)]
pub(crate) enum ReplicaWrite<'a> {
    Merge(Rows<'a>),
    Forget(Digests<'a>),
    Reap(Digests<'a>),
}

/// A request that runs no guest code, but is ordered and replicated like a command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serial<'a> {
    /// Reserves an idempotency token and stores `reply` for it. If the token already has a stored
    /// reply, that reply is returned instead.
    Claim {
        reply: &'a [u8],
        is_sensitive: bool,
    },
    Watch {
        key: &'a [u8],
    },
    /// An encoded [`TaskRequest`](crate::tasks::TaskRequest), and the minimum delay in milliseconds
    /// until the next attempt of a task that has failed.
    Tasks(&'a [u8], Option<u64>),
    /// Like `Tasks`, and appends the identity of each task to the listing.
    IdentifiedTasks(&'a [u8]),
    /// Counts the range's tasks.
    Census,
    /// An encoded [`CleanupStep`](vnode_replica::tasks::CleanupStep).
    Cleanup(&'a [u8]),
    /// An encoded [`BackupRequest`](crate::backup::BackupRequest).
    Backup(&'a [u8]),
    /// An encoded [`FileRequest`](vnode_replica::files::FileRequest). It needs feature level 4.
    Files(&'a [u8]),
    /// An encoded [`HistoryRequest`](crate::history::HistoryRequest).
    History(&'a [u8]),
    /// An encoded claim and [`Control`](crate::atomic::Control).
    Atomic(&'a [u8]),
    /// A hash and an [`EntityRequest`](vnode_replica::entities::EntityRequest), encoded.
    Entities(&'a [u8]),
}

impl Op<'_> {
    /// Whether the request scans rows instead of looking up specific keys.
    pub(crate) fn scans(&self) -> bool {
        match self {
            Op::Read(read) => !matches!(read, ReplicaRead::Fetch(_)),
            Op::Serial(serial) => !matches!(
                serial,
                Serial::Claim { .. } | Serial::Watch { .. } | Serial::Atomic(_)
            ),
            _ => false,
        }
    }
}

impl Invocation<'_> {
    /// Whether this is a single command that has neither a [`Trigger`] nor an idempotency token.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self.body, Body::Command) && self.origin.is_none() && !self.has_token
    }

    /// The node of the client, if the command may block it and is otherwise plain.
    #[inline]
    pub(crate) fn waiter(&self) -> Option<Watcher> {
        match self.origin?.decode()? {
            Trigger::Waiter(watcher) if !self.has_token => Some(watcher),
            _ => None,
        }
    }
}

/// Why the host starts or reruns a command. The order of the variants is part of the wire format.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Trigger {
    /// A client of the given node sent the command, and can be blocked if it has to wait.
    Waiter(Watcher),
    /// A task under the command's own tag, which the command's commit completes.
    Task(TaskVersion),
    /// A message, with the identity from which the command's own tasks derive.
    Message(Option<Ticket>, Option<Cause>),
    /// A workflow's call. It is deduplicated like a message, but its receipt has the command's
    /// reply.
    Step(Ticket, Cause),
    /// A read of a live query. The vnode reports the tag's next change to the node, and says
    /// whether the reply may be shared between users.
    Query(Watcher),
    /// Withdraws a workflow's call. It gets the call's reply if that has been applied, and
    /// otherwise stores a receipt with which the call fails. It needs feature level 4.
    Withdrawal(Ticket),
    /// Like [`Trigger::Step`], for the start of a workflow that keeps the rights of an ancestor.
    /// It needs feature level 4.
    Child(Ticket, Cause, Ancestor),
}

/// Commands that commit together.
///
/// If a watched key has changed, no command runs and the reply is nil. Otherwise the reply is an
/// array with one element for each command: its error, or an array of the replies of its
/// [calls](vnode_protocol::descriptor::CommandSpec::calls). A command that fails has no effect, and
/// the other commands still run.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Transaction {
    /// The keys that must be unchanged, each with the watch version that [`Work::Watch`] returned
    /// for it.
    ///
    /// [`Work::Watch`]: crate::request::Work::Watch
    pub watched: Vec<(Vec<u8>, Vec<u8>)>,
    /// Each command's name, as declared in the descriptor, and its arguments.
    pub commands: Vec<(String, Vec<Vec<u8>>)>,
}
