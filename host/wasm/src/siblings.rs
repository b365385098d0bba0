//! Limits the total size of a key's siblings, so that one command can always read and resolve them.

use vnode_ring::Object;

use super::Limits;

/// The divisor of the guest's memory limit that gives the maximum total size of a key's siblings.
/// Only a fraction is allowed, because building a reply copies the siblings several times.
const MEMORY_SHARE: usize = 8;

#[derive(Debug, thiserror::Error)]
#[error(
    "the key would have {bytes} bytes of siblings, but the limit is {max} (reply_bytes_max, \
     memory_per_vnode); to resolve them, read the key and write one value with its causal context"
)]
pub(super) struct SiblingsTooBig {
    bytes: usize,
    max: usize,
}

/// The total size of an object's siblings, or 0 if it has at most one value.
pub(super) fn bytes(object: &Object) -> usize {
    match object.live().nth(1) {
        Some(_) => object.live().map(<[u8]>::len).sum(),
        None => 0,
    }
}

/// Checks the total size of a key's siblings after a client's write. Merges between replicas are
/// never refused.
pub(super) fn check(object: &Object, limits: &Limits) -> Result<(), SiblingsTooBig> {
    let max = (limits.memory_bytes_max / MEMORY_SHARE).min(limits.reply_bytes_max);
    match bytes(object) {
        bytes if bytes > max => Err(SiblingsTooBig { bytes, max }),
        _ => Ok(()),
    }
}
