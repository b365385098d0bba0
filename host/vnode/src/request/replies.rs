//! The output of a vnode's commands: replies, and requests for other replicas.

use std::ops::Range;
use std::sync::Weak;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;
use vnode_ring::PartitionId;
use vnode_ring::strong::{self, MemberId};
use vnode_store::{Batch, Changes, Commit};

use super::{Consistency, Entrusted, Held, LinkEnd, ReplyTo, Request};
use crate::failure::Failure;
use crate::trace::Trace;

/// The output from running commands: RESP3 replies in one buffer, and requests for other replicas.
#[derive(Debug, Default)]
pub struct Replies {
    bytes: Vec<u8>,
    entries: Vec<Reply>,
    /// Local writes that must reach other replicas before their replies are sent.
    pub written: Vec<Written>,
    /// Writes whose quorum must first get all rows of the tag with this hash.
    #[doc(hidden)]
    pub in_large_tags: Vec<(Written, u64)>,
    /// Commands that wait for a quorum read before they run.
    pub looked: Vec<Looked>,
    /// For each command in `looked`, the digest of its tag; `None` if the command reads only the
    /// keys that it declares.
    tags: Vec<Option<TagDigest>>,
    /// Commands whose writes the local store refused, with the reason. Another replica may run
    /// them.
    pub unstored: Vec<(Box<Request>, Failure)>,
    /// Commands that follow a refused write in `unstored`, and have the same sender and tag. They
    /// must run on the same replica as that write, so that they see its result.
    #[doc(hidden)]
    pub behind_unstored: Vec<Box<Request>>,
    /// Encoded requests that a strong range's primary sends to its followers.
    pub to_followers: Vec<(Exchange, Vec<u8>)>,
    /// Requests to followers that [only confirm](strong::Machine::only_confirms) the term.
    #[doc(hidden)]
    pub confirmations: Vec<(Exchange, strong::Request)>,
    /// Commands that must be forwarded, because another node is the primary of their strong range.
    pub redirected: Vec<Box<Request>>,
    /// Commands that wait for earlier commands on the same tag.
    #[doc(hidden)]
    pub postponed: Postponed,
    /// Whether a strong range has released publications, which must be sent before its next ones.
    pub has_publications: bool,
}

/// The committed writes of a batch of commands, which still have to be replicated.
#[derive(Debug)]
pub struct Written {
    /// The service.
    pub service: u16,
    /// The partition whose vnode ran the commands.
    pub partition: PartitionId,
    /// The range that the commands' keys belong to.
    pub range: PartitionId,
    /// The quorums and timeout, which all the commands share.
    pub consistency: Consistency,
    /// The rows of the write batch.
    pub rows: Vec<u8>,
    /// The local commit that contains the rows.
    pub commit: Commit,
    /// When the last of the commands arrived.
    pub arrived: Instant,
    /// The replies to the commands that made these writes.
    pub replies: HeldReplies,
    /// The trace, if this is a single traced command.
    pub trace: Option<Box<Trace>>,
}

impl Written {
    /// Whether the commit `later` can be sent to the replicas in the same request as this commit.
    fn can_absorb(&self, later: &Written) -> bool {
        let target = |one: &Written| (one.service, one.partition, one.range, one.consistency);
        target(self) == target(later)
            && self.trace.is_none()
            && later.trace.is_none()
            && self.rows.len() + later.rows.len() <= COMBINED_BYTES_MAX
    }

    /// Merges a later commit into this commit. If both contain a row, only the later object is
    /// sent, because it supersedes the earlier object.
    fn absorb(&mut self, later: Written) {
        let objects = |rows| Changes::new(rows).filter_map(|one| Some((one.row, one.object?)));
        let mut rows = Batch::new();
        let kept =
            objects(&self.rows).filter(|(row, _)| objects(&later.rows).all(|(new, _)| new != *row));
        for (row, object) in kept.chain(objects(&later.rows)) {
            rows.pass_on(row, object);
        }
        self.rows = rows.as_bytes().to_vec();
        self.commit = later.commit;
        self.arrived = self.arrived.max(later.arrived);
        later
            .replies
            .each(|to, reply, _| self.replies.add(to, reply));
    }
}

