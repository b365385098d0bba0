//! One command on its way to a vnode, and what comes back.

mod replies;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode_replica::tasks::Publication;
use vnode_ring::quorum::Quorum;
use vnode_ring::{PartitionId, Role};
use vnode_store::Commit;
use vnode_wasm::{CoveragePage, Placement};

use super::args::CommandArgs;
use crate::strong::Exchange;
use crate::trace::Trace;

pub use self::replies::{HeldReplies, Looked, Replies, Reply, Written};

/// How many replicas a command has and waits for, and for how long. The names are riak's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consistency {
    /// Replicas of each key.
    pub n: u8,
    /// Replicas that a read waits for.
    pub r: u8,
    /// Replicas that a write waits for.
    pub w: u8,
    /// How many of `r` have to be primaries.
    pub pr: u8,
    /// How many of `w` have to be primaries.
    pub pw: u8,
    /// How many of `w` have to have it on disk, whatever `sync` says.
    pub dw: u8,
    /// On how many different nodes the replicas that are waited for have to be. 0: as many as `r` or `w`, or
    /// all that can be reached where those are fewer.
    pub node_confirms: u8,
    /// Time for the reply, milliseconds.
    pub timeout_ms: u32,
}

impl Consistency {
    /// One replica, and no longer than that.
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

    /// Time for the reply.
    pub fn within(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    /// What a write waits for.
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

    /// What a read waits for.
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

    /// The largest number that a read asks for.
    #[doc(hidden)]
    #[inline]
    pub fn read_quorum(&self) -> u8 {
        self.r.max(self.pr).max(self.node_confirms)
    }

    /// What a write waits for, in words: `w=2 pw=1`.
    pub fn write_words(&self) -> String {
        words(&[
            ("w", self.w),
            ("pw", self.pw),
            ("dw", self.dw),
            ("node_confirms", self.node_confirms),
        ])
    }

    /// What a read waits for, in words.
    pub fn read_words(&self) -> String {
        words(&[
            ("r", self.r),
            ("pr", self.pr),
            ("node_confirms", self.node_confirms),
        ])
    }

    /// Whether a read has to hear of other replicas than the one that runs it.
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

/// What a vnode is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Run the command, and bring what it writes to the other replicas.
    Command,
    /// Run the command, as every replica does.
    Each,
    /// Say what it holds under the command's keys, before the others are asked and the command runs.
    Look,
    /// Take in these objects: one word, the rows of a [`Batch`](vnode_store::Batch), and maybe their
    /// [checksum](super::replica::page_checksum).
    Merge,
    /// Give its objects under these keys: pairs of words, a key and what is held there already
    /// ([`Held`]). An odd last word is a [query](crate::tag::query) for digests of tags.
    Fetch,
    /// Give its next rows, whatever their range: one word, where to go on, empty at first. See
    /// [`page`](super::replica::page).
    Page,
    /// Remove these rows if they are still as said: pairs of words as in a fetch.
    Forget,
    /// Sum up the rows of the range: one word, the root of the asker's hash tree, or none. See
    /// [`leaves`](super::replica::leaves).
    Leaves,
    /// List the next rows of one leaf of the range's hash tree: two words, where to go on, empty at first, and the leaf's number (u16).
    /// See [`listed`](super::replica::listed).
    Leaf,
    /// List the next tombstones of the range: two words, where to go on, empty at first, and the wall clock (milliseconds, u64) before
    /// which they were written. See [`listed`](super::replica::listed).
    Tombstones,
    /// Remove these tombstones, which nobody needs any more: pairs of words as in a fetch.
    Reap,
    /// Run the command unless a request with the same id has, and repeat that one's reply then.
    Once,
    /// Store the only word as the reply for this id, unless there is one, and answer with that.
    Claim,
    /// Serve the primary of a strong range: one word, a [`vnode_ring::strong::Request`].
    Replicate,
    /// Take an [`Event`](super::strong::Event) from the vnode's own node: one word.
    Notify,
    /// Serve a [`TaskRequest`](super::tasks::TaskRequest): one word.
    Tasks,
    /// Give the stamp of a key, for a [`Transaction`](super::transaction::Transaction): one word.
    Watch,
    /// Serve a [`BackupRequest`](super::backup::BackupRequest) for the range: one word.
    Backup,
    /// The same for a read of this very replica.
    Rows,
}

impl Work {
    /// Whether it changes nothing and needs no guest.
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

