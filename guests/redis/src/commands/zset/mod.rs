//! Sorted sets.

mod combine;
mod range;
mod sorted_set;

use guest_sdk::prelude::*;

use self::combine::Operation::{Difference, Intersection, Union};
use self::range::By;
use self::sorted_set::decode_score;
pub(super) use self::sorted_set::{Scored, SortedSet};
use super::pop::{self, MultiPop, Timeout};
use super::{each, sample, scan, tally};
use crate::number::{self, NOT_A_FLOAT};
use crate::options::Options;
use crate::storage::Direction::{self, Backward, Forward};
use crate::storage::{Collection, Type};
use crate::table::{Definition, read, write};

const MEMBERS: &str = "key member [member ...]";
const RANK: &str = "key member [WITHSCORE]";
const BLOCKING_POP: &str = "key [key ...] timeout";
const COMBINE: &str =
    "numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]";
const COMBINE_STORE: &str =
    "destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]";

pub(super) const COMMANDS: &[Definition] = &[
    write("ZADD", -4, |c| zadd(c, false)).doc(
        "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
        "Add members or change their scores",
    ),
    write("ZINCRBY", 4, |c| zadd(c, true)).doc("key increment member", "Add to a member's score"),
    write("ZREM", -3, zrem).doc(MEMBERS, "Remove members"),
    read("ZCARD", 2, |c| Ok(Reply::count(open(c)?.len()))).doc("key", "Count the members"),
    read("ZSCORE", 3, zscore).doc("key member", "Get a member's score"),
    read("ZMSCORE", -3, zmscore).doc(MEMBERS, "Get the scores of several members"),
    read("ZRANK", -3, |c| zrank(c, Forward))
        .null_array_from(4)
        .doc(RANK, "Get a rank, lowest score first"),
    read("ZREVRANK", -3, |c| zrank(c, Backward))
        .null_array_from(4)
        .doc(RANK, "Get a rank, highest score first"),
    read("ZRANDMEMBER", -2, zrandmember)
        .flat_pairs()
        .doc("key [count [WITHSCORES]]", "Get random members"),
    read("ZSCAN", -3, zscan).doc(
        "key cursor [MATCH pattern] [COUNT count]",
        "List members and scores page by page",
    ),
    // Commands that query or remove a range of members.
    read("ZRANGE", -4, |c| range::get(c, None)).flat_pairs().doc(
        "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
        "Get a range of members",
    ),
    write("ZRANGESTORE", -5, range::store).keys(1, 2, 1).doc(
        "destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
        "Store a range of members",
    ),
    read("ZREVRANGE", -4, |c| {
        range::get(c, Some((By::Rank, Backward)))
    })
    .flat_pairs()
    .doc("key start stop [WITHSCORES]", "Same as ZRANGE with REV"),
    read("ZRANGEBYSCORE", -4, |c| {
        range::get(c, Some((By::Score, Forward)))
    })
    .flat_pairs()
    .doc(
        "key min max [WITHSCORES] [LIMIT offset count]",
        "Same as ZRANGE with BYSCORE",
    ),
    read("ZREVRANGEBYSCORE", -4, |c| {
        range::get(c, Some((By::Score, Backward)))
    })
    .flat_pairs()
    .doc(
        "key max min [WITHSCORES] [LIMIT offset count]",
        "Same as ZRANGE with BYSCORE REV",
    ),
    read("ZRANGEBYLEX", -4, |c| {
        range::get(c, Some((By::Lex, Forward)))
    })
    .doc(
        "key min max [LIMIT offset count]",
        "Same as ZRANGE with BYLEX",
    ),
    read("ZREVRANGEBYLEX", -4, |c| {
        range::get(c, Some((By::Lex, Backward)))
    })
    .doc(
        "key max min [LIMIT offset count]",
        "Same as ZRANGE with BYLEX REV",
    ),
    read("ZCOUNT", 4, |c| range::count(c, By::Score))
        .doc("key min max", "Count the members in a range of scores"),
    read("ZLEXCOUNT", 4, |c| range::count(c, By::Lex))
        .doc("key min max", "Count the members in a lexicographic range"),
    write("ZREMRANGEBYRANK", 4, |c| range::remove(c, By::Rank))
        .doc("key start stop", "Remove a range of ranks"),
    write("ZREMRANGEBYSCORE", 4, |c| range::remove(c, By::Score))
        .doc("key min max", "Remove a range of scores"),
    write("ZREMRANGEBYLEX", 4, |c| range::remove(c, By::Lex))
        .doc("key min max", "Remove a lexicographic range"),
    // Commands that pop the lowest or highest members.
    write("ZPOPMIN", -2, |c| zpop(c, Forward))
        .flat_pairs()
        .doc("key [count]", "Remove and get the lowest members"),
    write("ZPOPMAX", -2, |c| zpop(c, Backward))
        .flat_pairs()
        .doc("key [count]", "Remove and get the highest members"),
    write("ZMPOP", -4, |c| MULTI_POP.run(c)).counted_keys(1).null_array().doc(
        "numkeys key [key ...] MIN | MAX [COUNT count]",
        "Pop from the first sorted set that exists",
    ),
    write("BZPOPMIN", -3, |c| blocking_pop(c, Forward))
        .keys(1, -2, 1)
        .null_array()
        .doc(BLOCKING_POP, "Pop the lowest member, or wait for one"),
    write("BZPOPMAX", -3, |c| blocking_pop(c, Backward))
        .keys(1, -2, 1)
        .null_array()
        .doc(BLOCKING_POP, "Pop the highest member, or wait for one"),
    write("BZMPOP", -5, |c| MULTI_POP.run_blocking(c)).counted_keys(2).null_array().doc(
        "timeout numkeys key [key ...] MIN | MAX [COUNT count]",
        "Like ZMPOP, but wait for a member if there is none",
    ),
    // Commands that compute unions, intersections and differences.
    read("ZUNION", -3, |c| combine::get(c, Union))
        .counted_keys(1)
        .flat_pairs()
        .doc(COMBINE, "Get the union"),
    read("ZINTER", -3, |c| combine::get(c, Intersection))
        .counted_keys(1)
        .flat_pairs()
        .doc(COMBINE, "Get the intersection"),
    read("ZDIFF", -3, |c| combine::get(c, Difference)).counted_keys(1).flat_pairs().doc(
        "numkeys key [key ...] [WITHSCORES]",
        "Get the members of the first sorted set that are in none of the others",
    ),
    write("ZUNIONSTORE", -4, |c| combine::store(c, Union))
        .counted_sources(2)
        .doc(COMBINE_STORE, "Store the union"),
    write("ZINTERSTORE", -4, |c| combine::store(c, Intersection))
        .counted_sources(2)
        .doc(COMBINE_STORE, "Store the intersection"),
    write("ZDIFFSTORE", -4, |c| combine::store(c, Difference)).counted_sources(2).doc(
        "destination numkeys key [key ...]",
        "Store the difference between the first sorted set and the others",
    ),
    read("ZINTERCARD", -3, combine::count).counted_keys(1).doc(
        "numkeys key [key ...] [LIMIT limit]",
        "Count the members of the intersection",
    ),
];

