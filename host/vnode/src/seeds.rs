//! Derives the random `seed` that a guest receives in a command's context.

use vnode_wasm::random::seed;

use crate::request::{Request, Work};

/// A request's seed: unpredictable, but the same each time this node runs the request.
pub(super) fn of(request: &Request) -> u64 {
    match request.work {
        Work::Each => mix(request.id),
        _ => seed(request.id),
    }
}

/// Makes every replica run a command with the same random seed. The replicas share no secret from
/// which to derive a seed, so the receiving node generates the seed and sends it in place of the
/// request's id.
pub fn share_among_replicas(request: &mut Request) {
    request.id = seed(request.id);
    request.work = Work::Each;
}

/// The MurmurHash3 finaliser. Release 0.1.0 uses it to derive a seed from a request's id. It is
/// cheap, but predictable.
#[inline]
pub fn mix(id: u64) -> u64 {
    let mut z = id ^ (id >> 33);
    z = z.wrapping_mul(0xff51_afd7_ed55_8ccd);
    z ^= z >> 33;
    z = z.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    z ^ (z >> 33)
}