/// Consecutive commits are combined into one replication request up to this size.
const COMBINED_BYTES_MAX: usize = 4096;
/// The size of the largest reply that is delegated to another replica's node. The limit exists
/// because a delegated reply may have to be sent twice.
const DELEGATED_BYTES_MAX: usize = 1024;

/// Replies that are not sent yet: RESP3 values in one buffer.
#[derive(Debug, Default)]
pub struct HeldReplies {
    bytes: Vec<u8>,
    waiting: Vec<HeldReply>,
}

#[derive(Debug)]
struct HeldReply {
    to: ReplyTo,
    /// The reply's end offset in the buffer.
    end: usize,
    /// The position of the replica to which the reply is delegated, if any. That replica's node
    /// sends the reply to the client once it has stored the write.
    delegated_to: Option<usize>,
}

impl HeldReplies {
    /// Adds the reply of a command.
    pub fn add(&mut self, to: ReplyTo, reply: &[u8]) {
        self.bytes.extend_from_slice(reply);
        let end = self.bytes.len();
        self.waiting.push(HeldReply {
            to,
            end,
            delegated_to: None,
        });
    }

    /// Calls `take` with each reply. The last argument is the replica whose node was asked to send
    /// that reply to the client, if any.
    pub fn each(self, mut take: impl FnMut(ReplyTo, &[u8], Option<usize>)) {
        let mut start = 0;
        for HeldReply {
            to,
            end,
            delegated_to,
        } in self.waiting
        {
            let reply = self.bytes.get(start..end).unwrap_or_default();
            take(to, reply, delegated_to);
            start = end;
        }
    }

    /// Delegates short replies to the node of `replica`, if their clients are connected to that
    /// node. For each such reply, `end_of` returns the link over which the command was forwarded,
    /// and the command's id on that link.
    pub fn leave(
        &mut self,
        replica: usize,
        end_of: impl Fn(&ReplyTo) -> Option<(LinkEnd, u64)>,
    ) -> Vec<Entrusted> {
        let (mut left, mut start) = (Vec::new(), 0);
        for held in &mut self.waiting {
            let range = start..held.end;
            start = held.end;
            if range.len() <= DELEGATED_BYTES_MAX
                && let Some((end, id)) = end_of(&held.to)
            {
                held.delegated_to = Some(replica);
                let reply = self.bytes.get(range).unwrap_or_default();
                let reply = Bytes::copy_from_slice(reply);
                left.push(Entrusted { end, id, reply });
            }
        }
        left
    }

    /// Whether every reply is to be sent to its client by another replica's node.
    pub fn are_left(&self) -> bool {
        self.waiting.iter().all(|held| held.delegated_to.is_some())
    }

    /// Cancels the arrangement by which the node of `replica` sends client replies on this node's
    /// behalf. This node then sends those replies itself.
    pub fn take_back(&mut self, replica: usize) {
        for held in &mut self.waiting {
            held.delegated_to = held
                .delegated_to
                .filter(|delegated_to| *delegated_to != replica);
        }
    }
}

/// A command that waits for its quorum read.
#[derive(Debug)]
pub struct Looked {
    /// The command.
    pub request: Box<Request>,
    /// The local digest of each of the command's keys.
    pub held: SmallVec<Held, 1>,
}

/// The coordinating replica's digest of a command's tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagDigest {
    /// The hash that the tag's rows share.
    pub hash: u64,
    /// The coordinating replica's actor id. Writes by this actor are left out of the digest.
    pub actor: u64,
    /// The digest of the tag's rows; 0 if only the coordinating replica has written to the tag.
    pub digest: u64,
}

/// Identifies a replication request of a strong vnode, so that the reply can be matched to it.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// The vnode's service.
    pub service: u16,
    /// The vnode's range.
    pub range: PartitionId,
    /// The member that the request was sent to.
    pub member: MemberId,
    /// The term of the request.
    pub term: u64,
    /// The sequence number of the request.
    pub seq: u64,
}

