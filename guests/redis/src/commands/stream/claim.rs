//! The commands on a group's pending entries: XACK, XPENDING, XCLAIM and XAUTOCLAIM.

use guest_sdk::prelude::*;

use super::group::{Delivery, Group, Position};
use super::id::Id;
use super::log::Stream;
use super::{count, ids, no_group, open};
use crate::commands::{tally, unsigned};
use crate::number;
use crate::options::Options;

/// The group that the second argument names.
fn group<'s, 'a: 's>(command: &Command<'a>, stream: &'s mut Stream<'a>) -> Result<Group<'s, 'a>> {
    let (key, name) = (stream.key(), command.bytes(2)?);
    stream.group(name)?.ok_or_else(|| no_group(key, name, ""))
}

pub(super) fn xack(command: &Command) -> Result<Reply> {
    let mut stream = open(command)?;
    let Some(mut group) = stream.group(command.bytes(2)?)? else {
        return Ok(Reply::int(0));
    };
    let count = tally(ids(command.rest(3))?, |id| group.acknowledge(id))?;
    stream.save().map(|()| count)
}

pub(super) fn xpending(command: &Command) -> Result<Reply> {
    match command.words() {
        3 => return summary(group(command, &mut open(command)?)?),
        6..=9 => {}
        _ => return Err(Error::syntax()),
    }
    let mut options = Options::new(command, 3);
    let min_idle_ms = options.value("IDLE").map_or(Ok(0), number::integer)?.max(0).unsigned_abs();
    let [start, end, limit, consumer @ ..] = options.rest() else {
        return Err(Error::syntax());
    };
    let (limit, ids) = (count(limit)?, Id::parse_start(start)?..=Id::parse_end(end)?);
    let idle_ms = |delivery: &Delivery| command.context().now_ms.saturating_sub(delivery.at_ms);
    let mut stream = open(command)?;
    let pending =
        group(command, &mut stream)?.pending(consumer.first().copied(), ids, limit, |one| {
            idle_ms(one) >= min_idle_ms
        })?;
    Ok(Reply::array(pending.into_iter().map(|one| {
        let (idle_ms, count) = (unsigned(idle_ms(&one)), unsigned(one.count));
        Reply::array([one.id.into(), one.consumer.into(), idle_ms, count])
    })))
}

fn summary(mut group: Group) -> Result<Reply> {
    let mut owners = Vec::new();
    for (consumer, _) in group.consumers()? {
        if let count @ 1.. = group.count_pending(Some(&consumer))? {
            owners.push(Reply::array([consumer, count.to_string().into_bytes()]));
        }
    }
    let ([first, last], owners) = (
        group.pending_bounds()?,
        (!owners.is_empty()).then_some(Reply::Array(owners)),
    );
    Ok(Reply::array([
        Reply::count(group.count_pending(None)?),
        first.into(),
        last.into(),
        owners.into(),
    ]))
}

/// How entries change hands.
struct Claim<'a> {
    consumer: &'a [u8],
    min_idle_ms: u64,
    at_ms: u64,
    count: Option<u64>,
    is_forced: bool,
    only_ids: bool,
}

enum Outcome {
    Claimed(Reply),
    /// The entry is no longer in the stream, so its delivery was dropped.
    Deleted,
    Left,
}

fn argument(command: &Command, word: &[u8], name: &str) -> Result<i64> {
    number::integer(word)
        .map_err(|_| format!("Invalid {name} argument for {}", command.name()).into())
}

impl<'a> Claim<'a> {
    fn new(command: &Command<'a>) -> Result<Self> {
        Ok(Self {
            consumer: command.bytes(3)?,
            min_idle_ms: argument(command, command.bytes(4)?, "min-idle-time")?
                .max(0)
                .unsigned_abs(),
            at_ms: command.context().now_ms,
            count: None,
            is_forced: false,
            only_ids: false,
        })
    }

