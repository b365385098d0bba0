//! Serves requests from other replicas: merges their objects, and returns local objects and
//! digests.
//!
//! None of this needs the guest: objects are merged by their causal histories alone.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use smallvec::SmallVec;
use vnode_replica::{Compared, Digests, Replica};
use vnode_ring::Leaves;
use vnode_store::{Ahead, Changes, RowKey};
use vnode_wasm::{Refusal, VnodeState};

use super::args::CommandArgs;
use super::failure::Failure;
use super::request::{Held, Looked, Replies, ReplyTo, Request, Work};
use super::{Guest, Vnode};
use crate::tag;
use crate::trace::sign;

/// The maximum number of rows merged in one write batch, unless a single request has more.
const MERGE_ROWS_MAX: usize = 256;
/// The maximum size of the requests merged in one write batch, unless a single one is larger. This
/// stays well below the journal's limit.
const MERGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum number of rows prefetched per request. More would evict each other from the CPU
/// cache.
const PREFETCH_MAX: usize = 64;
/// The maximum total size of the rows listed in one page of a hash tree leaf. Most leaves fit into
/// one page, and the rows of a page can be fetched in one reply.
const LEAF_BYTES: usize = 1024 * 1024;
/// The maximum size of a page of rows, which an executor reads or merges without yielding.
const PAGE_BYTES: usize = 64 * 1024;
/// Sent in place of an object's length in the reply to a [`Work::Fetch`], when the requester
/// already has the same object.
const SAME: u32 = u32::MAX;
/// The inline buffer size for a reply to a [`Work::Fetch`]. Most replies fit, as they only report
/// equal digests.
const FETCHED_BYTES: usize = 128;
/// The prefix of a replica's successful reply. Any payload follows it.
pub const DONE: &[u8] = b"+";
/// Replaces [`DONE`] when an incomplete replica replies to a [`Work::Fetch`]. Older releases do not
/// know this prefix and treat the reply as a failure, which is safe.
pub const INCOMPLETE: &[u8] = b"?";

/// Another replica's reply to a [`Work::Fetch`] for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetched<'a> {
    /// The replica has the same object as the requester.
    Same,
    /// The replica has no object under the key.
    Nothing,
    /// The replica has an object that differs from the requester's. Contains that object.
    Object(&'a [u8]),
}

/// Decodes a replica's reply to a fetch, one entry per key. `None` if it is an error or malformed.
pub fn fetched(answer: &[u8], keys: usize) -> Option<SmallVec<[Fetched<'_>; 8]>> {
    let (all, rest) = split_fetched(answer, keys)?;
    rest.is_empty().then_some(all)
}

/// The tag digests that follow the per-key entries in the reply to a fetch. Release 0.1.0 sends
/// none.
pub fn fetched_tags(answer: &[u8], keys: usize) -> impl Iterator<Item = u64> {
    tag::numbers(split_fetched(answer, keys).unwrap_or_default().1)
}