/// Commands that were held back because they would have overtaken earlier commands. Each has a weak
/// reference to a token that the earlier command holds, and waits until that token is dropped.
#[derive(Debug, Default)]
pub struct Postponed(Vec<(Box<Request>, Weak<()>)>);

impl Postponed {
    pub(crate) fn push(&mut self, request: Box<Request>, earlier: Weak<()>) {
        self.0.push((request, earlier));
    }

    /// Whether no command is postponed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves all commands of `other` into `self`.
    #[inline]
    pub fn append(&mut self, other: &mut Postponed) {
        self.0.append(&mut other.0);
    }

    /// Removes and returns the commands that no longer wait for an earlier command, oldest first.
    /// They must be sent to their vnodes again.
    pub fn take_due(&mut self) -> Vec<Box<Request>> {
        let due = self
            .0
            .extract_if(.., |(_, earlier)| earlier.strong_count() == 0);
        let mut due: Vec<_> = due.map(|(request, _)| request).collect();
        due.sort_unstable_by_key(|request| request.rank());
        due
    }
}

/// One reply in `Replies`.
#[derive(Debug)]
pub struct Reply {
    /// Where the reply goes.
    pub to: ReplyTo,
    /// The reply may be sent only once this commit is durable.
    pub after: Option<Commit>,
    /// Whether the reply waits for a disk sync regardless of the `sync` setting.
    pub on_disk: bool,
    /// Whether the commit in `after` belongs to another command, whose writes this command may have
    /// read. Without `on_disk`, the reply is then sent even if that commit fails to become durable.
    pub is_seen: bool,
    range: Range<usize>,
}

impl Replies {
    /// Adds a reply; `write` appends one RESP3 value to the buffer.
    pub fn push(&mut self, to: ReplyTo, after: Option<Commit>, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.entries.push(Reply {
            to,
            after,
            on_disk: false,
            is_seen: false,
            range: start..self.bytes.len(),
        });
    }

    /// Makes the last reply wait until the commit `seen` is durable, because its command may have
    /// read that commit's writes. Does nothing if the reply already waits for a commit.
    pub fn rest_on(&mut self, seen: Option<Commit>) {
        if let Some(reply) = self
            .entries
            .last_mut()
            .filter(|reply| reply.after.is_none())
        {
            (reply.after, reply.is_seen) = (seen, true);
        }
    }

    /// Adds a replica's reply. If `on_disk` is set, the reply waits until the commit is on disk,
    /// regardless of the `sync` setting.
    pub fn answer(&mut self, to: ReplyTo, after: Option<Commit>, on_disk: bool, answer: &[u8]) {
        self.push(to, after, |out| out.extend_from_slice(answer));
        if on_disk {
            self.require_disk();
        }
    }

    /// Makes the last reply wait until its commit is on disk, regardless of the `sync` setting.
    pub(crate) fn require_disk(&mut self) {
        if let Some(reply) = self.entries.last_mut() {
            reply.on_disk = true;
        }
    }

    /// Adds an error reply.
    pub fn fail(&mut self, to: ReplyTo, failure: &Failure) {
        self.push(to, None, |out| failure.write(out));
    }

    /// Adds the error reply of a command, with the guest version if the command is traced.
    pub(crate) fn refuse(&mut self, request: Request, failure: &Failure) {
        self.push(request.reply_to, None, |out| {
            if let Some(trace) = &request.trace {
                trace.sign(out);
            }
            failure.write(out);
        });
    }

    /// Queues a commit for replication. If possible, it shares a request with the vnode's previous
    /// commit.
    pub(crate) fn push_written(&mut self, written: Written) {
        match self.written.last_mut() {
            Some(last) if last.can_absorb(&written) => last.absorb(written),
            _ => self.written.push(written),
        }
    }

    /// Adds a command that waits for its read quorum.
    pub(crate) fn push_looked(&mut self, looked: Looked, tag: Option<TagDigest>) {
        self.tags.resize(self.looked.len(), None);
        self.tags.push(tag);
        self.looked.push(looked);
    }

    /// Removes the commands that wait for their read quorum, each with the digest of its tag.
    pub fn take_looked(&mut self) -> impl Iterator<Item = (Looked, Option<TagDigest>)> {
        self.tags.resize(self.looked.len(), None);
        self.looked.drain(..).zip(self.tags.drain(..))
    }

