//! Unions, intersections and differences of sorted sets. A plain set is treated as a sorted set
//! whose scores are all 1.

use guest_sdk::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use self::Operation::{Difference, Intersection, Union};
use super::reply;
use super::sorted_set::{Scored, SortedSet, decode_score};
use crate::commands::set;
use crate::number;
use crate::options::Options;
use crate::storage::{Collection, Head, Type};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What a command does with the result of a union, intersection or difference. This determines
/// which options the command accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Members,
    Stored,
    Count,
}

type Aggregate = fn(f64, f64) -> f64;

const AGGREGATES: &[(&str, Aggregate)] = &[("SUM", sum), ("MIN", f64::min), ("MAX", f64::max)];

fn sum(a: f64, b: f64) -> f64 {
    zero_if_nan(a + b)
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

struct Source<'a> {
    collection: Collection<'a>,
    weight: f64,
}

impl<'a> Source<'a> {
    fn open(command: &'a Command, key: &'a [u8]) -> Result<Self> {
        let head = Head::get_as(command, key, &[Type::Set, Type::SortedSet])?;
        let kind = head.map_or(Type::Set, |head| head.kind);
        Ok(Self {
            collection: Collection::open(command, key, kind)?,
            weight: 1.0,
        })
    }

    /// Returns a function that converts a member's stored value to its weighted score.
    fn weigher(&self) -> impl Fn(&[u8]) -> f64 + use<> {
        let (is_plain, weight) = (self.collection.kind() == Type::Set, self.weight);
        move |value| {
            if is_plain {
                weight
            } else {
                weight * decode_score(value)
            }
        }
    }

    fn all(mut self) -> Result<Vec<Scored>> {
        let weigh = self.weigher();
        self.collection.members().collect(|entry| Scored {
            member: entry.key.to_vec(),
            score: zero_if_nan(weigh(entry.value)),
        })
    }
}

struct Request<'a> {
    operation: Operation,
    sources: Vec<Source<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl<'a> Request<'a> {
    fn parse(command: &'a Command, operation: Operation, output: Output) -> Result<Self> {
        let position = if output == Output::Stored { 2 } else { 1 };
        let count = number::magnitude(command.int(position)?.max(0));
        if count == 0 {
            let name = command.name().to_ascii_lowercase();
            return Err(format!("at least 1 input key is needed for '{name}' command").into());
        }
        let keys = command.rest(position + 1).get(..count).ok_or_else(Error::syntax)?;
        let sources = keys.iter().map(|key| Source::open(command, key)).collect::<Result<_>>()?;
        let mut request = Self {
            operation,
            sources,
            aggregate: sum,
            with_scores: false,
            limit: 0,
        };
        let weighs = operation != Difference && output != Output::Count;
        let mut options = Options::new(command, position + 1 + count);
        while options.remain() {
            if weighs && let Some(weights) = options.values("WEIGHTS", count) {
                for (source, weight) in request.sources.iter_mut().zip(weights) {
                    source.weight = number::float(weight).ok_or("weight value is not a float")?;
                }
            } else if weighs && options.flag("AGGREGATE") {
                request.aggregate = options.choice(AGGREGATES).ok_or_else(Error::syntax)?;
            } else if output == Output::Members && options.flag("WITHSCORES") {
                request.with_scores = true;
            } else {
                let limit = options.value("LIMIT").filter(|_| output == Output::Count);
                let limit = limit.ok_or_else(Error::syntax)?;
                request.limit = number::count(limit, 0, "LIMIT can't be negative")?;
            }
        }
        Ok(request)
    }

    /// Performs the set operation, and returns the resulting members in no particular order.
    fn run(mut self) -> Result<Vec<Scored>> {
        if self.operation != Difference {
            // Combine the smallest sets first, as Redis does, because the order affects the
            // rounding of sums.
            self.sources.sort_by_key(|source| source.collection.len());
        }
        if self.operation == Union {
            self.union()
        } else {
            self.filter_first()
        }
    }

    fn union(self) -> Result<Vec<Scored>> {
        let mut all = Vec::new();
        for source in self.sources {
            all.extend(source.all()?.into_iter().map(|one| (xxh3_64(&one.member), one)));
        }
        // Large sets are stored in the order of this hash, so the sort only merges them. It is
        // stable, which keeps the order in which scores are combined.
        all.sort_by(|(a, one), (b, other)| (a, &one.member).cmp(&(b, &other.member)));
        all.dedup_by(|(hash, next), (known, total)| {
            let is_same = hash == known && next.member == total.member;
            if is_same {
                total.score = (self.aggregate)(total.score, next.score);
            }
            is_same
        });
        Ok(all.into_iter().map(|(_, scored)| scored).collect())
    }

    /// Computes an intersection or a difference by filtering the members of the first source
    /// against each other source.
    fn filter_first(self) -> Result<Vec<Scored>> {
        let mut sources = self.sources.into_iter();
        let mut members = sources.next().map_or(Ok(Vec::new()), Source::all)?;
        for mut other in sources {
            let (weigh, names) = (
                other.weigher(),
                members.iter().map(|one| one.member.as_slice()),
            );
            let theirs = other.collection.members().get_all(names, weigh)?;
            for (Scored { member, score }, theirs) in
                std::mem::take(&mut members).into_iter().zip(theirs)
            {
                let score = match (self.operation, theirs) {
                    (Intersection, Some(theirs)) => (self.aggregate)(score, theirs),
                    (Difference, None) => score,
                    _ => continue,
                };
                members.push(Scored { member, score });
            }
        }
        Ok(members)
    }
}

pub(super) fn get(command: &Command, operation: Operation) -> Result<Reply> {
    let request = Request::parse(command, operation, Output::Members)?;
    let with_scores = request.with_scores;
    let mut members = request.run()?;
    members.sort_unstable_by(|a, b| {
        let by_score = a.score.partial_cmp(&b.score).filter(|order| order.is_ne());
        by_score.unwrap_or_else(|| a.member.cmp(&b.member))
    });
    Ok(reply(members, with_scores))
}

pub(super) fn store(command: &Command, operation: Operation) -> Result<Reply> {
    let members = Request::parse(command, operation, Output::Stored)?.run()?;
    SortedSet::store(
        command,
        command.bytes(1)?,
        &members,
        &command.name().to_ascii_lowercase(),
    )
}

pub(super) fn count(command: &Command) -> Result<Reply> {
    let request = Request::parse(command, Intersection, Output::Count)?;
    let sets = request.sources.into_iter().map(|source| source.collection).collect();
    set::count_common(sets, number::or_all(request.limit))
}