/// Splits the reply to a fetch into its per-key entries and the remaining bytes.
pub fn split_fetched(answer: &[u8], keys: usize) -> Option<(SmallVec<[Fetched<'_>; 8]>, &[u8])> {
    let mut rest = is_done(answer)?;
    let mut all = SmallVec::with_capacity(keys);
    for _ in 0..keys {
        let (length, after) = rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        rest = after;
        if length == SAME {
            all.push(Fetched::Same);
            continue;
        }
        let (object, after) = rest.split_at_checked(length as usize)?;
        all.push(match object {
            [] => Fetched::Nothing,
            object => Fetched::Object(object),
        });
        rest = after;
    }
    Some((all, rest))
}

/// A replica's hash tree summary of a range.
#[derive(Debug)]
pub enum Summed {
    /// The replica is still building the tree.
    NotYet,
    /// The replica's root equals the requester's.
    Same,
    /// The roots differ, and these are the replica's leaves.
    Leaves(Leaves),
}

/// Decodes the reply to a [`Work::Leaves`].
pub fn leaves(answer: &[u8]) -> Option<Summed> {
    Some(match is_done(answer)? {
        [] => Summed::NotYet,
        root if root.len() == size_of::<u64>() => Summed::Same,
        leaves => Summed::Leaves(Leaves::decode(leaves).ok()?),
    })
}

/// Decodes the reply to a [`Work::Leaf`] or [`Work::Tombstones`] into a page of digests and the
/// next cursor, which is empty after the last page.
pub fn listed(answer: &[u8]) -> Option<(Digests, &[u8])> {
    let (mut rest, next) = page(answer)?;
    let mut rows = Digests::new();
    while !rest.is_empty() {
        let (digest, after) = rest.split_first_chunk()?;
        let (length, after) = after.split_first_chunk()?;
        let (place, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rows.insert(place.to_vec(), u64::from_le_bytes(*digest));
        rest = after;
    }
    Some((rows, next))
}

/// Decodes the reply to a [`Work::Page`] into rows and the next cursor, which is empty after the
/// last page.
pub fn page(answer: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = is_done(answer)?.split_first_chunk()?;
    let (next, rows) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((rows, next))
}

/// The checksum of rows in a bulk transfer. It is the optional second argument of a
/// [`Work::Merge`], little-endian.
pub fn page_checksum(rows: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(rows)
}

/// The payload of a replica's successful reply; `None` for an error.
pub fn is_done(answer: &[u8]) -> Option<&[u8]> {
    answer
        .strip_prefix(DONE)
        .or_else(|| answer.strip_prefix(INCOMPLETE))
}

/// A replica's success reply: [`DONE`], preceded by its guest version if the request is traced.
pub fn done(version: Option<&str>) -> Cow<'static, [u8]> {
    marked(version, DONE)
}

/// The header of the reply to a [`Work::Fetch`].
pub fn fetch_header(version: Option<&str>, incomplete: bool) -> Cow<'static, [u8]> {
    marked(version, if incomplete { INCOMPLETE } else { DONE })
}