const MULTI_POP: MultiPop = MultiPop {
    kind: Type::SortedSet,
    ends: &[("MIN", Forward), ("MAX", Backward)],
    take: |set, end, count| Ok(reply(take(SortedSet(set), end, count)?, true)),
};

fn open<'a>(command: &'a Command) -> Result<SortedSet<'a>> {
    SortedSet::open(command, command.bytes(1)?)
}

/// Returns all members of a sorted set, in ascending order of score.
pub(super) fn all(collection: Collection) -> Result<Vec<Vec<u8>>> {
    let ranks = 0..collection.len();
    let members = SortedSet(collection).range(ranks, Forward)?;
    Ok(members.into_iter().map(|scored| scored.member).collect())
}

/// An array of members, or of pairs of member and score.
fn reply(members: Vec<Scored>, with_scores: bool) -> Reply {
    Reply::array(members.into_iter().map(|scored| match with_scores {
        true => Reply::array(scored.pair()),
        false => scored.member.into(),
    }))
}

/// The options of ZADD.
#[derive(Default)]
struct AddOptions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    counts_changes: bool,
    increments: bool,
}

impl AddOptions {
    fn read(&mut self, options: &mut Options) {
        let mut flags = [
            ("NX", &mut self.nx),
            ("XX", &mut self.xx),
            ("GT", &mut self.gt),
            ("LT", &mut self.lt),
            ("CH", &mut self.counts_changes),
            ("INCR", &mut self.increments),
        ];
        while let Some((_, flag)) = flags.iter_mut().find(|(name, _)| options.flag(name)) {
            **flag = true;
        }
    }

    fn check(&self, pairs: usize) -> Result<()> {
        if self.nx && self.xx {
            Err("XX and NX options at the same time are not compatible".into())
        } else if (self.nx && (self.gt || self.lt)) || (self.gt && self.lt) {
            Err("GT, LT, and/or NX options at the same time are not compatible".into())
        } else if self.increments && pairs > 1 {
            Err("INCR option supports a single increment-element pair".into())
        } else {
            Ok(())
        }
    }

