//! Requests to a vnode, and their replies.

pub(crate) mod replies;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode_replica::tasks::Publication;
use vnode_ring::quorum::Quorum;
use vnode_ring::{PartitionId, Role};
use vnode_store::Commit;
use vnode_wasm::{CoveragePage, Placement};

use crate::args::CommandArgs;
use crate::spans::Subject;
use crate::trace::Trace;

use self::replies::Exchange;

pub use self::replies::{HeldReplies, Looked, Replies, Reply, Written};

/// A command's replica count, quorums and timeout. The names follow Riak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consistency {
    /// The number of replicas of each key.
    pub n: u8,
    /// The number of replicas that a read waits for.
    pub r: u8,
    /// The number of replicas that a write waits for.
    pub w: u8,
    /// How many of the `r` replicas must be owners rather than fallbacks.
    pub pr: u8,
    /// How many of the `w` replicas must be owners rather than fallbacks.
    pub pw: u8,
    /// How many of the `w` replicas must have the write on disk, regardless of the `sync` setting.
    pub dw: u8,
    /// The number of distinct nodes that must reply. 0 selects the default: `r` nodes for a read
    /// and `w` nodes for a write, or all reachable nodes if there are fewer.
    pub node_confirms: u8,
    /// The request timeout, in milliseconds.
    pub timeout_ms: u32,
}

impl Consistency {
    /// Consistency settings for a single replica, with `within` as the timeout.
    pub fn single(within: Duration) -> Consistency {
        Consistency {
            n: 1,
            r: 1,
            w: 1,
            pr: 0,
            pw: 0,
            dw: 0,
            node_confirms: 0,
            timeout_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
        }
    }

    /// The request timeout.
    pub fn within(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    /// The write quorum.
    pub fn of_write(&self) -> Quorum {
        Quorum {
            n: self.n,
            need: self.w,
            primaries: self.pw,
            durable: self.dw,
            nodes: self.node_confirms,
            spread: self.node_confirms == 0,
        }
    }

    /// The read quorum.
    pub fn of_read(&self) -> Quorum {
        Quorum {
            n: self.n,
            need: self.r,
            primaries: self.pr,
            durable: 0,
            nodes: self.node_confirms,
            spread: self.node_confirms == 0,
        }
    }

    /// The largest of `r`, `pr` and `node_confirms`.
    #[doc(hidden)]
    #[inline]
    pub fn read_quorum(&self) -> u8 {
        self.r.max(self.pr).max(self.node_confirms)
    }

    /// Whether a write must reach several owners, disks or nodes.
    #[doc(hidden)]
    #[inline]
    pub fn has_strict_writes(&self) -> bool {
        self.pw.max(self.dw).max(self.node_confirms) > 1
    }

    /// The write quorum as text, such as `w=2 pw=1`.
    pub fn write_words(&self) -> String {
        words(&[
            ("w", self.w),
            ("pw", self.pw),
            ("dw", self.dw),
            ("node_confirms", self.node_confirms),
        ])
    }

    /// The read quorum as text, such as `r=2 pr=1`.
    pub fn read_words(&self) -> String {
        words(&[
            ("r", self.r),
            ("pr", self.pr),
            ("node_confirms", self.node_confirms),
        ])
    }

    /// Whether a read needs digests from replicas other than the coordinating one.
    pub fn looks(&self) -> bool {
        self.n > 1 && (self.r > 1 || self.pr > 1 || self.node_confirms > 1)
    }
}

fn words(parts: &[(&str, u8)]) -> String {
    let named = parts.iter().filter(|(_, count)| *count > 0);
    let named: Vec<String> = named
        .map(|(name, count)| format!("{name}={count}"))
        .collect();
    named.join(" ")
}

/// The kind of a request to a vnode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Runs the command and replicates its writes.
    Command,
    /// Runs the command without replicating its writes, because every replica runs the command
    /// itself.
    Each,
    /// Starts a command's quorum read by reading the local digests of the command's keys.
    Look,
    /// Merges objects. Arguments: the rows of a [`Batch`](vnode_store::Batch), and optionally their
    /// [checksum](crate::replica::page_checksum).
    Merge,
    /// Returns the objects under some keys. Arguments: pairs of a key and the requester's digest
    /// ([`Held`]). If the number of arguments is odd, the last one is a [query](crate::tag::query)
    /// for tag digests.
    Fetch,
    /// Returns the next page of rows, from all ranges. Argument: the cursor, empty at first. See
    /// [`page`](crate::replica::page).
    Page,
    /// Removes rows that still have the given digests. Arguments: pairs as in [`Work::Fetch`].
    Forget,
    /// Returns the leaves of the range's hash tree. Optional argument: the requester's root. See
    /// [`leaves`](crate::replica::leaves).
    Leaves,
    /// Lists the next rows of one leaf of the range's hash tree. Arguments: the cursor, empty at
    /// first, and the leaf number (u16). See [`listed`](crate::replica::listed).
    Leaf,
    /// Lists the range's next tombstones that were written before a given time. Arguments: the
    /// cursor, empty at first, and the wall-clock time (milliseconds, u64). See
    /// [`listed`](crate::replica::listed).
    Tombstones,
    /// Tombstone GC: removes tombstones that are no longer needed. Arguments: pairs as in
    /// [`Work::Fetch`].
    Reap,
    /// Runs the command at most once. If a request with the same id has already run, returns the
    /// stored reply of that request.
    Once,
    /// Reserves an idempotency token: stores the argument as the reply for this request id, unless
    /// a reply is already stored. Returns the stored reply.
    Claim,
    /// Serves a request from the primary of a strong range. Argument: a
    /// [`vnode_ring::strong::Request`].
    Replicate,
    /// Delivers an event from the vnode's own node. Argument: an [`Event`](crate::strong::Event).
    Notify,
    /// Serves a task request. Argument: a [`TaskRequest`](crate::tasks::TaskRequest).
    Tasks,
    /// Returns the version of a key that `WATCH` compares, for a
    /// [`Transaction`](crate::transaction::Transaction). Argument: the key.
    Watch,
    /// Serves a backup request for the range. Argument: a
    /// [`BackupRequest`](crate::backup::BackupRequest).
    Backup,
    /// Like [`Work::Backup`], but read-only, and served by the specific replica that it is sent to.
    Rows,
}