    fn take(&self, group: &mut Group, id: Id) -> Result<Outcome> {
        let Some(entry) = group.stream.get(id)? else {
            return group.acknowledge(id).map(|_| Outcome::Deleted);
        };
        let before = match group.delivery(id)? {
            Some(old) if group.stream.now_ms().saturating_sub(old.at_ms) >= self.min_idle_ms => {
                old.count
            }
            None if self.is_forced => 1,
            _ => return Ok(Outcome::Left),
        };
        let count = self.count.unwrap_or(before + u64::from(!self.only_ids));
        group.see(self.consumer)?;
        group.deliver(&Delivery {
            id,
            consumer: self.consumer.to_vec(),
            at_ms: self.at_ms,
            count,
        })?;
        Ok(Outcome::Claimed(if self.only_ids {
            id.into()
        } else {
            entry
        }))
    }
}

pub(super) fn xclaim(command: &Command) -> Result<Reply> {
    let mut stream = open(command)?;
    let (mut group, mut claim) = (group(command, &mut stream)?, Claim::new(command)?);
    let ids = Vec::from_iter(command.rest(5).iter().map_while(|word| Id::parse(word).ok()));
    let (mut options, mut last, now_ms) =
        (Options::new(command, 5 + ids.len()), Id::MIN, claim.at_ms);
    let past = |ms: Option<u64>| ms.unwrap_or(now_ms).min(now_ms);
    while let Some(word) = options.rest().first() {
        if options.flag("FORCE") {
            claim.is_forced = true;
        } else if options.flag("JUSTID") {
            claim.only_ids = true;
        } else if let Some(word) = options.value("IDLE") {
            claim.at_ms = past(now_ms.checked_sub_signed(argument(command, word, "IDLE option")?));
        } else if let Some(word) = options.value("TIME") {
            claim.at_ms = past(argument(command, word, "TIME option")?.try_into().ok());
        } else if let Some(word) = options.value("RETRYCOUNT") {
            claim.count = argument(command, word, "RETRYCOUNT option")?.try_into().ok();
        } else if let Some(word) = options.value("LASTID") {
            last = Id::parse(word)?;
        } else {
            return Err(format!(
                "Unrecognized XCLAIM option '{}'",
                String::from_utf8_lossy(word)
            )
            .into());
        }
    }
    if last > group.position().last {
        group.seek(Position {
            last,
            ..group.position()
        })?;
    }
    let mut claimed = Vec::new();
    for id in ids {
        if let Outcome::Claimed(entry) = claim.take(&mut group, id)? {
            claimed.push(entry);
        }
    }
    stream.save().map(|()| Reply::Array(claimed))
}

pub(super) fn xautoclaim(command: &Command) -> Result<Reply> {
    /// How many deliveries are examined for each one that is wanted.
    const ATTEMPTS: usize = 10;
    let (mut claim, start) = (Claim::new(command)?, Id::parse_start(command.bytes(5)?)?);
    let (mut options, mut limit) = (Options::new(command, 6), 100);
    while options.remain() {
        if let Some(word) = options.value("COUNT") {
            limit = number::count(word, 1, "COUNT must be > 0")?;
        } else if options.flag("JUSTID") {
            claim.only_ids = true;
        } else {
            return Err(Error::syntax());
        }
    }
    let (mut stream, attempts) = (open(command)?, limit.saturating_mul(ATTEMPTS));
    let mut group = group(command, &mut stream)?;
    let pending = group.pending(None, start..=Id::MAX, attempts.saturating_add(1), |_| true)?;
    let (mut pending, mut claimed, mut deleted) =
        (pending.iter().map(|one| one.id), Vec::new(), Vec::new());
    for id in pending.by_ref().take(attempts) {
        match claim.take(&mut group, id)? {
            Outcome::Claimed(entry) => claimed.push(entry),
            Outcome::Deleted => deleted.push(id),
            Outcome::Left => {}
        }
        if claimed.len() + deleted.len() == limit {
            break;
        }
    }
    stream.save()?;
    Ok(Reply::array([
        pending.next().unwrap_or_default().into(),
        Reply::Array(claimed),
        Reply::array(deleted),
    ]))
}
