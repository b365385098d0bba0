//! Randomness for guests: unpredictable from outside, repeatable within one process.
//!
//! All random values are derived from the identity of the call and from secret keys that the
//! process generates once. A command that runs again, or in a shadow, therefore gets the same
//! bytes. No output can be predicted from another output. The simulator uses fixed keys.

use std::sync::LazyLock;

use chacha20::ChaCha12Rng;
use chacha20::rand_core::{Rng, SeedableRng};
use sha2::{Digest, Sha256};
use siphasher::sip::SipHasher24;
use vnode_store::Dot;
use xxhash_rust::xxh3::xxh3_64;

use super::Scope;

struct Keys {
    seeds: SipHasher24,
    hash_maps: SipHasher24,
    procedures: SipHasher24,
    streams: [u8; 32],
}

static KEYS: LazyLock<Keys> = LazyLock::new(|| {
    #[allow(
        clippy::disallowed_methods,
        reason = "system randomness is allowed here because a simulation uses a fixed seed instead"
    )]
    let mut source: ChaCha12Rng = match vnode_cluster::simulation::is_active() {
        true => ChaCha12Rng::seed_from_u64(0),
        false => rand::make_rng(),
    };
    let mut streams = [0; 32];
    source.fill_bytes(&mut streams);
    let mut hasher = || SipHasher24::new_with_keys(source.next_u64(), source.next_u64());
    Keys {
        seeds: hasher(),
        hash_maps: hasher(),
        procedures: hasher(),
        streams,
    }
});

/// A keyed hash of a request id, cheap enough to compute for every command.
pub fn seed(id: u64) -> u64 {
    KEYS.seeds.hash(&id.to_le_bytes())
}

/// The seed of the procedure with this id, which cannot be guessed from the id or from [`seed`].
#[doc(hidden)]
pub fn secret_seed(id: u64) -> [u8; 32] {
    let mut secret = [0; 32];
    for (part, nth) in secret.as_chunks_mut().0.iter_mut().zip(0_u64..) {
        let input = u128::from(id) << 64 | u128::from(nth);
        *part = KEYS.procedures.hash(&input.to_le_bytes()).to_le_bytes();
    }
    secret
}

/// The result of `wasi:random/insecure-seed`, with which guests seed their hash maps. It is derived
/// from a separate secret key, because a hash map's iteration order can reveal the seed. All
/// instances get the same seed, so that a shadow iterates in the same order as the serving
/// instance.
///
/// A `variant` other than 0 gives another seed, to test whether a result depends on iteration
/// order.
pub(super) fn hash_map_seed(variant: u64) -> (u64, u64) {
    let half = |half: u64| {
        let input = u128::from(variant) << 64 | u128::from(half);
        KEYS.hash_maps.hash(&input.to_le_bytes())
    };
    (half(0), half(1))
}

/// The kind of guest call. Calls of different kinds get different random streams, even if their
/// `Scope` is the same.
#[derive(Clone, Copy)]
enum Call {
    Command,
    /// A call for a coverage command's second or later page. Holds the hash of the page's cursor.
    Page(u64),
    /// A call of `init` or a lifecycle hook, where a guest may seed its own random generator.
    Lifecycle,
}

/// The `wasi:random` stream of the running call.
pub(super) struct Random {
    /// An id that is unique to the vnode state that owns this stream.
    owner: Dot,
    lifecycle_calls: u64,
    call: Call,
    /// The random number generator. It is created on first use, so that calls that need no
    /// randomness do not pay for it.
    generator: Option<Box<ChaCha12Rng>>,
}

impl Random {
    pub(super) fn new(owner: Dot) -> Random {
        Random {
            owner,
            lifecycle_calls: 0,
            call: Call::Command,
            generator: None,
        }
    }

    pub(super) fn begin_command(&mut self) {
        self.begin(Call::Command);
    }

    pub(super) fn begin_page(&mut self, cursor: Option<&[u8]>) {
        self.begin(cursor.map_or(Call::Command, |cursor| Call::Page(xxh3_64(cursor))));
    }

    pub(super) fn begin_lifecycle_call(&mut self) {
        self.lifecycle_calls += 1;
        self.begin(Call::Lifecycle);
    }

    fn begin(&mut self, call: Call) {
        self.call = call;
        self.generator = None;
    }

    /// Returns the next 64 random bits. A guest call that batches commands of several vnodes
    /// (`shared`) uses a different random stream than an unshared call. Otherwise, if the batch's
    /// first command were rerun alone, it could get bytes that another vnode's commands have
    /// already used.
    pub(super) fn next(&mut self, scope: &Scope, shared: bool) -> u64 {
        let generator = self.generator.get_or_insert_with(|| {
            let call = match self.call {
                Call::Command => [0, shared.into(), 0, 0],
                Call::Page(cursor) => [1, cursor, 0, 0],
                Call::Lifecycle => [2, self.owner.actor, self.owner.seq, self.lifecycle_calls],
            };
            let scope = [scope.seed, scope.now_ms, scope.range.id().into()];
            let mut key = Sha256::new_with_prefix(KEYS.streams);
            for word in call.into_iter().chain(scope) {
                key.update(word.to_le_bytes());
            }
            Box::new(ChaCha12Rng::from_seed(key.finalize().into()))
        });
        generator.next_u64()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use vnode_ring::PartitionId;

    use super::*;

    fn scope(seed: u64, range: u16) -> Scope {
        Scope {
            range: PartitionId::from_id(range),
            writes: false,
            now_ms: 1,
            seed,
        }
    }

    fn random(actor: u64) -> Random {
        Random::new(Dot { actor, seq: 1 })
    }

    #[test]
    fn command_gets_the_same_random_bytes_when_rerun_on_the_same_or_another_guest_instance() {
        let draw = |random: &mut Random| {
            random.begin_command();
            [(); 100].map(|()| random.next(&scope(7, 0), false))
        };
        let mut serving = random(1);
        let first = draw(&mut serving);
        serving.begin_lifecycle_call();
        assert_eq!(draw(&mut serving), first);
        assert_eq!(draw(&mut random(2)), first);
    }

    #[test]
    fn different_guest_calls_never_get_the_same_random_values() {
        let mut seen = BTreeSet::from([seed(7), hash_map_seed(0).0, hash_map_seed(0).1]);
        let mut draw = |random: &mut Random, scope: Scope, shared| {
            assert!((0..100).all(|_| seen.insert(random.next(&scope, shared))));
        };
        let mut vnode = random(1);
        for (seed, range, shared) in [(7, 0, false), (8, 0, false), (7, 1, false), (7, 0, true)] {
            vnode.begin_command();
            draw(&mut vnode, scope(seed, range), shared);
        }
        for cursor in [b"a", b"b"] {
            vnode.begin_page(Some(cursor));
            draw(&mut vnode, scope(7, 0), false);
        }
        for mut vnode in [vnode, random(2)] {
            for _restart in 0..2 {
                vnode.begin_lifecycle_call();
                draw(&mut vnode, scope(7, 0), false);
            }
        }
    }
}
