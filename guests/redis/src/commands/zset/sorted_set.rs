//! Keeps the two trees of a sorted set consistent with each other.
//!
//! The first tree maps each member to its score. The second tree, the ranking, orders the members.
//! Its keys are a score followed by a member, encoded so that byte order equals the order of the
//! set.

use std::ops::Range;

use guest_sdk::prelude::*;

use crate::storage::{Collection, Direction, Entry, Target, Type};

const SCORE_BYTES: usize = 8;
/// Removing fewer members than this never rebuilds a set.
const REBUILD_MIN: usize = 1000;
const SIGN: u64 = 1 << 63;

pub(in crate::commands) struct Scored {
    pub(in crate::commands) member: Vec<u8>,
    pub(in crate::commands) score: f64,
}

impl Scored {
    pub(in crate::commands) fn pair(self) -> [Reply; 2] {
        [self.member.into(), self.score.into()]
    }
}

pub(in crate::commands) struct SortedSet<'a>(pub(in crate::commands) Collection<'a>);

impl<'a> SortedSet<'a> {
    pub(in crate::commands) fn open(command: &'a Command, key: &'a [u8]) -> Result<Self> {
        Collection::open(command, key, Type::SortedSet).map(Self)
    }

    /// Overwrites `key` with a sorted set of `members`, which must be distinct. Replies with the
    /// member count.
    pub(in crate::commands) fn store(
        command: &Command,
        key: &[u8],
        members: &[Scored],
        event: &str,
    ) -> Result<Reply> {
        let mut set = SortedSet(Collection::replace(command, key, Type::SortedSet)?);
        set.fill(members)?;
        set.save(event)?;
        Ok(Reply::count(members.len()))
    }

    /// Adds distinct members to an empty set.
    pub(in crate::commands) fn fill<'m>(&mut self, members: &'m [Scored]) -> Result<()> {
        let encoded = |one: &'m Scored| (encode_score(one.score), one.member.as_slice());
        let mut pairs = Vec::from_iter(members.iter().map(encoded));
        // A small set is scanned in the order of insertion. The members of a large one often arrive
        // in the order in which they are stored, which spares a sort.
        if pairs.len() < REBUILD_MIN {
            pairs.sort_unstable();
        }
        let scores = Vec::from_iter(pairs.iter().map(|(score, _)| score.to_be_bytes()));
        let entries = pairs.iter().zip(&scores).map(|((_, key), value)| Entry { key, value });
        self.0.members().fill(entries)?;
        pairs.sort_unstable();
        let key = |(score, member): (u64, &[u8])| [&score.to_be_bytes(), member].concat();
        let keys = Vec::from_iter(pairs.into_iter().map(key));
        self.0.index().insert(0, keys.iter().map(|key| Entry { key, value: &[] }))
    }

    pub(in crate::commands) fn save(self, event: &str) -> Result<()> {
        self.0.save(event)
    }

    pub(in crate::commands) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::commands) fn score(&mut self, member: &[u8]) -> Result<Option<f64>> {
        Ok(self.0.members().get(member)?.map(decode_score))
    }

    /// The number of members that sort before this score and name.
    pub(in crate::commands) fn count_below(&mut self, score: f64, member: &[u8]) -> Result<usize> {
        self.0.index().rank(&rank_key(score, member))
    }

    /// How many members have this score or a lower one.
    pub(in crate::commands) fn count_up_to(&mut self, score: f64) -> Result<usize> {
        self.0.index().rank(&(encode_score(score) + 1).to_be_bytes())
    }

    /// The number of members that sort lexicographically before `member`. Assumes that the set's
    /// score order is also its lexicographic order.
    pub(in crate::commands) fn count_named_below(&mut self, member: &[u8]) -> Result<usize> {
        // Redis documents that lexicographic ranges need equal scores, but they also work when the
        // scores increase in lexicographic order. A binary search by rank handles both cases.
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.0.index().at(middle)?.key.get(SCORE_BYTES..) < Some(member) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    pub(in crate::commands) fn range(
        &mut self,
        ranks: Range<usize>,
        direction: Direction,
    ) -> Result<Vec<Scored>> {
        self.0.index().collect(ranks, direction, |entry| Scored {
            member: entry.key.get(SCORE_BYTES..).unwrap_or_default().to_vec(),
            score: decode_score(entry.key),
        })
    }

    /// Sets a member's score. `old` is its current score, if any.
    pub(in crate::commands) fn put(
        &mut self,
        member: &[u8],
        old: Option<f64>,
        score: f64,
    ) -> Result<()> {
        if let Some(old) = old {
            self.0.index().remove(Target::Key(&rank_key(old, member)))?;
        }
        let key = &rank_key(score, member);
        self.0.index().put(Target::Key(key), Entry { key, value: &[] })?;
        self.0.members().put(member, &encode_score(score).to_be_bytes()).map(drop)
    }

    /// Removes `member`, and returns whether it existed.
    pub(in crate::commands) fn remove(&mut self, member: &[u8]) -> Result<bool> {
        let Some(score) = self.score(member)? else {
            return Ok(false);
        };
        self.0.index().remove(Target::Key(&rank_key(score, member)))?;
        self.0.members().remove(member)
    }

    pub(in crate::commands) fn remove_range(&mut self, ranks: Range<usize>) -> Result<()> {
        // Building a set costs about a third as much for each member as removing one.
        let len = self.len();
        if ranks.len() == len || ranks.len() > REBUILD_MIN && ranks.len() > len / 4 {
            let mut kept = self.range(0..ranks.start, Direction::Forward)?;
            kept.extend(self.range(ranks.end..len, Direction::Forward)?);
            self.0.clear()?;
            return self.fill(&kept);
        }
        for scored in self.range(ranks.clone(), Direction::Forward)? {
            self.0.members().remove(&scored.member)?;
        }
        self.0.index().remove_range(ranks)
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
pub(in crate::commands) fn decode_score(bytes: &[u8]) -> f64 {
    let bits = bytes.first_chunk().map_or(SIGN, |bytes| u64::from_be_bytes(*bytes));
    f64::from_bits(if bits & SIGN == 0 {
        !bits
    } else {
        bits & !SIGN
    })
}
