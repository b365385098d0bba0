//! Seeded random choice of operations and keys. With the same seed, a worker repeats the same
//! sequence in every run.

use std::convert::Infallible;
use std::ops::Range;

use rand_distr::{Distribution, Zipf};

/// The SplitMix64 generator (Steele, Lea and Flood 2014): very fast, and good enough for choosing
/// keys.
#[derive(Clone, Debug)]
pub(super) struct SplitMix64(u64);

impl SplitMix64 {
    /// Creates one worker's generator, which is independent of the other workers'.
    pub(super) fn of(seed: u64, worker: u64) -> Self {
        Self(mix(seed) ^ mix(worker.wrapping_add(GOLDEN)))
    }

    /// Returns the next random number.
    pub(super) fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GOLDEN);
        mix(self.0)
    }

    /// Returns a uniformly random number below `bound`, or 0 if `bound` is 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        // Use Lemire's multiply-and-shift instead of a modulo. Its bias is negligible: at most
        // bound / 2^64.
        let product = u128::from(self.number()) * u128::from(bound);
        u64::try_from(product >> 64).unwrap_or_default()
    }
}

/// Lets `rand_distr` distributions sample from this generator.
impl rand::TryRng for SplitMix64 {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::try_from(self.number() >> 32).unwrap_or_default())
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.number())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            let number = self.number().to_le_bytes();
            for (byte, drawn) in chunk.iter_mut().zip(number) {
                *byte = drawn;
            }
        }
        Ok(())
    }
}

/// The range of key numbers that a run uses, and the distribution from which keys are drawn.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    first: u64,
    count: u64,
    /// The Zipf distribution of the keys; `None` for a uniform distribution.
    zipf: Option<Zipf<f64>>,
}

impl Keys {
    /// Creates `count` keys starting at `first`. If `exponent` is given, keys follow a Zipf
    /// distribution: the probability of key `first + k` is proportional to 1 / (k + 1)^exponent.
    ///
    /// # Errors
    /// Fails if the Zipf parameters are invalid.
    pub(super) fn new(first: u64, count: u64, exponent: Option<f64>) -> Result<Self, String> {
        // Limit `count`, so that `first + count` does not overflow.
        let count = count.min(u64::MAX - first);
        let zipf = exponent.map(|exponent| Zipf::new(count as f64, exponent));
        Ok(Self {
            first,
            count,
            zipf: zipf.transpose().map_err(|error| error.to_string())?,
        })
    }

    /// The range of all keys.
    pub(super) fn all(&self) -> Range<u64> {
        self.first..self.first + self.count
    }

    /// Draws a random key.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a Zipf sample is a whole number from 1 to the key count"
    )]
    pub(super) fn draw(&self, rng: &mut SplitMix64) -> u64 {
        let place = match &self.zipf {
            // Subtract 1, because Zipf ranks start at 1.
            Some(zipf) => (zipf.sample(rng) as u64).clamp(1, self.count.max(1)) - 1,
            None => rng.below(self.count),
        };
        self.first + place
    }
}

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// SplitMix64's finalizer: flipping one input bit flips about half of the output bits.
pub(super) fn mix(number: u64) -> u64 {
    let mut mixed = number;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_generator_matches_the_splitmix64_test_vector() {
        let mut rng = SplitMix64(1_234_567);
        let published = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
        ];
        assert_eq!([(); 3].map(|()| rng.number()), published);
    }

    #[test]
    fn bounded_random_numbers_are_uniformly_distributed() {
        let mut rng = SplitMix64::of(1, 0);
        let mut seen = [0_u32; 10];
        for _ in 0..100_000 {
            seen[usize::try_from(rng.below(10)).unwrap()] += 1;
        }
        assert!(
            seen.iter().all(|count| (9_500..10_500).contains(count)),
            "{seen:?}"
        );
        assert_eq!(rng.below(0), 0);
    }

    #[test]
    fn zipf_keys_are_drawn_in_inverse_proportion_to_their_rank() {
        let keys = Keys::new(0, 1000, Some(1.0)).unwrap();
        let mut rng = SplitMix64::of(2, 0);
        let mut seen = vec![0_u32; 1000];
        for _ in 0..200_000 {
            seen[usize::try_from(keys.draw(&mut rng)).unwrap()] += 1;
        }
        // With 1000 keys, the first key should get 1 / (1 + 1/2 + ... + 1/1000) = 13.4 % of the
        // draws, and the tenth key 1.34 %.
        assert!((26_000..27_500).contains(&seen[0]), "{}", seen[0]);
        assert!((2_450..2_950).contains(&seen[9]), "{}", seen[9]);
        assert!(seen[500..].iter().any(|count| *count > 0));
        assert!(Keys::new(0, 10, Some(-1.0)).is_err());
    }

    #[test]
    fn benchmark_key_range_starts_at_the_configured_first_key_and_does_not_overflow() {
        for exponent in [None, Some(0.9)] {
            let mut rng = SplitMix64::of(3, 0);
            let keys = Keys::new(1000, 5, exponent).unwrap();
            assert_eq!(keys.all(), 1000..1005);
            let drawn: std::collections::BTreeSet<u64> =
                (0..500).map(|_| keys.draw(&mut rng)).collect();
            assert!(drawn.into_iter().eq(keys.all()), "{exponent:?}");
        }
        let last = Keys::new(u64::MAX - 2, 10, None).unwrap();
        assert_eq!(last.all().count(), 2);
    }

    #[test]
    fn each_combination_of_seed_and_worker_gets_a_distinct_random_sequence() {
        let first = |seed, worker| SplitMix64::of(seed, worker).number();
        let all: std::collections::BTreeSet<u64> = (0..30)
            .flat_map(|seed| (0..30).map(move |worker| first(seed, worker)))
            .collect();
        assert_eq!(all.len(), 900);
        assert_eq!(first(7, 3), first(7, 3));
    }
}
