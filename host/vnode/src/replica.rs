//! What a vnode does as one replica of several: takes in objects of the others, gives its own, and says what it holds.
//!
//! None of this needs the guest: objects are merged by their histories alone.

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

/// Rows that are merged in one batch, unless a single request has more.
const MERGE_ROWS_MAX: usize = 256;
/// Bytes of requests that are merged in one batch, unless a single one has more. The journal takes far more, but not without end.
const MERGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Rows of one request that are fetched in advance: more would push each other out of the cache.
const EXPECTED_MAX: usize = 64;
/// Bytes of the rows of one leaf that are listed at once. Most leaves have fewer, and what differs of so many fits in one answer.
const LEAF_BYTES: usize = 1024 * 1024;
/// Bytes of rows of one page: what an executor reads or merges without a look at anything else.
const PAGE_BYTES: usize = 64 * 1024;
/// In the answer to a [`Work::Fetch`], in place of a length: the asking replica has what is here.
const SAME: u32 = u32::MAX;
/// What most answers to a [`Work::Fetch`] take: those that say that this replica has the same.
const FETCHED_BYTES: usize = 128;
/// What a replica answers that has done what it was asked; whatever else it says comes after.
pub const DONE: &[u8] = b"+";
/// Replaces [`DONE`] when an incomplete replica answers a [`Work::Fetch`]. Releases that do not
/// know it count the answer as failed, which is safe.
pub const INCOMPLETE: &[u8] = b"?";

/// What another replica answered to a [`Work::Fetch`] about one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetched<'a> {
    /// It holds the same.
    Same,
    /// It holds nothing.
    Nothing,
    /// It holds this object.
    Object(&'a [u8]),
}

/// The answers of one replica, one for each key; `None` when it failed or what it said is not whole.
pub fn fetched(answer: &[u8], keys: usize) -> Option<SmallVec<[Fetched<'_>; 8]>> {
    let (all, rest) = split_fetched(answer, keys)?;
    rest.is_empty().then_some(all)
}

/// The digests of tags that follow those answers. Release 0.1.0 sends none.
pub fn fetched_tags(answer: &[u8], keys: usize) -> impl Iterator<Item = u64> {
    tag::numbers(split_fetched(answer, keys).unwrap_or_default().1)
}

/// The answers for the keys, and what follows them.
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

/// What a replica says of a whole range.
#[derive(Debug)]
pub enum Summed {
    /// It is still counting.
    NotYet,
    /// It has what the asker has.
    Same,
    /// It has this.
    Leaves(Leaves),
}

/// The answer to a [`Work::Leaves`].
pub fn leaves(answer: &[u8]) -> Option<Summed> {
    Some(match is_done(answer)? {
        [] => Summed::NotYet,
        root if root.len() == size_of::<u64>() => Summed::Same,
        leaves => Summed::Leaves(Leaves::decode(leaves).ok()?),
    })
}

/// The answer to a [`Work::Leaf`] or a [`Work::Tombstones`]: some of the rows, and where the next ones begin; empty after the last.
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

/// The rows of a [`Work::Page`], and where the next page begins; empty after the last one.
pub fn page(answer: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = is_done(answer)?.split_first_chunk()?;
    let (next, rows) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((rows, next))
}

/// Of rows that go from node to node in bulk: the second word of a [`Work::Merge`], little-endian, which may be left out.
pub fn page_checksum(rows: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(rows)
}

/// What follows if a replica did what it was asked; `None` when it failed.
pub fn is_done(answer: &[u8]) -> Option<&[u8]> {
    answer
        .strip_prefix(DONE)
        .or_else(|| answer.strip_prefix(INCOMPLETE))
}

/// What a replica of that version answers to one who traces that it has done what it was asked; [`DONE`] alone without one.
pub fn done(version: Option<&str>) -> Cow<'static, [u8]> {
    marked(version, DONE)
}