fn marked(version: Option<&str>, mark: &'static [u8]) -> Cow<'static, [u8]> {
    let Some(version) = version else {
        return mark.into();
    };
    let mut out = Vec::new();
    sign(version, &mut out);
    out.extend_from_slice(mark);
    out.into()
}

impl Vnode {
    /// Serves replica requests from the front of the mailbox, up to the first command.
    pub(super) fn serve_replicas(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) {
        self.serve_replicas_until(mailbox, replies, |_, _| false);
    }

    /// Like [`serve_replicas`](Self::serve_replicas), but for an executor: also stops at a scan
    /// that may need the disk.
    pub(super) fn serve_replicas_inline(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) {
        self.serve_replicas_until(mailbox, replies, Vnode::needs_disk_thread);
    }

    fn serve_replicas_until(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stops: impl Fn(&mut Vnode, &Request) -> bool,
    ) {
        if mailbox.front().is_none_or(|front| front.work.runs()) {
            return;
        }
        let old_actor = self.actor();
        while let Some(front) =
            mailbox.pop_front_if(|front| !front.work.runs() && !stops(self, front))
        {
            match front.work {
                Work::Command | Work::Each | Work::Once | Work::Claim => {}
                Work::Notify | Work::Tasks | Work::Watch | Work::Backup => {}
                Work::Rows => self.serve_backup(*front, replies),
                Work::Replicate => {
                    let partition = self.partition;
                    replies.fail(front.reply_to, &Failure::Moving { partition });
                }
                Work::Merge => {
                    self.service.note_activity();
                    mailbox.push_front(front);
                    self.merge(mailbox, replies);
                }
                Work::Look => self.read_digests(front, replies),
                Work::Fetch => self.fetch(front, replies),
                Work::Page => self.serve_page(front, replies),
                Work::Forget | Work::Reap => self.remove(front, replies),
                Work::Leaves | Work::Leaf | Work::Tombstones => self.serve_summary(front, replies),
            }
        }
        self.stop_if_actor_changed(old_actor);
    }

    /// The actor id under which the vnode writes.
    pub(super) fn actor(&mut self) -> Option<u64> {
        self.replica().map(|replica| replica.actor())
    }

    /// Stops the guest if the actor id has changed, so that it restarts with the new one.
    pub(super) fn stop_if_actor_changed(&mut self, old_actor: Option<u64>) {
        if self.actor() != old_actor {
            self.stop_instance();
        }
    }

    /// Merges the objects of the requests at the front of the mailbox, in one write batch.
    fn merge(&mut self, mailbox: &mut VecDeque<Box<Request>>, replies: &mut Replies) {
        let partition = self.partition;
        let mut merged: SmallVec<[(ReplyTo, bool, bool); 8]> = SmallVec::new();
        let mut hashes: SmallVec<[u64; 32]> = SmallVec::new();
        let (mut bulk, mut bytes) = (false, 0);
        let Some(state) = self.state() else {
            if let Some(request) = mailbox.pop_front() {
                replies.fail(request.reply_to, &Failure::Draining);
            }
            return;
        };
        state.roll_back();
        while let Some(request) = mailbox.pop_front_if(|front| front.work == Work::Merge) {
            if !checksum_matches(&request.words) {
                replies.fail(request.reply_to, &Refusal::BadRows.into());
                continue;
            }
            let rows = Changes::new(request.words.get(0));
            let full = hashes.len() >= MERGE_ROWS_MAX || bytes >= MERGE_BYTES_MAX;
            // `full` is tested first, to skip the search for duplicate rows. That search would take
            // quadratic time for two large requests.
            if full || rows.clone().any(|change| hashes.contains(&change.row.hash)) {
                // A second merge of a row must read the result of the first, so it waits for the
                // next write batch.
                mailbox.push_front(request);
                break;
            }
            bulk |= request.words.len() > 1;
            bytes += request.words.get(0).len();
            let before = state.staged();
            match stage(state, rows, &mut hashes) {
                Ok(()) => {
                    let (on_disk, traced) = (request.consistency.dw > 0, request.trace.is_some());
                    merged.push((request.reply_to, on_disk, traced));
                }
                Err(refusal) => {
                    state.unstage(before);
                    replies.fail(request.reply_to, &refusal.into());
                }
            }
        }
        if bulk {
            vnode_cluster::failpoint("page-arrived");
        }
        match state.commit() {
            Ok(commit) => {
                if bulk {
                    vnode_cluster::failpoint("page-merged");
                }
                // If the merge changed nothing, its reply waits for the last commit, because the
                // objects that were already stored may not be on disk yet.
                let commit = commit.or(state.replica().last_commit());
                for (to, on_disk, traced) in merged {
                    replies.answer(to, commit, on_disk, &self.done(traced));
                }
            }
            Err(error) => {
                let failure = Failure::of_store(&error, partition);
                for (to, ..) in merged {
                    replies.fail(to, &failure);
                }
            }
        }
    }

    /// The success reply, with the guest version if the request is `traced`.
    fn done(&self, traced: bool) -> Cow<'static, [u8]> {
        done(traced.then(|| &**self.guest_version.version()))
    }

    /// Replies with the requested objects, each preceded by its length (u32, little-endian); see
    /// [`fetched`].
    fn fetch(&mut self, request: Box<Request>, replies: &mut Replies) {
        let version = request
            .trace
            .as_ref()
            .map(|_| &**self.guest_version.version());
        let incomplete = self.service.gaps.contains(self.partition, request.range);
        let mut out = SmallVec::from_slice(&fetch_header(version, incomplete));
        let fetched = match self.replica() {
            None => Err(Failure::Draining),
            Some(replica) => fetch(replica, &request, &mut out).map_err(Failure::from),
        };
        match fetched {
            Ok(()) => {
                let on_disk = request.consistency.dw > 0;
                let last = on_disk.then(|| self.replica()?.last_commit()).flatten();
                replies.answer(request.reply_to, last, on_disk, &out);
            }
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    /// Replies with the next page of rows.
    fn serve_page(&mut self, request: Box<Request>, replies: &mut Replies) {
        let from = request.words.get(0);
        let given = match self.replica() {
            None => Err(Failure::Draining),
            Some(replica) => replica.page(from, PAGE_BYTES).map_err(Failure::from),
        };
        match given {
            Ok((rows, next)) => replies.push(request.reply_to, None, |out| {
                out.extend_from_slice(DONE);
                out.extend(u32::try_from(next.len()).unwrap_or(0).to_le_bytes());
                out.extend_from_slice(&next);
                out.extend_from_slice(rows.as_bytes());
            }),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    /// Removes the rows of a [`Work::Forget`] or [`Work::Reap`] that still have the given digests.
    fn remove(&mut self, request: Box<Request>, replies: &mut Replies) {
        let removed = self.commit_staged(|replica| {
            pairs(&request.words).try_for_each(|pair| {
                let (row, digest) = pair?;
                match request.work {
                    Work::Reap => Ok(replica.reap(row, digest)?),
                    _ => Ok(replica.forget(row, digest)?),
                }
            })
        });
        match removed {
            Ok(commit) => replies.push(request.reply_to, commit, |out| out.extend_from_slice(DONE)),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    /// Replies to an anti-entropy or tombstone GC request with a range's hash tree leaves, the rows
    /// of one leaf, or the range's tombstones.
    fn serve_summary(&mut self, request: Box<Request>, replies: &mut Replies) {
        let mut out = DONE.to_vec();
        let summed = match self.replica() {
            None => Err(Failure::Draining),
            Some(replica) => match request.work {
                Work::Leaves => write_leaves(replica, &request, &mut out),
                _ => list(replica, &request, &mut out),
            }
            .map_err(Failure::from),
        };
        match summed {
            Ok(()) => replies.push(request.reply_to, None, |reply| {
                reply.extend_from_slice(&out)
            }),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    /// Reads the local digests of a command's keys, to start its quorum read.
    fn read_digests(&mut self, mut request: Box<Request>, replies: &mut Replies) {
        self.note_version(&mut request);
        self.order.leave(&mut request);
        let mut held = SmallVec::new();
        let looked = match self.replica() {
            None => Err(Failure::Draining),
            Some(_) => self
                .digests(&request, &mut held)
                .and_then(|()| self.tag_digest(&mut request))
                .map_err(Failure::from),
        };
        match looked {
            Ok(tag) => replies.push_looked(Looked { request, held }, tag),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    fn digests(
        &mut self,
        request: &Request,
        held: &mut SmallVec<[Held; 1]>,
    ) -> Result<(), Refusal> {
        let (service, guest_version) = (Arc::clone(&self.service), Arc::clone(&self.guest_version));
        let (Some(spec), Some(replica)) = (guest_version.command(request.command), self.replica())
        else {
            return Ok(());
        };
        for (nth, position) in spec.key_positions(request.words.len()).enumerate() {
            let key = request.words.get(position);
            let hash = request.hash_of(nth, key, &service.placement);
            let digest = replica.digest(RowKey { hash, key })?;
            held.push(Held { hash, digest });
        }
        Ok(())
    }

    /// Returns the local digest of the only key of a command that uses the batch interface, as a
    /// [`Work::Fetch`] would report it. Returns `None` if the command has several keys, this
    /// replica is incomplete, or the row is not cached.
    pub fn peek_digest(&mut self, request: &Request) -> Option<u64> {
        let spec = self.guest_version.command(request.command)?;
        let mut positions = spec.key_positions(request.words.len());
        let (Some(position), None) = (positions.next(), positions.next()) else {
            return None;
        };
        if self.runs_typed(request) || self.service.gaps.contains(self.partition, request.range) {
            return None;
        }
        let (hash, key) = (request.hash, request.words.get(position));
        let (row, replica) = (RowKey { hash, key }, self.replica()?);
        replica
            .store()
            .is_cached(row)
            .then(|| replica.digest(row).ok())?
    }

    /// Prefetches the rows that these commands need into the CPU cache.
    pub fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        let store = match &self.guest {
            Guest::Running(instance) => instance.rows(),
            // Skips the prefetch. The guest has to start first, and the rows would be evicted from
            // the CPU cache by then.
            Guest::Ended(_) | Guest::Down { .. } => return,
        };
        for request in commands {
            match request.work {
                Work::Command | Work::Each | Work::Look => store.expect(request.hash, ahead),
                Work::Merge => Changes::new(request.words.get(0))
                    .take(PREFETCH_MAX)
                    .for_each(|change| store.expect(change.row.hash, ahead)),
                Work::Fetch => pairs(&request.words)
                    .take(PREFETCH_MAX)
                    .flatten()
                    .for_each(|(row, _)| store.expect(row.hash, ahead)),
                _ => {}
            }
        }
    }
}

/// Whether the rows of a merge match their checksum, if the sender included one.
#[doc(hidden)]
pub fn checksum_matches(words: &CommandArgs) -> bool {
    let checksum = words.get(1);
    checksum.is_empty() || *checksum == page_checksum(words.get(0)).to_le_bytes()
}

/// Appends the reply to a [`Work::Leaves`]. The reply is empty while the hash tree is being built.
/// It is the tree's root if that equals the requester's root, and otherwise the tree's leaves.
fn write_leaves(
    replica: &mut Replica,
    request: &Request,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    if let Some(leaves) = replica.leaves(request.range)? {
        let own = leaves.root().to_le_bytes();
        match request.words.get(0) == own {
            true => out.extend(own),
            false => leaves.encode(out),
        }
    }
    Ok(())
}

/// Appends one page of a listing: either the rows of a hash tree leaf, or tombstones.
///
/// The page starts with the next cursor's length (u32) and bytes. Each row is then encoded as its
/// digest, the length (u32) of its position, and the position.
fn list(replica: &mut Replica, request: &Request, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let (range, from, of) = (request.range, request.words.get(0), request.words.get(1));
    let (rows, next) = match request.work {
        Work::Tombstones => {
            let before = of.try_into().map_err(|_| Refusal::BadRows)?;
            replica.tombstones(range, from, u64::from_le_bytes(before))
        }
        _ => {
            let leaf = of.try_into().map_err(|_| Refusal::BadRows)?;
            replica.leaf(range, u16::from_le_bytes(leaf), from, LEAF_BYTES)
        }
    }?;
    out.extend(u32::try_from(next.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice(&next);
    for (place, digest) in rows {
        out.extend(digest.to_le_bytes());
        out.extend(u32::try_from(place.len()).unwrap_or(0).to_le_bytes());
        out.extend_from_slice(&place);
    }
    Ok(())
}

/// Stages a merge of each row, and appends the rows' hashes to `hashes`.
fn stage(
    state: &mut VnodeState,
    mut rows: Changes<'_>,
    hashes: &mut SmallVec<[u64; 32]>,
) -> Result<(), Refusal> {
    for change in rows.by_ref() {
        if let Some(object) = change.object {
            state.merge(change.row, object)?;
            hashes.push(change.row.hash);
        }
    }
    match rows.is_whole() {
        true => Ok(()),
        false => Err(Refusal::BadRows),
    }
}

/// Parses each pair of arguments into a row key and its digest.
pub(crate) fn pairs(
    words: &CommandArgs,
) -> impl Iterator<Item = Result<(RowKey<'_>, u64), Refusal>> {
    (0..words.len() / 2).map(|nth| {
        let held = Held::from_bytes(words.get(2 * nth + 1)).ok_or(Refusal::BadRows)?;
        let row = RowKey {
            hash: held.hash,
            key: words.get(2 * nth),
        };
        Ok((row, held.digest))
    })
}

fn fetch(
    replica: &mut Replica,
    request: &Request,
    out: &mut SmallVec<[u8; FETCHED_BYTES]>,
) -> Result<(), Refusal> {
    for pair in pairs(&request.words) {
        let (row, digest) = pair?;
        match replica.compare(row, digest)? {
            Compared::Same => out.extend_from_slice(&SAME.to_le_bytes()),
            Compared::Nothing => out.extend_from_slice(&[0; 4]),
            Compared::Other(object) => {
                let length = u32::try_from(object.len()).unwrap_or(SAME);
                out.extend_from_slice(&length.to_le_bytes());
                out.extend_from_slice(object);
            }
        }
    }
    for (hash, actor) in tag::queried(&request.words) {
        out.extend(replica.tag_digest(hash, actor)?.to_le_bytes());
    }
    Ok(())
}