    /// Whether it is background work that reads many rows without naming them.
    pub fn scans(self) -> bool {
        match self {
            Work::Page | Work::Leaves | Work::Leaf | Work::Tombstones => true,
            Work::Tasks | Work::Backup | Work::Rows => true,
            Work::Forget | Work::Reap => false,
            Work::Command | Work::Each | Work::Once | Work::Claim | Work::Watch => false,
            Work::Look | Work::Merge | Work::Fetch | Work::Replicate | Work::Notify => false,
        }
    }

    /// Whether it belongs to the protocol of strong services, which bounds its own messages.
    pub fn is_protocol(self) -> bool {
        matches!(self, Work::Replicate | Work::Notify)
    }

    /// Whether doing it twice is the same as doing it once.
    pub fn may_repeat(self) -> bool {
        !self.is_named()
    }

    /// Whether it may leave something that was not there before.
    pub fn brings(self) -> bool {
        self.runs() || self == Work::Merge
    }

    /// Whether it is about one of the guest's commands.
    pub fn is_named(self) -> bool {
        matches!(self, Work::Command | Work::Each | Work::Once | Work::Look)
    }

    /// Whether it takes its turn among the commands, and may run the guest.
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

/// What the asking replica holds under a key, on its way in a [`Work::Fetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Hash prefix of the key.
    pub hash: u64,
    /// Digest of the object; 0 without one.
    pub digest: u64,
}

impl Held {
    /// As a word.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.hash) << 64 | u128::from(self.digest)).to_le_bytes()
    }

    /// From a word.
    pub fn from_bytes(word: &[u8]) -> Option<Held> {
        let both = u128::from_le_bytes(word.try_into().ok()?);
        #[allow(
            clippy::cast_possible_truncation,
            reason = "the halves are what they were"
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
    /// Which service.
    pub service: u16,
    /// What to do. The command is looked at for [`Work::Command`] and [`Work::Look`] only.
    pub work: Work,
    /// Position of the command in its descriptor.
    pub command: u16,
    /// The vnode's partition.
    pub partition: PartitionId,
    /// Part of the ring that the command belongs to, named by its first replica.
    pub range: PartitionId,
    /// Hash prefix of its first key as it is stored; 0 without a key.
    pub hash: u64,
    /// Name and arguments.
    pub words: CommandArgs,
    /// Wall clock of the coordinator, milliseconds.
    pub now_ms: u64,
    /// Name of the command in the cluster.
    pub id: u64,
    /// It runs through the typed interface, whatever others of its kind do. Its quorum read, if it
    /// has one, therefore covers its tag.
    pub alone: bool,
    /// As what the vnode serves it.
    pub role: Role,
    /// How many replicas it has and waits for.
    pub consistency: Consistency,
    /// What is known of it so far, if somebody wants to hear of that.
    pub trace: Option<Box<Trace>>,
    /// How often it went to a node that was not the right one any more.
    pub tries: u8,
    /// When it arrived.
    pub arrived: Instant,
    /// Who waits for the reply.
    pub reply_to: ReplyTo,
}

impl Request {
    /// The same request for somebody else. Nobody waits for its reply.
    pub fn copy(&self) -> Request {
        Request {
            words: self.words.clone(),
            reply_to: ReplyTo::Nobody,
            trace: None,
            ..*self
        }
    }

    /// Hash prefix of the key that is the `nth` of its keys: that of the first is known.
    pub fn hash_of(&self, nth: usize, key: &[u8], placement: &Placement) -> u64 {
        match nth {
            0 => self.hash,
            _ => placement.hash_of(key),
        }
    }

