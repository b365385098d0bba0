//! Serves requests from other replicas: merges their objects, and returns local objects and
//! digests.
//!
//! None of this needs the guest: objects are merged by their causal histories alone.

use std::collections::VecDeque;

use smallvec::SmallVec;
use vnode_replica::{Compared, Digests, Replica};
use vnode_store::{Ahead, Changes, RowKey, Store};
use vnode_wasm::{Refusal, VnodeState};

use crate::backup;
use crate::failure::Failure;
use crate::op::{Op, ReplicaRead, ReplicaWrite, codec};
use crate::replica::{DONE, SAME, done, fetch_header};
use crate::request::replies::TagDigest;
use crate::request::{Held, Replies, ReplyTo, Request};
use crate::runner::GuestRunner;

/// The maximum number of rows merged in one write batch, unless a single request has more.
const MERGE_ROWS_MAX: usize = 256;
/// The total size of merge requests at which a write batch takes no further request. The last
/// request may take the batch past this size. The value is well below the journal's size limit.
const MERGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum number of rows prefetched per request. More would evict each other from the CPU
/// cache.
const PREFETCH_MAX: usize = 64;
/// The maximum total size of the rows listed in one page of a hash tree leaf. Most leaves fit into
/// one page, and the rows of a page can be fetched in one reply.
const LEAF_BYTES: usize = 1024 * 1024;
/// The maximum size of a page of rows, which an executor reads or merges without yielding.
const PAGE_BYTES: usize = 64 * 1024;
/// The inline buffer size for the reply to a read. Most replies fit, as they only report equal
/// digests.
const ANSWER_BYTES: usize = 128;

type Answer = SmallVec<u8, ANSWER_BYTES>;

/// Serves a [`ReplicaRead`] or [`ReplicaWrite`]. If the request is a merge, the merges that follow
/// it in `mailbox` are served with it.
pub(crate) fn serve(
    runner: &mut GuestRunner,
    request: Box<Request>,
    mailbox: &mut VecDeque<Box<Request>>,
    replies: &mut Replies,
) {
    let old_actor = runner.actor();
    match Op::of(&request) {
        Op::Write(ReplicaWrite::Merge(_)) => merge(runner, request, mailbox, replies),
        Op::Write(write @ (ReplicaWrite::Forget(digests) | ReplicaWrite::Reap(digests))) => {
            let removed = runner.commit_staged(|replica| {
                digests.rows().try_for_each(|pair| {
                    let (row, digest) = pair?;
                    match write {
                        ReplicaWrite::Reap(_) => Ok(replica.reap(row, digest)?),
                        _ => Ok(replica.forget(row, digest)?),
                    }
                })
            });
            match removed {
                Ok(((), commit)) => replies.answer(request.reply_to, commit, false, DONE),
                Err(failure) => replies.fail(request.reply_to, &failure),
            }
        }
        Op::Read(read) => {
            let mut out = Answer::new();
            if let Err(failure) = answer(runner, &request, read, &mut out) {
                return replies.fail(request.reply_to, &failure);
            }
            let on_disk = matches!(read, ReplicaRead::Fetch(_)) && request.consistency.dw > 0;
            let is_backup = matches!(read, ReplicaRead::Backup(_));
            let last = runner.last_commit();
            replies.answer(request.reply_to, last.filter(|_| on_disk), on_disk, &out);
            if is_backup {
                replies.rest_on(last);
            }
        }
        _ => debug_assert!(
            false,
            "{:?} is not a replica-to-replica request",
            request.work
        ),
    }
    runner.stop_if_actor_changed(old_actor);
}