/// How the answer to a [`Work::Fetch`] begins.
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
    /// Does what replicas do, from the front of the mailbox, up to the first command.
    pub(super) fn attend(&mut self, mailbox: &mut VecDeque<Box<Request>>, replies: &mut Replies) {
        self.attend_until(mailbox, replies, |_, _| false);
    }

    /// The same on an executor, which also stops at a scan that may need the disk.
    pub(super) fn attend_inline(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) {
        self.attend_until(mailbox, replies, Vnode::needs_disk_thread);
    }

    fn attend_until(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stops: impl Fn(&mut Vnode, &Request) -> bool,
    ) {
        if mailbox.front().is_none_or(|front| front.work.runs()) {
            return;
        }
        let told = self.actor();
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
                Work::Look => self.look(front, replies),
                Work::Fetch => self.fetch(front, replies),
                Work::Page => self.give_page(front, replies),
                Work::Forget | Work::Reap => self.remove(front, replies),
                Work::Leaves | Work::Leaf | Work::Tombstones => self.sum_up(front, replies),
            }
        }
        self.retell(told);
    }

    /// Under which name it writes.
    pub(super) fn actor(&mut self) -> Option<u64> {
        self.replica().map(|replica| replica.actor())
    }

    /// Has the guest start again if it was told a name that is not the vnode's any more.
    pub(super) fn retell(&mut self, told: Option<u64>) {
        if self.actor() != told {
            self.end();
        }
    }

    /// Takes in the objects of the requests at the front of the mailbox, in one batch.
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
            if !is_sound(&request.words) {
                replies.fail(request.reply_to, &Refusal::BadRows.into());
                continue;
            }
            let rows = Changes::new(request.words.get(0));
            let full = hashes.len() >= MERGE_ROWS_MAX || bytes >= MERGE_BYTES_MAX;
            // Only if it is not full: between two large requests this search would be quadratic.
            if full || rows.clone().any(|change| hashes.contains(&change.row.hash)) {
                // What is read for the merge has to be what was merged before.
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
                // What was there already may not be on disk yet.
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

    /// Says that it has done what it was asked, and which version it has if that is asked for, too.
    fn done(&self, traced: bool) -> Cow<'static, [u8]> {
        done(traced.then(|| &**self.guest_version.version()))
    }

    /// Answers with its objects, one after the other, each behind its length (u32, little-endian); see [`fetched`].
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

    /// Answers with its next rows.
    fn give_page(&mut self, request: Box<Request>, replies: &mut Replies) {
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

    /// Answers with the leaves of a range, the rows of one of them, or its tombstones.
    fn sum_up(&mut self, request: Box<Request>, replies: &mut Replies) {
        let mut out = DONE.to_vec();
        let summed = match self.replica() {
            None => Err(Failure::Draining),
            Some(replica) => match request.work {
                Work::Leaves => give_leaves(replica, &request, &mut out),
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

    /// Says what is held under the keys of a command that is to run once others have been heard.
    fn look(&mut self, mut request: Box<Request>, replies: &mut Replies) {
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

    /// What a fetch would find under the key of a command of the batch interface. `None` if it has
    /// several keys, this replica is incomplete, or the row is not cached.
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

    /// Has the rows come nearer that these commands want.
    pub fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        let store = match &self.guest {
            Guest::Running(instance) => instance.rows(),
            // It has to start first.
            Guest::Ended(_) | Guest::Down { .. } => return,
        };
        for request in commands {
            match request.work {
                Work::Command | Work::Each | Work::Look => store.expect(request.hash, ahead),
                Work::Merge => Changes::new(request.words.get(0))
                    .take(EXPECTED_MAX)
                    .for_each(|change| store.expect(change.row.hash, ahead)),
                Work::Fetch => pairs(&request.words)
                    .take(EXPECTED_MAX)
                    .flatten()
                    .for_each(|(row, _)| store.expect(row.hash, ahead)),
                _ => {}
            }
        }
    }
}

/// Whether rows are as they were sent, as far as their sender has said.
fn is_sound(words: &CommandArgs) -> bool {
    let checksum = words.get(1);
    checksum.is_empty() || *checksum == page_checksum(words.get(0)).to_le_bytes()
}

/// Nothing while the tree is being built; its root if the asker has the same; otherwise its leaves.
fn give_leaves(replica: &mut Replica, request: &Request, out: &mut Vec<u8>) -> Result<(), Refusal> {
    if let Some(leaves) = replica.leaves(request.range)? {
        let own = leaves.root().to_le_bytes();
        match request.words.get(0) == own {
            true => out.extend(own),
            false => leaves.encode(out),
        }
    }
    Ok(())
}

/// The length of the next place (u32) and the next place; then for each row of a leaf, or each tombstone, its digest, the length of
/// its place (u32) and its place.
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

/// Stages a merge with each row, and notes their hashes.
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

/// The rows that pairs of words name, each with a digest.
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