    /// Whether what it writes goes to other replicas.
    pub fn replicates(&self) -> bool {
        self.work == Work::Command && self.consistency.n > 1
    }

    /// Whether nobody waits for it any more, at `now`.
    pub fn is_late(&self, now: Instant) -> bool {
        let closed = matches!(self.reply_to.sender(), ReplyTo::Task(task) if task.is_closed());
        closed || now.saturating_duration_since(self.arrived) > self.consistency.within()
    }

    /// Takes the time that it has waited off its timeout, for the node that gets it next. False if
    /// it is late.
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

    /// Has the command hold `token` until it is answered or routed again.
    #[doc(hidden)]
    pub fn begin_detour(&mut self, token: Arc<()>) {
        let to = std::mem::replace(&mut self.reply_to, ReplyTo::Nobody);
        self.reply_to = ReplyTo::Detour(Box::new(Detour { to, token }));
    }

    /// Ends the [`Detour`]s of a command that is routed again.
    #[inline]
    pub fn end_detours(&mut self) {
        while let ReplyTo::Detour(detour) = &mut self.reply_to {
            self.reply_to = std::mem::replace(&mut detour.to, ReplyTo::Nobody);
        }
    }
}

/// The end of a link at the node that sends commands over it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkEnd {
    /// The executor that has the link.
    pub executor: u16,
    /// What it calls the connection. No other one of that node ever has the same name.
    pub link: u64,
}

/// The reply to a command that a node has sent on, left to that node to give out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entrusted {
    /// Over which link it was sent on.
    pub end: LinkEnd,
    /// The command's name there.
    pub id: u64,
    /// A RESP3 value.
    pub reply: Bytes,
}

/// A coordinator that has left replies to this node.
#[derive(Debug)]
pub struct Entruster {
    /// Where it hears how it went.
    pub to: ReplyTo,
    /// They go out if it went well.
    pub entrusted: Vec<Entrusted>,
}

/// A command that others wait for: a later replica coordinates it in place of an earlier one, or it
/// has left its vnode for a quorum read.
#[derive(Debug)]
pub struct Detour {
    /// Who waits for its reply.
    pub to: ReplyTo,
    /// Shows that it has none yet.
    pub token: Arc<()>,
}

/// Who waits for a reply.
#[derive(Debug)]
pub enum ReplyTo {
    /// A place in the pipeline of a client's connection.
    Connection {
        /// The executor that serves the connection.
        executor: u16,
        /// The connection there.
        connection: u64,
        /// The place.
        seq: u32,
    },
    /// A node that sent the command on, by its link.
    Peer {
        /// The executor that serves the link.
        executor: u16,
        /// The link there.
        link: u64,
        /// The command's name on that link.
        id: u64,
    },
    /// A task of the coordinator. Gets the RESP3 value, errors included.
    Task(oneshot::Sender<Vec<u8>>),
    /// A coordinator on another node that has left replies to this one.
    Entruster(Box<Entruster>),
    /// A request that waits for several replicas.
    Flight {
        /// The executor that holds it.
        executor: u16,
        /// The flight there.
        flight: u64,
        /// Position of the replica among those that were asked.
        holder: u8,
    },
    /// Nobody.
    Nobody,
    /// The vnode of a strong range on this node.
    Primary(Box<Exchange>),
    /// The sender of a command that was routed around a node.
    Detour(Box<Detour>),
    /// The subscribers of what a command has published, who get it unless the reply is an error.
    Subscribers(Box<[Publication]>),
}

impl ReplyTo {
    /// Whoever has sent the request.
    pub fn sender(&self) -> &ReplyTo {
        match self {
            ReplyTo::Entruster(entruster) => &entruster.to,
            ReplyTo::Detour(detour) => detour.to.sender(),
            _ => self,
        }
    }
}

/// A page, the commit that it has to wait for, and, if other replicas have to hear of what it wrote, where it is said that they
/// have: an error, or anything else.
pub type Given = (
    CoveragePage,
    Option<Commit>,
    Option<oneshot::Receiver<Vec<u8>>>,
);