impl Work {
    /// Whether the request is read-only and needs no guest.
    pub fn only_shows(self) -> bool {
        match self {
            Work::Fetch | Work::Page | Work::Leaves | Work::Leaf | Work::Tombstones => true,
            Work::Command | Work::Each | Work::Look => false,
            Work::Merge | Work::Forget | Work::Reap => false,
            Work::Once | Work::Claim | Work::Replicate | Work::Notify | Work::Tasks => false,
            Work::Watch | Work::Backup => false,
            Work::Rows => true,
        }
    }

    /// Whether the request is background work that scans many rows, rather than reading specific
    /// keys.
    pub fn scans(self) -> bool {
        match self {
            Work::Page | Work::Leaves | Work::Leaf | Work::Tombstones => true,
            Work::Tasks | Work::Backup | Work::Rows => true,
            Work::Forget | Work::Reap => false,
            Work::Command | Work::Each | Work::Once | Work::Claim | Work::Watch => false,
            Work::Look | Work::Merge | Work::Fetch | Work::Replicate | Work::Notify => false,
        }
    }

    /// Whether the request belongs to the replication protocol of strong services, which has its
    /// own limit on messages in flight.
    pub fn is_protocol(self) -> bool {
        matches!(self, Work::Replicate | Work::Notify)
    }

    /// Whether the request is idempotent.
    pub fn may_repeat(self) -> bool {
        !self.is_named()
    }

    /// Whether the request may add rows.
    pub fn brings(self) -> bool {
        self.runs() || self == Work::Merge
    }

    /// Whether the request refers to one of the guest's commands.
    pub fn is_named(self) -> bool {
        matches!(self, Work::Command | Work::Each | Work::Once | Work::Look)
    }

    /// Whether the request must be run in order with the commands. Only such requests may call the
    /// guest.
    pub fn runs(self) -> bool {
        matches!(
            self,
            Work::Command
                | Work::Each
                | Work::Once
                | Work::Claim
                | Work::Tasks
                | Work::Watch
                | Work::Backup
        )
    }
}

/// The requester's digest of a key, as sent in a [`Work::Fetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Hash prefix of the key.
    pub hash: u64,
    /// Digest of the object; 0 if there is none.
    pub digest: u64,
}

impl Held {
    /// Encodes the hash and digest as one argument.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.hash) << 64 | u128::from(self.digest)).to_le_bytes()
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(word: &[u8]) -> Option<Held> {
        let both = u128::from_le_bytes(word.try_into().ok()?);
        #[allow(
            clippy::cast_possible_truncation,
            reason = "the casts deliberately split the u128 into its two u64 halves"
        )]
        Some(Held {
            hash: (both >> 64) as u64,
            digest: both as u64,
        })
    }
}

