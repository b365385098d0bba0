//! Random choices, derived from the command's seed.

use std::collections::BTreeMap;

use guest_sdk::prelude::*;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) struct Random {
    seed: u64,
    draws: u64,
}

impl Random {
    pub(crate) fn new(command: &Command) -> Self {
        let seed = command.context().seed;
        Self { seed, draws: 0 }
    }

    /// A random number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        let bits = xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed);
        usize::try_from(bits % bound.max(1) as u64).unwrap_or(0)
    }

    /// Iterates over `0..bound` in random order. The shuffle is lazy, so its time and memory depend
    /// only on how many numbers the caller consumes.
    pub(crate) fn shuffled(mut self, bound: usize) -> impl Iterator<Item = usize> {
        // A Fisher-Yates shuffle that stores only the numbers that have moved.
        let mut moved = BTreeMap::new();
        (0..bound).map(move |next| {
            let chosen = next + self.below(bound - next);
            let displaced = moved.get(&next).copied().unwrap_or(next);
            moved.insert(chosen, displaced).unwrap_or(chosen)
        })
    }
}
