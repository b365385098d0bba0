//! Keeps the two trees of a sorted set consistent with each other.
//!
//! The first tree maps each member to its score. The second tree, the ranking, orders the members.
//! Its keys are a score followed by a member, encoded so that byte order equals the order of the
//! set.

use std::ops::Range;

use guest_sdk::prelude::*;

use crate::storage::{Collection, Direction, Entry, Target, Type};

const SCORE_BYTES: usize = 8;
const SIGN: u64 = 1 << 63;

pub(super) struct Scored {
    pub(super) member: Vec<u8>,
    pub(super) score: f64,
}

impl Scored {
    pub(super) fn pair(self) -> [Reply; 2] {
        [self.member.into(), self.score.into()]
    }
}

pub(super) struct SortedSet<'a>(pub(super) Collection<'a>);

impl<'a> SortedSet<'a> {
    pub(super) fn open(command: &'a Command, key: &'a [u8]) -> Result<Self> {
        Collection::open(command, key, Type::SortedSet).map(Self)
    }

    /// Overwrites `key` with a sorted set of `members`, which must be distinct. Replies with the
    /// member count.
    pub(super) fn store(command: &Command, key: &[u8], members: &[Scored]) -> Result<Reply> {
        let mut keys: Vec<_> = members.iter().map(|one| rank_key(one.score, &one.member)).collect();
        keys.sort_unstable();
        let mut set = Collection::replace(command, key, Type::SortedSet)?;
        set.ranking().insert(0, keys.iter().map(|key| Entry { key, value: &[] }))?;
        let parts = keys.iter().map(|key| key.split_at(SCORE_BYTES));
        set.members().fill(parts.map(|(value, key)| Entry { key, value }))?;
        set.save()?;
        Ok(Reply::count(members.len()))
    }

    pub(super) fn save(self) -> Result<()> {
        self.0.save()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn score(&mut self, member: &[u8]) -> Result<Option<f64>> {
        Ok(self.0.members().get(member)?.map(decode_score))
    }

    /// The number of members that sort before this score and name.
    pub(super) fn count_below(&mut self, score: f64, member: &[u8]) -> Result<usize> {
        self.0.ranking().rank(&rank_key(score, member))
    }

    /// How many members have this score or a lower one.
    pub(super) fn count_up_to(&mut self, score: f64) -> Result<usize> {
        self.0.ranking().rank(&(encode_score(score) + 1).to_be_bytes())
    }

    /// The number of members that sort lexicographically before `member`. Assumes that the set's
    /// score order is also its lexicographic order.
    pub(super) fn count_named_below(&mut self, member: &[u8]) -> Result<usize> {
        // Redis documents that lexicographic ranges need equal scores, but they also work when the
        // scores increase in lexicographic order. A binary search by rank handles both cases.
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.0.ranking().at(middle)?.key.get(SCORE_BYTES..) < Some(member) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    pub(super) fn range(
        &mut self,
        ranks: Range<usize>,
        direction: Direction,
    ) -> Result<Vec<Scored>> {
        self.0.ranking().collect(ranks, direction, |entry| Scored {
            member: entry.key.get(SCORE_BYTES..).unwrap_or_default().to_vec(),
            score: decode_score(entry.key),
        })
    }

    /// Sets a member's score. `old` is its current score, if any.
    pub(super) fn put(&mut self, member: &[u8], old: Option<f64>, score: f64) -> Result<()> {
        if let Some(old) = old {
            self.0.ranking().remove(Target::Key(&rank_key(old, member)))?;
        }
        let key = &rank_key(score, member);
        self.0.ranking().put(Target::Key(key), Entry { key, value: &[] })?;
        self.0.members().put(member, &encode_score(score).to_be_bytes()).map(drop)
    }

    /// Removes `member`, and returns whether it existed.
    pub(super) fn remove(&mut self, member: &[u8]) -> Result<bool> {
        let Some(score) = self.score(member)? else {
            return Ok(false);
        };
        self.0.ranking().remove(Target::Key(&rank_key(score, member)))?;
        self.0.members().remove(member)
    }

    pub(super) fn remove_range(&mut self, ranks: Range<usize>) -> Result<()> {
        if ranks.len() == self.len() {
            return self.0.clear();
        }
        for scored in self.range(ranks.clone(), Direction::Forward)? {
            self.0.members().remove(&scored.member)?;
        }
        self.0.ranking().remove_range(ranks)
    }
}

fn rank_key(score: f64, member: &[u8]) -> Vec<u8> {
    [&encode_score(score).to_be_bytes(), member].concat()
}

/// Encodes a score as an integer, so that the integers sort in the same order as the scores.
fn encode_score(score: f64) -> u64 {
    // Add 0.0 to turn -0.0 into 0.0, so that both have the same encoding.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// Decodes the score at the start of `bytes`.
pub(super) fn decode_score(bytes: &[u8]) -> f64 {
    let bits = bytes.first_chunk().map_or(SIGN, |bytes| u64::from_be_bytes(*bytes));
    f64::from_bits(if bits & SIGN == 0 {
        !bits
    } else {
        bits & !SIGN
    })
}