    /// The member's new score, or `None` if NX, XX, GT or LT prevents the update.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else {
            return Ok((!self.xx).then_some(given));
        };
        let new = if self.increments { old + given } else { given };
        if new.is_nan() && !self.nx {
            return Err("resulting score is not a number (NaN)".into());
        }
        let is_refused = self.nx || (self.gt && new <= old) || (self.lt && new >= old);
        Ok((!is_refused).then_some(new))
    }
}

pub(super) fn zadd(command: &Command, increments: bool) -> Result<Reply> {
    let mut how = AddOptions {
        increments,
        ..AddOptions::default()
    };
    let mut options = Options::new(command, 2);
    how.read(&mut options);
    let (pairs @ [_, ..], []) = options.rest().as_chunks() else {
        return Err(Error::syntax());
    };
    how.check(pairs.len())?;
    let pairs = pairs.iter().map(|[score, member]| Some((number::float(score)?, *member)));
    let pairs = pairs.collect::<Option<Vec<_>>>().ok_or(NOT_A_FLOAT)?;
    let (mut set, mut count, mut new) = (open(command)?, 0, None);
    for (given, member) in pairs {
        let old = set.score(member)?;
        new = how.new_score(old, given)?;
        if let Some(score) = new.filter(|_| new != old) {
            set.put(member, old, score)?;
            count += usize::from(old.is_none() || how.counts_changes);
        }
    }
    set.save(if how.increments { "zincr" } else { "zadd" })?;
    Ok(if how.increments {
        new.into()
    } else {
        Reply::count(count)
    })
}

fn zrem(command: &Command) -> Result<Reply> {
    let mut set = open(command)?;
    let removed = tally(command.rest(2), |member| set.remove(member))?;
    set.save("zrem")?;
    Ok(removed)
}

fn zscore(command: &Command) -> Result<Reply> {
    Ok(open(command)?.score(command.bytes(2)?)?.into())
}

fn zmscore(command: &Command) -> Result<Reply> {
    let mut set = open(command)?;
    each(command.rest(2), |member| set.score(member))
}

fn zrank(command: &Command, direction: Direction) -> Result<Reply> {
    let with_score = command.is(3, "WITHSCORE");
    if command.words() > 3 + usize::from(with_score) {
        return Err(command.wrong_arity());
    }
    let (member, mut set) = (command.bytes(2)?, open(command)?);
    let Some(score) = set.score(member)? else {
        return Ok(Reply::Nil);
    };
    let rank = set.count_below(score, member)?;
    let rank = Reply::count(if direction == Forward {
        rank
    } else {
        set.len() - 1 - rank
    });
    Ok(if with_score {
        Reply::array([rank, score.into()])
    } else {
        rank
    })
}

fn zrandmember(command: &Command) -> Result<Reply> {
    sample::run(
        command,
        Type::SortedSet,
        Some(("WITHSCORES", |score| decode_score(score).into())),
    )
}

fn zscan(command: &Command) -> Result<Reply> {
    scan::members(command, Type::SortedSet, |mut found| {
        // Sort by score, because Redis scans a small sorted set in that order. The encoded scores
        // have the same byte order as their numeric order.
        found.sort_unstable_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
        let text = |score: &[u8]| decode_score(score).to_string().into_bytes();
        Reply::array(found.into_iter().flat_map(|(member, score)| [member, text(&score)]))
    })
}

/// Removes up to `count` members from one end, and saves the set.
fn take(mut set: SortedSet, end: Direction, count: usize) -> Result<Vec<Scored>> {
    let ranks = end.first(count, set.len());
    let members = set.range(ranks.clone(), end)?;
    set.remove_range(ranks)?;
    set.save(if end == Forward { "zpopmin" } else { "zpopmax" })?;
    Ok(members)
}

fn zpop(command: &Command, end: Direction) -> Result<Reply> {
    let count = pop::count(command)?;
    let members = take(open(command)?, end, count.unwrap_or(1))?;
    Ok(match count {
        Some(_) => reply(members, true),
        None => Reply::array(members.into_iter().flat_map(Scored::pair)),
    })
}

fn blocking_pop(command: &Command, end: Direction) -> Result<Reply> {
    let timeout = Timeout::parse(command.bytes(command.words() - 1)?)?;
    timeout.wait_if_nil(pop::from_first(
        command,
        command.keys(),
        Type::SortedSet,
        |set| Ok(take(SortedSet(set), end, 1)?.into_iter().flat_map(Scored::pair)),
    )?)
}