/// A command for one vnode.
#[derive(Debug)]
pub struct Request {
    /// The service's index.
    pub service: u16,
    /// The kind of request. `command` is valid only if [`Work::is_named`].
    pub work: Work,
    /// The command's number in its service.
    pub command: u16,
    /// The vnode's partition.
    pub partition: PartitionId,
    /// The range that the command belongs to, identified by its first replica's partition.
    pub range: PartitionId,
    /// The hash of the first key, which prefixes that key in the store; 0 if there is no key.
    pub hash: u64,
    /// Name and arguments.
    pub words: CommandArgs,
    /// The wall-clock time on the receiving node, in milliseconds.
    pub now_ms: u64,
    /// The command's cluster-wide id.
    pub id: u64,
    /// Whether the request must use the guest's typed (one command per call) interface. If so, any
    /// quorum read for the request must cover all rows of its tag.
    pub alone: bool,
    /// Whether the vnode serves the request as owner or as fallback.
    pub role: Role,
    /// The request's replica count, quorums and timeout.
    pub consistency: Consistency,
    /// The trace so far, if the client requested one.
    pub trace: Option<Box<Trace>>,
    /// Number of times that the request was sent to a node that was no longer responsible for it.
    pub tries: u8,
    /// When the request arrived.
    pub arrived: Instant,
    /// Where the reply goes.
    pub reply_to: ReplyTo,
}

impl Request {
    /// A copy of the request without a reply address or trace.
    pub fn copy(&self) -> Request {
        Request {
            words: self.words.clone(),
            reply_to: ReplyTo::Nobody,
            trace: None,
            ..*self
        }
    }

    /// The sort key that orders the commands of one connection as they were sent.
    pub(crate) fn rank(&self) -> (Instant, u64) {
        (self.arrived, self.id)
    }

    /// What a report of the request's stages needs.
    #[inline]
    pub(crate) fn subject(&self) -> Subject {
        Subject {
            id: self.id,
            arrived: self.arrived,
            parent: self.words.trace().map(Box::new),
        }
    }

    /// The properties that must be equal for requests to share a commit.
    #[inline]
    pub(crate) fn commit_key(&self) -> (PartitionId, Consistency, Work) {
        (self.range, self.consistency, self.work)
    }

    /// A request of the host itself to the first replica of `range`, whose reply is discarded.
    #[doc(hidden)]
    #[inline]
    pub fn internal(
        work: Work,
        words: CommandArgs,
        range: PartitionId,
        consistency: Consistency,
        arrived: Instant,
    ) -> Request {
        Request {
            service: 0,
            work,
            command: 0,
            partition: range,
            range,
            hash: 0,
            words,
            now_ms: 0,
            id: 0,
            alone: false,
            role: Role::Primary,
            consistency,
            trace: None,
            tries: 0,
            arrived,
            reply_to: ReplyTo::Nobody,
        }
    }

    #[cfg(test)]
    pub(crate) fn sample(work: Work, words: &[&str]) -> Box<Request> {
        let consistency = Consistency::single(Duration::from_secs(3600));
        let words = CommandArgs::copy(words.iter().map(|word| word.as_bytes()));
        let range = PartitionId::from_id(0);
        Request::internal(work, words, range, consistency, Instant::now()).into()
    }

    /// The hash of the request's `nth` key. The first key's hash is precomputed.
    pub fn hash_of(&self, nth: usize, key: &[u8], placement: &Placement) -> u64 {
        match nth {
            0 => self.hash,
            _ => placement.hash_of(key),
        }
    }

    /// Whether the request's writes are sent to other replicas.
    pub fn replicates(&self) -> bool {
        self.work == Work::Command && self.consistency.n > 1
    }

    /// Whether the request has timed out at `now`, or its sender has stopped waiting.
    pub fn is_late(&self, now: Instant) -> bool {
        let closed = matches!(self.reply_to.sender(), ReplyTo::Task(task) if task.is_closed());
        closed || now.saturating_duration_since(self.arrived) > self.consistency.within()
    }

    /// Subtracts the time spent waiting from the timeout, before the request is forwarded. Returns
    /// false if the request is already late.
    pub fn deduct_wait(&mut self, now: Instant) -> bool {
        if self.is_late(now) {
            return false;
        }
        let waited = now.saturating_duration_since(self.arrived).as_millis();
        let waited = u32::try_from(waited).unwrap_or(u32::MAX);
        self.consistency.timeout_ms = self.consistency.timeout_ms.saturating_sub(waited);
        self.arrived += Duration::from_millis(waited.into());
        true
    }