    /// Whether there are no replies or requests to send.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.written.is_empty()
            && self.in_large_tags.is_empty()
            && self.looked.is_empty()
            && self.unstored.is_empty()
            && self.behind_unstored.is_empty()
            && self.to_followers.is_empty()
            && self.confirmations.is_empty()
            && self.redirected.is_empty()
            && self.postponed.is_empty()
    }

    /// The total size in bytes of the buffered replies, excluding the replies that wait for
    /// replication.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Passes each reply with its bytes to `each`, and keeps the buffer for reuse.
    pub fn drain(&mut self, mut each: impl FnMut(Reply, &[u8])) {
        for reply in self.entries.drain(..) {
            let bytes = self.bytes.get(reply.range.clone()).unwrap_or_default();
            each(reply, bytes);
        }
        self.bytes.clear();
        // Shrinks the buffer, so that one huge reply does not keep its memory allocated forever.
        self.bytes.shrink_to(256 * 1024);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sending_a_short_reply_is_delegated_to_the_node_that_the_client_is_connected_to() {
        let to = |link| ReplyTo::Peer {
            executor: 0,
            link,
            id: link + 10,
        };
        let mut replies = HeldReplies::default();
        let long = [b'x'; DELEGATED_BYTES_MAX + 1];
        for (link, reply) in [(1, &b"+1"[..]), (2, b"+two"), (1, &long)] {
            replies.add(to(link), reply);
        }
        let received_over = |wanted| {
            move |to: &ReplyTo| match to {
                ReplyTo::Peer { link, id, .. } if *link == wanted => {
                    Some((LinkEnd::default(), *id))
                }
                _ => None,
            }
        };
        let left = replies.leave(4, received_over(1));
        let left: Vec<_> = left.iter().map(|one| (one.id, &one.reply[..])).collect();
        assert_eq!(
            left,
            [(11, &b"+1"[..])],
            "a long reply must not be delegated"
        );
        assert_eq!(replies.leave(5, received_over(2)).len(), 1);
        assert!(!replies.are_left());
        replies.take_back(5);
        let mut all = Vec::new();
        replies.each(|_, reply, delegated_to| all.push((reply.len(), delegated_to)));
        assert_eq!(all, [(2, Some(4)), (4, None), (long.len(), None)]);
    }

    /// Builds a commit of `partition` that has these rows and one reply.
    fn written(partition: u16, commit: u64, rows: &[(&str, &[u8])]) -> Written {
        let (mut batch, mut replies) = (Batch::new(), HeldReplies::default());
        for (key, object) in rows {
            let key = key.as_bytes();
            batch.pass_on(vnode_store::RowKey { hash: 1, key }, object);
        }
        replies.add(ReplyTo::Nobody, commit.to_string().as_bytes());
        Written {
            service: 0,
            partition: PartitionId::from_id(partition),
            range: PartitionId::from_id(partition),
            consistency: Consistency::single(std::time::Duration::ZERO),
            rows: batch.as_bytes().to_vec(),
            commit: Commit(commit),
            arrived: Instant::now(),
            replies,
            trace: None,
        }
    }

    #[test]
    fn consecutive_commits_share_one_replication_request_without_duplicate_rows() {
        let mut replies = Replies::default();
        replies.push_written(written(0, 1, &[("a", b"old"), ("b", b"kept")]));
        replies.push_written(written(0, 2, &[("a", b"new")]));
        replies.push_written(written(1, 3, &[("a", b"another vnode's")]));
        replies.push_written(written(1, 4, &[("a", &[0; COMBINED_BYTES_MAX])]));
        assert_eq!(replies.written.len(), 3);

        let combined = replies.written.remove(0);
        assert_eq!(
            combined.rows,
            written(0, 0, &[("b", b"kept"), ("a", b"new")]).rows
        );
        assert_eq!(combined.commit, Commit(2));
        let mut held = Vec::new();
        combined
            .replies
            .each(|_, reply, _| held.push(reply.to_vec()));
        assert_eq!(held, [b"1", b"2"]);
    }
}
