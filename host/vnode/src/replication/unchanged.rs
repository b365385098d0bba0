//! Meets a strict write quorum for a causal write that has changed nothing.
//!
//! Such a write may repeat one that missed its quorum, as when a client retries after `TIMEOUT`.
//! Its keys and the rows of its tag are therefore replicated again. Even without rows, a replica
//! answers only when all its earlier commits are as durable as the request demands.

use std::collections::BTreeSet;

use vnode_replica::Compared;
use vnode_store::{Batch, Commit};

use super::{begin_written, is_read};
use crate::failure::Failure;
use crate::op::codec::Annotated;
use crate::request::{Replies, Request};
use crate::runner::GuestRunner;

/// A larger tag is compared by hash tree, and only the rows that differ are sent.
const TAG_BYTES_MAX: usize = 64 << 10;

/// Whether the command is a strict write. One that goes on blocking acknowledges nothing yet.
#[inline]
pub(super) fn needs_quorum(runner: &GuestRunner, request: &Request, reply: &[u8]) -> bool {
    request.consistency.has_strict_writes()
        && request.replicates()
        && !is_read(runner, request)
        && !matches!(Annotated::decode(reply), Some(Annotated::Waits(..)))
}

/// Holds `reply` until the request's write quorum has confirmed the rows as they are.
pub(super) fn replicate(
    runner: &mut GuestRunner,
    request: Request,
    reply: &[u8],
    replies: &mut Replies,
) {
    let (rows, has_tag) = match rows_of(runner, &request) {
        Ok((rows, has_tag)) => (rows.as_bytes().to_vec(), has_tag),
        Err(failure) => return replies.refuse(request, &failure),
    };
    let commit = runner.last_commit().unwrap_or(Commit::NONE);
    let mut written = begin_written(runner, &request, commit, rows);
    written.replies.add(request.reply_to, reply);
    written.trace = request.trace;
    match has_tag {
        true => replies.push_written(written),
        false => replies.in_large_tags.push((written, request.hash)),
    }
}

/// The rows to replicate again, and whether they include those of the request's tag.
fn rows_of(runner: &mut GuestRunner, request: &Request) -> Result<(Batch, bool), Failure> {
    let (site, replica) = runner.split();
    let replica = replica.ok_or(Failure::Draining)?;
    let tag = replica.tag_rows(request.hash, TAG_BYTES_MAX)?;
    let has_tag = tag.is_some();
    let (mut rows, mut keys) = (tag.unwrap_or_default(), BTreeSet::new());
    for row in site
        .declared_rows(request)
        .filter(|row| row.hash != request.hash)
    {
        // The digest 0 stands for no object, so any stored object differs from it.
        if keys.insert(row.key)
            && let Compared::Other(object) = replica.compare(row, 0)?
        {
            rows.pass_on(row, object);
        }
    }
    Ok((rows, has_tag))
}