    /// Marks the command as running on another replica than its usual one. The command holds
    /// `token` until it is answered or routed again, so the reference count shows how many such
    /// commands are in flight.
    #[doc(hidden)]
    pub fn begin_detour(&mut self, token: Arc<()>) {
        let to = std::mem::replace(&mut self.reply_to, ReplyTo::Nobody);
        self.reply_to = ReplyTo::Detour(Box::new(Detour { to, token }));
    }

    /// Removes all [`Detour`] wrappers from the reply address and drops their ordering tokens, so
    /// that later commands no longer wait for this command. Called when the command is routed
    /// again.
    #[inline]
    pub fn end_detours(&mut self) {
        while let ReplyTo::Detour(detour) = &mut self.reply_to {
            self.reply_to = std::mem::replace(&mut detour.to, ReplyTo::Nobody);
        }
    }
}

/// The sending node's identifier for a peer link that carries forwarded commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkEnd {
    /// The executor that owns the link.
    pub executor: u16,
    /// The link's id. The sending node never reuses an id.
    pub link: u64,
}

/// A reply that the coordinating replica has delegated to the node that forwarded the command. That
/// node sends the reply to the client itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entrusted {
    /// The link over which the command was forwarded.
    pub end: LinkEnd,
    /// The id under which the command was forwarded over the link.
    pub id: u64,
    /// A RESP3 value.
    pub reply: Bytes,
}

/// Client replies that a coordinating replica has delegated to this node, and the address for
/// responding to that replica.
#[derive(Debug)]
pub struct Entruster {
    /// Where the outcome of the replicated write is reported.
    pub to: ReplyTo,
    /// The client replies that this node sends on behalf of the coordinating replica, if the write
    /// succeeds.
    pub entrusted: Vec<Entrusted>,
}

/// A command's reply address, plus an ordering token. Later commands wait on the token, so that
/// they cannot overtake this command. Used when a command skips its preferred coordinating replica,
/// or leaves its vnode for a quorum read.
#[derive(Debug)]
pub struct Detour {
    /// The command's original reply address.
    pub to: ReplyTo,
    /// An ordering token, which is dropped when the command is answered or routed again. Dropping
    /// it releases the commands that wait for this command.
    pub token: Arc<()>,
}

/// The destination of a reply.
#[derive(Debug)]
pub enum ReplyTo {
    /// The reply goes to its reserved position (slot) in the reply queue of a client's connection.
    Connection {
        /// The executor that serves the connection.
        executor: u16,
        /// The connection's id on that executor.
        connection: u64,
        /// The reply's sequence number on the connection.
        seq: u32,
    },
    /// The node that forwarded the command, identified by its link.
    Peer {
        /// The executor that serves the link.
        executor: u16,
        /// The link's id on that executor.
        link: u64,
        /// The command's id on the link.
        id: u64,
    },
    /// An async task on this node. It receives the RESP3 value, which may be an error.
    Task(oneshot::Sender<Vec<u8>>),
    /// A coordinating replica on another node. This node replies to the clients on that replica's
    /// behalf.
    Entruster(Box<Entruster>),
    /// A quorum request that waits for several replicas.
    Flight {
        /// The executor that owns the quorum request.
        executor: u16,
        /// The quorum request's id on that executor.
        flight: u64,
        /// The replica's position among those that the request was sent to.
        holder: u8,
    },
    /// The reply is discarded.
    Nobody,
    /// The primary vnode of a strong range on this node, which waits for a follower's reply or for
    /// its own disk sync.
    Primary(Box<Exchange>),
    /// Wraps the reply address of a command that later commands must not overtake; see [`Detour`].
    Detour(Box<Detour>),
    /// Delivers a command's publications to their subscribers, unless the reply is an error.
    Subscribers(Box<[Publication]>),
}

impl ReplyTo {
    /// The reply address of the request's original sender, without any `Detour` or `Entruster`
    /// wrapper.
    pub fn sender(&self) -> &ReplyTo {
        match self {
            ReplyTo::Entruster(entruster) => &entruster.to,
            ReplyTo::Detour(detour) => detour.to.sender(),
            _ => self,
        }
    }
}

/// The result of running one page of a coverage command:
/// - the page;
/// - the commit that its reply must wait for;
/// - if the reply must wait for replicas or for earlier commits, a receiver for the outcome. Any
///   reply other than an error means success.
pub type Given = (
    CoveragePage,
    Option<Commit>,
    Option<oneshot::Receiver<Vec<u8>>>,
);
