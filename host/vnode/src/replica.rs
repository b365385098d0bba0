//! The replies that a vnode gives to other replicas, and their decoders.

use std::borrow::Cow;

use smallvec::SmallVec;
use vnode_replica::Digests;
use vnode_ring::Leaves;

#[doc(hidden)]
pub use crate::op::codec::checksum_matches;
use crate::op::codec::numbers;
pub use crate::op::codec::page_checksum;
use crate::trace::sign;

/// Sent in place of an object's length in the reply to a `Work::Fetch`, when the requester
/// already has the same object.
pub(crate) const SAME: u32 = u32::MAX;
/// The prefix of a replica's successful reply. Any payload follows it.
pub const DONE: &[u8] = b"+";
/// The reply prefix that an incomplete replica uses instead of [`DONE`] for a `Work::Fetch`. Older
/// releases do not support this prefix and treat the reply as a failure, which is safe.
pub const INCOMPLETE: &[u8] = b"?";

/// Another replica's reply to a `Work::Fetch` for one key.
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
pub fn fetched(answer: &[u8], keys: usize) -> Option<SmallVec<Fetched<'_>, 8>> {
    let (all, rest) = split_fetched(answer, keys)?;
    rest.is_empty().then_some(all)
}

/// The tag digests that follow the per-key entries in the reply to a fetch. Release 0.1.0 sends
/// none.
pub fn fetched_tags(answer: &[u8], keys: usize) -> impl Iterator<Item = u64> {
    numbers(split_fetched(answer, keys).unwrap_or_default().1)
}

/// Splits the reply to a fetch into its per-key entries and the remaining bytes.
pub fn split_fetched(answer: &[u8], keys: usize) -> Option<(SmallVec<Fetched<'_>, 8>, &[u8])> {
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
    /// The root hash of the replica's tree equals the requester's root hash.
    Same,
    /// The root hashes differ. The variant contains the leaves of the replica's hash tree.
    Leaves(Leaves),
}

/// Decodes the reply to a `Work::Leaves`.
pub fn leaves(answer: &[u8]) -> Option<Summed> {
    Some(match is_done(answer)? {
        [] => Summed::NotYet,
        root if root.len() == size_of::<u64>() => Summed::Same,
        leaves => Summed::Leaves(Leaves::decode(leaves).ok()?),
    })
}

/// Decodes the reply to a `Work::Leaf` or `Work::Tombstones` into a page of digests and the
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

/// Decodes the reply to a `Work::Page` into rows and the next cursor, which is empty after the
/// last page.
pub fn page(answer: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = is_done(answer)?.split_first_chunk()?;
    let (next, rows) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((rows, next))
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

/// The header of the reply to a `Work::Fetch`.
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