/// Serves a replica read and appends the reply to `out`. The decoders for these replies are in
/// [`crate::replica`].
fn answer(
    runner: &mut GuestRunner,
    request: &Request,
    read: ReplicaRead<'_>,
    out: &mut Answer,
) -> Result<(), Failure> {
    let range = request.range;
    match read {
        ReplicaRead::Fetch(digests) => {
            let version = request
                .trace
                .as_ref()
                .map(|_| &**runner.version().version());
            let incomplete = runner.service().gaps.contains(runner.partition(), range);
            out.extend_from_slice_copy(&fetch_header(version, incomplete));
            fetch(runner.try_replica()?, digests, out)?;
        }
        ReplicaRead::Page { cursor } => {
            let (rows, next) = runner.try_replica()?.page(cursor, PAGE_BYTES)?;
            out.extend_from_slice_copy(DONE);
            write_counted(&next, out);
            out.extend_from_slice_copy(rows.as_bytes());
        }
        ReplicaRead::Leaves { root } => {
            let mut bytes = DONE.to_vec();
            match runner.try_replica()?.leaves(range)? {
                // The hash tree is still being built.
                None => {}
                Some(leaves) if root == Some(leaves.root()) => {
                    bytes.extend(leaves.root().to_le_bytes())
                }
                Some(leaves) => leaves.encode(&mut bytes),
            }
            *out = bytes.into();
        }
        ReplicaRead::Leaf { cursor, leaf } => {
            let (replica, leaf) = (runner.try_replica()?, leaf.ok_or(Refusal::BadRows)?);
            write_listing(replica.leaf(range, leaf, cursor, LEAF_BYTES)?, out);
        }
        ReplicaRead::Tombstones { cursor, before_ms } => {
            let (replica, before_ms) = (runner.try_replica()?, before_ms.ok_or(Refusal::BadRows)?);
            write_listing(replica.tombstones(range, cursor, before_ms)?, out);
        }
        ReplicaRead::Backup(encoded) => {
            *out = backup::serve(runner, request, encoded, false)?.0.into()
        }
    }
    Ok(())
}

fn fetch(
    replica: &mut Replica,
    digests: codec::Digests<'_>,
    out: &mut Answer,
) -> Result<(), Refusal> {
    for pair in digests.rows() {
        let (row, digest) = pair?;
        match replica.compare(row, digest)? {
            Compared::Same => out.extend_from_slice_copy(&SAME.to_le_bytes()),
            Compared::Nothing => write_counted(&[], out),
            Compared::Other(object) => write_counted(object, out),
        }
    }
    for (hash, actor) in digests.tags() {
        out.extend(replica.tag_digest(hash, actor)?.to_le_bytes());
    }
    Ok(())
}

/// Appends the next cursor, and then the digest and position of each row.
fn write_listing((rows, next): (Digests, Vec<u8>), out: &mut Answer) {
    out.extend_from_slice_copy(DONE);
    write_counted(&next, out);
    for (place, digest) in rows {
        out.extend(digest.to_le_bytes());
        write_counted(&place, out);
    }
}

