//! A PN-counter, with separate totals for each actor.
//!
//! An actor's totals of increments and decrements only grow, and only that actor changes them. The
//! larger total is therefore the later one, and merging takes the maximum of each.

use std::collections::BTreeMap;

use guest_sdk::prelude::*;

/// The marker byte at the end of the wide encoding, in which each total takes 16 bytes. The usual
/// narrow encoding has 8-byte totals, and is the only one that older versions of this guest can
/// read.
const WIDE: u8 = b'w';

/// A counter's stored value: each actor's total increments and total decrements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally(BTreeMap<u64, (u128, u128)>);

impl Tally {
    /// The inverse of [`encode`](Self::encode); `None` for any other bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        // The length identifies the encoding: it is divisible by 8 with 8-byte totals, and odd with
        // 16-byte totals because of the marker byte.
        let (entries, size) = match bytes {
            [entries @ .., WIDE] if entries.len().is_multiple_of(40) => (entries, 16),
            _ if bytes.len().is_multiple_of(24) => (bytes, 8),
            _ => return None,
        };
        let number =
            |bytes: &[u8]| bytes.iter().rfold(0, |high, low| (high << 8) | u128::from(*low));
        let entry = |entry: &[u8]| {
            let (actor, totals) = entry.split_first_chunk()?;
            let (up, down) = totals.split_at_checked(size)?;
            Some((u64::from_le_bytes(*actor), (number(up), number(down))))
        };
        entries.chunks(8 + 2 * size).map(entry).collect::<Option<_>>().map(Self)
    }

    /// Encodes the tally for storage. Equal tallies have equal encodings.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let wide = self.0.values().any(|(up, down)| *up.max(down) > u64::MAX.into());
        let size = if wide { 16 } else { 8 };
        let mut bytes = Vec::new();
        for (actor, (up, down)) in &self.0 {
            bytes.extend(actor.to_le_bytes());
            bytes.extend(up.to_le_bytes().iter().take(size));
            bytes.extend(down.to_le_bytes().iter().take(size));
        }
        bytes.extend(wide.then_some(WIDE));
        bytes
    }

    /// Adds `amount` to the totals of `actor`.
    pub(crate) fn add(&mut self, actor: u64, amount: i128) -> Result<()> {
        let (up, down) = self.0.entry(actor).or_default();
        let total = if amount < 0 { down } else { up };
        *total = total.checked_add(amount.unsigned_abs()).ok_or_else(Error::overflow)?;
        Ok(())
    }

    /// The counter's value, summed over all actors.
    pub(crate) fn sum(&self) -> i128 {
        let counted = self.0.values().map(|(up, down)| up.wrapping_sub(*down).cast_signed());
        counted.fold(0, i128::wrapping_add)
    }

    fn join(&mut self, other: Self) {
        for (actor, (up, down)) in other.0 {
            let mine = self.0.entry(actor).or_default();
            *mine = (mine.0.max(up), mine.1.max(down));
        }
    }
}

/// Merges concurrent values, ignoring those that do not decode.
pub(crate) fn merge(_key: &[u8], values: &[Vec<u8>]) -> Vec<u8> {
    let mut all = Tally::default();
    for tally in values.iter().filter_map(|value| Tally::decode(value)) {
        all.join(tally);
    }
    all.encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Vec<u8>> {
        let tally = |counts: &[(u64, i128)]| {
            let mut tally = Tally::default();
            for (actor, amount) in counts {
                tally.add(*actor, *amount).unwrap();
            }
            tally.encode()
        };
        vec![
            tally(&[]),
            tally(&[(1, 1)]),
            tally(&[(1, 5), (2, -7)]),
            tally(&[(2, -9), (3, 1)]),
            tally(&[(1, i64::MAX.into()), (3, i64::MIN.into())]),
            tally(&[(1, i128::MAX), (2, i64::MIN.into())]),
        ]
    }

    #[test]
    fn counter_merge_is_commutative_associative_and_idempotent() {
        let join = |values: &[&Vec<u8>]| {
            merge(
                b"k",
                &values.iter().map(|v| (*v).clone()).collect::<Vec<_>>(),
            )
        };
        for a in &samples() {
            assert_eq!(&join(&[a, a]), a, "idempotent");
            assert_eq!(&join(&[a]), a, "merging one value returns it");
            for b in &samples() {
                assert_eq!(join(&[a, b]), join(&[b, a]), "commutative");
                for c in &samples() {
                    let left = join(&[&join(&[a, b]), c]);
                    assert_eq!(left, join(&[a, &join(&[b, c])]), "associative");
                    assert_eq!(left, join(&[c, a, b]), "grouping and order do not matter");
                }
            }
        }
    }

    #[test]
    fn counter_state_round_trips_through_its_encoding() {
        for bytes in samples() {
            assert_eq!(Tally::decode(&bytes).unwrap().encode(), bytes);
        }
        // Small totals must keep the 8-byte encoding, because older guest versions still merge
        // these values during an upgrade.
        assert!(samples()[..5].iter().all(|bytes| bytes.len() % 24 == 0));
        assert_eq!(Tally::decode(b"12345"), None);
        assert_eq!(Tally::decode(&[0; 25]), None);
    }
}
