//! A seeded random number generator that is stable across machines and releases.
//!
//! It is SplitMix64 (Steele, Lea and Flood 2014), implemented here because seeds in bug reports
//! must stay valid for years and libraries change their small generators.

use std::ops::RangeInclusive;

/// A seeded random number generator. Equal seeds give equal numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dice(u64);

impl Dice {
    /// A generator with this seed.
    pub fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    /// Derives independent random stream `number` from `seed`, for example one stream per client.
    pub fn of(seed: u64, number: u64) -> Dice {
        let mut dice = Dice(seed);
        let base = dice.number();
        let mut own = Dice(base ^ number.wrapping_mul(0xd6e8_feb8_6659_fd93));
        Dice(own.number())
    }

    /// The next random number.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number in the range, or its start if the range is empty.
    pub fn within(&mut self, range: &RangeInclusive<u64>) -> u64 {
        let size = range.end().saturating_sub(*range.start()).saturating_add(1);
        range.start() + self.number() % size
    }

    /// A random index below `length`, which must not be 0.
    pub fn index(&mut self, length: usize) -> usize {
        let place = self.number() % length.max(1) as u64;
        usize::try_from(place).unwrap_or(0)
    }

    /// Returns true with a probability of `percent` / 100.
    pub fn percent(&mut self, percent: u8) -> bool {
        self.number() % 100 < u64::from(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_generator_matches_published_splitmix64_values() {
        let mut dice = Dice::new(1_234_567);
        let numbers = [(); 3].map(|()| dice.number());
        let published = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
        ];
        assert_eq!(numbers, published);
    }

    #[test]
    fn random_numbers_cover_their_range_and_booleans_have_the_requested_probability() {
        let mut dice = Dice::new(1);
        let drawn: std::collections::BTreeSet<u64> =
            (0..200).map(|_| dice.within(&(3..=6))).collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [3, 4, 5, 6]);
        let hits = (0..10_000).filter(|_| dice.percent(30)).count();
        assert!((2_800..3_200).contains(&hits), "{hits}");
        assert!(!dice.percent(0) && dice.percent(100));
    }

    #[test]
    fn random_streams_derived_from_one_seed_give_different_values() {
        let first = |number| Dice::of(7, number).number();
        let drawn: std::collections::BTreeSet<u64> = (0..1_000).map(first).collect();
        assert_eq!(drawn.len(), 1_000);
        assert_ne!(Dice::of(8, 1).number(), first(1));
    }
}