/// Appends the length of `bytes` (u32, little-endian) and then the bytes. The store's limits ensure
/// that the length fits.
fn write_counted(bytes: &[u8], out: &mut Answer) {
    out.extend_from_slice_copy(&u32::try_from(bytes.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice_copy(bytes);
}

/// Merges the objects in `first`, and those in the merge requests at the front of the mailbox, in
/// one write batch.
fn merge(
    runner: &mut GuestRunner,
    first: Box<Request>,
    mailbox: &mut VecDeque<Box<Request>>,
    replies: &mut Replies,
) {
    runner.service().note_activity();
    let mut merged: SmallVec<(ReplyTo, bool, bool), 8> = SmallVec::new();
    let mut hashes: SmallVec<u64, 32> = SmallVec::new();
    let (mut bulk, mut bytes) = (false, 0);
    let Some(state) = runner.state() else {
        return replies.fail(first.reply_to, &Failure::Draining);
    };
    state.roll_back();
    let mut first = Some(first);
    while let Some(request) = first.take().or_else(|| mailbox.pop_front()) {
        let Op::Write(ReplicaWrite::Merge(rows)) = Op::of(&request) else {
            mailbox.push_front(request);
            break;
        };
        if !rows.is_intact() {
            replies.fail(request.reply_to, &Refusal::BadRows.into());
            continue;
        }
        let full = hashes.len() >= MERGE_ROWS_MAX || bytes >= MERGE_BYTES_MAX;
        // `full` is tested first, to skip the search for duplicate rows. That search would take
        // quadratic time for two large requests.
        if full
            || rows
                .changes()
                .any(|change| hashes.contains(&change.row.hash))
        {
            // This request waits for the next write batch. Either this batch is full, or the
            // request merges a row that is already in it, and must read the result of that earlier
            // merge.
            mailbox.push_front(request);
            break;
        }
        bulk |= rows.is_bulk();
        bytes += rows.bytes().len();
        let before = state.staged();
        match stage(state, rows.changes(), &mut hashes) {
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
    match runner.commit() {
        Ok(commit) => {
            if bulk {
                vnode_cluster::failpoint("page-merged");
            }
            // If the merge changed nothing, its reply waits for the last commit, because the
            // objects that were already stored may not be on disk yet.
            let commit = commit.or(runner.last_commit());
            for (to, on_disk, traced) in merged {
                let version = traced.then(|| &**runner.version().version());
                replies.answer(to, commit, on_disk, &done(version));
            }
        }
        Err(failure) => {
            for (to, ..) in merged {
                replies.fail(to, &failure);
            }
        }
    }
}

/// Stages a merge of each row, and appends the rows' hashes to `hashes`.
fn stage(
    state: &mut VnodeState,
    mut rows: Changes<'_>,
    hashes: &mut SmallVec<u64, 32>,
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

/// The local digests of a command's keys, and of its whole tag if `covers_tag` is set.
pub(crate) fn digests(
    runner: &mut GuestRunner,
    request: &Request,
    covers_tag: bool,
) -> Result<(SmallVec<Held, 1>, Option<TagDigest>), Failure> {
    let (site, replica) = runner.split();
    let (replica, mut held) = (replica.ok_or(Failure::Draining)?, SmallVec::new());
    for row in site.declared_rows(request) {
        let (hash, digest) = (row.hash, replica.digest(row)?);
        held.push(Held { hash, digest });
    }
    if !covers_tag {
        return Ok((held, None));
    }
    let (hash, actor) = (request.hash, replica.actor());
    let digest = replica.tag_digest(hash, actor).map_err(Refusal::from)?;
    Ok((
        held,
        Some(TagDigest {
            hash,
            actor,
            digest,
        }),
    ))
}

/// The digest of a command's only key. `None` if it has several keys, this replica is incomplete, or
/// the row is not cached.
pub(crate) fn cached_digest(runner: &mut GuestRunner, request: &Request) -> Option<u64> {
    let (site, replica) = runner.split();
    let spec = site.version.command(request.command)?;
    let mut positions = spec.key_positions(request.words.len());
    let (Some(position), None) = (positions.next(), positions.next()) else {
        return None;
    };
    let (hash, key) = (request.hash, request.words.get(position));
    let (row, replica) = (RowKey { hash, key }, replica?);
    let is_complete = !site.service.gaps.contains(site.partition, request.range);
    (is_complete && replica.store().is_cached(row)).then(|| replica.digest(row).ok())?
}

/// Prefetches the rows that a request needs into the CPU cache.
pub(crate) fn prefetch(store: &dyn Store, request: &Request, ahead: Ahead) {
    // For a command, prefetch by the request's hash alone. Decoding the command would load its
    // arguments, which are not in the CPU cache yet.
    if request.work.is_named() {
        return store.expect(request.hash, ahead);
    }
    let expect = |row: RowKey<'_>| store.expect(row.hash, ahead);
    match Op::of(request) {
        Op::Write(ReplicaWrite::Merge(rows)) => rows
            .changes()
            .take(PREFETCH_MAX)
            .for_each(|change| expect(change.row)),
        Op::Read(ReplicaRead::Fetch(digests)) => digests
            .rows()
            .take(PREFETCH_MAX)
            .flatten()
            .for_each(|(row, _)| expect(row)),
        _ => {}
    }
}
