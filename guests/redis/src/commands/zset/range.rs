//! Range queries on a sorted set. Score ranges and lexicographic ranges are first converted to rank
//! ranges.

use std::ops::Range;

use guest_sdk::prelude::*;

use super::sorted_set::{Scored, SortedSet};
use super::{open, reply};
use crate::number;
use crate::options::Options;
use crate::storage::Direction::{self, Backward, Forward};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// One bound of a range query, as a position between two adjacent members of the sorted set.
enum Cut {
    Start,
    End,
    BelowScore(f64),
    AboveScore(f64),
    BelowMember(Vec<u8>),
}

impl Cut {
    /// Parses a score bound, which is inclusive (`1.5`) or exclusive (`(1.5`).
    fn at_score(word: &[u8], is_max: bool) -> Result<Self> {
        let exclusive = word.strip_prefix(b"(");
        let score = number::lenient_float(exclusive.unwrap_or(word));
        let score = score.ok_or("min or max is not a float")?;
        let is_above = exclusive.is_some() != is_max;
        Ok(if is_above {
            Self::AboveScore(score)
        } else {
            Self::BelowScore(score)
        })
    }

    /// Parses a lexicographic bound: `-`, `+`, `[member` or `(member`.
    fn at_member(word: &[u8], is_max: bool) -> Result<Self> {
        match (word, is_max) {
            (b"-", _) => Ok(Self::Start),
            (b"+", _) => Ok(Self::End),
            ([b'[', member @ ..], false) | ([b'(', member @ ..], true) => {
                Ok(Self::BelowMember(member.to_vec()))
            }
            ([b'[' | b'(', member @ ..], _) => Ok(Self::BelowMember([member, &[0]].concat())),
            _ => Err("min or max not valid string range item".into()),
        }
    }

    /// The number of members that sort before this range bound.
    fn rank(&self, set: &mut SortedSet) -> Result<usize> {
        match self {
            Self::Start => Ok(0),
            Self::End => Ok(set.len()),
            Self::BelowScore(score) => set.count_below(*score, &[]),
            Self::AboveScore(score) => set.count_up_to(*score),
            Self::BelowMember(member) => set.count_named_below(member),
        }
    }
}

enum Bounds {
    Indexes(i64, i64),
    Between(Cut, Cut),
}

impl Bounds {
    /// Parses the two range bounds that start at argument `position`. In a reverse query, the
    /// maximum comes first.
    fn parse(command: &Command, position: usize, by: By, direction: Direction) -> Result<Self> {
        let (first, last) = (command.bytes(position)?, command.bytes(position + 1)?);
        let (min, max) = if direction == Forward {
            (first, last)
        } else {
            (last, first)
        };
        Ok(match by {
            By::Rank => Self::Indexes(number::integer(first)?, number::integer(last)?),
            By::Score => Self::Between(Cut::at_score(min, false)?, Cut::at_score(max, true)?),
            By::Lex => Self::Between(Cut::at_member(min, false)?, Cut::at_member(max, true)?),
        })
    }

    fn ranks(&self, set: &mut SortedSet, direction: Direction) -> Result<Range<usize>> {
        match self {
            Self::Indexes(first, last) => {
                Ok(direction.select(0..set.len(), number::positions(*first, *last, set.len())))
            }
            Self::Between(min, max) => {
                let start = min.rank(set)?;
                Ok(start..max.rank(set)?.max(start))
            }
        }
    }
}

/// Runs a range query whose arguments `key start stop [options]` begin at `position`. Returns the
/// members, and whether WITHSCORES was given.
///
/// `fixed` is set for commands such as ZREVRANGEBYSCORE, whose name determines the kind of range
/// and the direction.
fn query(
    command: &Command,
    position: usize,
    fixed: Option<(By, Direction)>,
    allows_scores: bool,
) -> Result<(Vec<Scored>, bool)> {
    let (mut by, mut direction) = fixed.unzip();
    let (mut with_scores, mut offset, mut count) = (false, 0, -1);
    let mut options = Options::new(command, position + 3);
    while options.remain() {
        if allows_scores && options.flag("WITHSCORES") {
            with_scores = true;
        } else if let Some([first, second]) = options.values("LIMIT", 2) {
            (offset, count) = (number::integer(first)?, number::integer(second)?);
        } else if direction.is_none() && options.flag("REV") {
            direction = Some(Backward);
        } else {
            let choice = options.choice(&[("BYSCORE", By::Score), ("BYLEX", By::Lex)]);
            by = Some(choice.filter(|_| by.is_none()).ok_or_else(Error::syntax)?);
        }
    }
    let (by, direction) = (by.unwrap_or(By::Rank), direction.unwrap_or(Forward));
    if by == By::Rank && count != -1 {
        let why =
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
        return Err(why.into());
    }
    if by == By::Lex && with_scores {
        return Err("syntax error, WITHSCORES not supported in combination with BYLEX".into());
    }
    let bounds = Bounds::parse(command, position + 1, by, direction)?;
    let mut set = SortedSet::open(command, command.bytes(position)?)?;
    let mut ranks = bounds.ranks(&mut set, direction)?;
    if by != By::Rank {
        // A negative `LIMIT` offset selects no members.
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        ranks = direction.select(ranks.clone(), number::limited(offset, count, ranks.len()));
    }
    Ok((set.range(ranks, direction)?, with_scores))
}

pub(super) fn get(command: &Command, fixed: Option<(By, Direction)>) -> Result<Reply> {
    let (members, with_scores) = query(command, 1, fixed, true)?;
    Ok(reply(members, with_scores))
}

pub(super) fn store(command: &Command) -> Result<Reply> {
    let (members, _) = query(command, 2, None, false)?;
    SortedSet::store(command, command.bytes(1)?, &members, "zrangestore")
}

pub(super) fn count(command: &Command, by: By) -> Result<Reply> {
    let bounds = Bounds::parse(command, 2, by, Forward)?;
    Ok(Reply::count(
        bounds.ranks(&mut open(command)?, Forward)?.len(),
    ))
}

pub(super) fn remove(command: &Command, by: By) -> Result<Reply> {
    let (bounds, mut set) = (Bounds::parse(command, 2, by, Forward)?, open(command)?);
    let ranks = bounds.ranks(&mut set, Forward)?;
    set.remove_range(ranks.clone())?;
    set.save(&command.name().to_ascii_lowercase())?;
    Ok(Reply::count(ranks.len()))
}
