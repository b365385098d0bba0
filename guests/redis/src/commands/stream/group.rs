//! Consumer groups, in a stream's second tree. The first byte of a key says what it is:
//!
//! | Key | Value |
//! |---|---|
//! | `GROUP`, group | the last delivered ID and the number of entries read |
//! | `CONSUMER`, group, consumer | when it was last seen |
//! | `PENDING`, group, ID | the delivery |
//! | `OWNED`, group, consumer, ID | nothing |
//!
//! A name that something follows starts with its length. The tree counts its entries, so the number
//! of keys with a prefix costs two lookups.

use std::ops::{Range, RangeInclusive};

use guest_sdk::prelude::*;

use super::id::Id;
use super::log::Stream;
use crate::storage::codec::{Reader, corrupt, put_bytes, put_number};
use crate::storage::{Direction, Entry, Target};

const GROUP: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;
const OWNED: u8 = 4;

/// How far a group has read.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) last: Id,
    /// The number of entries that were ever added up to `last`, if it is known.
    pub(super) read: Option<u64>,
}

/// An entry that a consumer has received and not acknowledged.
pub(super) struct Delivery {
    pub(super) id: Id,
    pub(super) consumer: Vec<u8>,
    pub(super) at_ms: u64,
    pub(super) count: u64,
}

pub(super) struct Group<'s, 'a> {
    pub(super) stream: &'s mut Stream<'a>,
    name: &'s [u8],
    position: Position,
}

fn key(kind: u8, names: &[&[u8]], last: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.push(kind);
    names.iter().for_each(|name| put_bytes(&mut key, name));
    key.extend_from_slice(last);
    key
}

impl Delivery {
    fn decode(entry: Entry) -> Option<Self> {
        let mut reader = Reader(entry.value);
        let (at_ms, count) = (reader.number()?, reader.number()?);
        Some(Self {
            id: Id::from_key(entry.key),
            consumer: reader.0.to_vec(),
            at_ms,
            count,
        })
    }
}

impl<'a> Stream<'a> {
    /// The ranks of the keys that start with `prefix`.
    fn prefixed(&mut self, prefix: &[u8]) -> Result<Range<usize>> {
        let mut after = prefix.to_vec();
        while after.pop_if(|byte| *byte == u8::MAX).is_some() {}
        after.iter_mut().rev().take(1).for_each(|byte| *byte += 1);
        Ok(self.index().rank(prefix)?..self.index().rank(&after)?)
    }

    /// Converts the entries whose keys start with `prefix`, and passes their keys without it.
    fn list<T>(&mut self, prefix: &[u8], convert: fn(&[u8], &[u8]) -> T) -> Result<Vec<T>> {
        let ranks = self.prefixed(prefix)?;
        self.index().collect(ranks, Direction::Forward, |entry| {
            convert(
                entry.key.get(prefix.len()..).unwrap_or_default(),
                entry.value,
            )
        })
    }

    fn remove_prefixed(&mut self, prefix: &[u8]) -> Result<()> {
        let ranks = self.prefixed(prefix)?;
        self.index().remove_range(ranks)
    }

    pub(super) fn group_names(&mut self) -> Result<Vec<Vec<u8>>> {
        self.list(&[GROUP], |name, _| name.to_vec())
    }

    pub(super) fn group<'s>(&'s mut self, name: &'s [u8]) -> Result<Option<Group<'s, 'a>>> {
        let Some(stored) = self.index().get(Target::Key(&key(GROUP, &[], name)))? else {
            return Ok(None);
        };
        let reader = &mut Reader(stored.value);
        let position = Position {
            last: Id::read(reader).ok_or_else(corrupt)?,
            read: reader.number(),
        };
        Ok(Some(Group {
            stream: self,
            name,
            position,
        }))
    }

    pub(super) fn create_group(&mut self, name: &[u8], position: Position) -> Result<()> {
        self.set_counters(self.counters())?;
        Group {
            stream: self,
            name,
            position,
        }
        .seek(position)
    }
}

impl Group<'_, '_> {
    pub(super) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn seek(&mut self, position: Position) -> Result<()> {
        let mut value = Vec::with_capacity(24);
        position.last.put(&mut value);
        position.read.into_iter().for_each(|read| put_number(&mut value, read));
        self.position = position;
        self.stream.index().set(&key(GROUP, &[], self.name), &value).map(drop)
    }

    /// Moves past `ids`, which are the stream's next entries.
    pub(super) fn advance(&mut self, ids: impl Iterator<Item = Id>) -> Result<()> {
        let mut position = self.position;
        for last in ids {
            let read = match position.read {
                Some(read) if !self.stream.has_gap_from(last)? => Some(read + 1),
                _ => self.stream.added_up_to(last)?,
            };
            position = Position { last, read };
        }
        self.seek(position)
    }

    /// The number of entries that the group has yet to read, if it is known.
    pub(super) fn lag(&mut self) -> Result<Option<i64>> {
        let (Position { last, read }, added) = (self.position, self.stream.counters().added);
        let read = match read {
            Some(read) if added > 0 && !self.stream.has_gap_from(last)? => Some(read),
            _ => self.stream.added_up_to(last)?,
        };
        Ok(read.map(|read| added.wrapping_sub(read).cast_signed()))
    }

    pub(super) fn destroy(self) -> Result<()> {
        for kind in [CONSUMER, PENDING, OWNED] {
            self.stream.remove_prefixed(&key(kind, &[self.name], &[]))?;
        }
        self.stream.index().remove(Target::Key(&key(GROUP, &[], self.name))).map(drop)
    }

    /// The consumers by name, each with the time at which it was last seen.
    pub(super) fn consumers(&mut self) -> Result<Vec<(Vec<u8>, u64)>> {
        self.stream.list(&key(CONSUMER, &[self.name], &[]), |name, seen| {
            (name.to_vec(), Reader(seen).number().unwrap_or(0))
        })
    }

    pub(super) fn seen_ms(&mut self, consumer: &[u8]) -> Result<Option<u64>> {
        let stored =
            self.stream.index().get(Target::Key(&key(CONSUMER, &[self.name], consumer)))?;
        Ok(stored.and_then(|stored| Reader(stored.value).number()))
    }

    /// Records that a consumer is here, and creates it if it is new.
    pub(super) fn see(&mut self, consumer: &[u8]) -> Result<()> {
        let now_ms = self.stream.now_ms();
        match self.seen_ms(consumer)? {
            Some(seen_ms) if seen_ms == now_ms => return Ok(()),
            Some(_) => {}
            None => self.stream.note("xgroup-createconsumer"),
        }
        self.set_seen(consumer, now_ms)
    }

    pub(super) fn set_seen(&mut self, consumer: &[u8], seen_ms: u64) -> Result<()> {
        let mut value = Vec::new();
        put_number(&mut value, seen_ms);
        self.stream.index().set(&key(CONSUMER, &[self.name], consumer), &value).map(drop)
    }

    /// Removes a consumer with its deliveries, and returns their number.
    pub(super) fn remove_consumer(&mut self, consumer: &[u8]) -> Result<usize> {
        let owned = key(OWNED, &[self.name, consumer], &[]);
        let ids = self.stream.list(&owned, |id, _| Id::from_key(id))?;
        for id in &ids {
            self.stream.index().remove(Target::Key(&key(PENDING, &[self.name], &id.key())))?;
        }
        self.stream.remove_prefixed(&owned)?;
        self.stream.index().remove(Target::Key(&key(CONSUMER, &[self.name], consumer)))?;
        Ok(ids.len())
    }

    /// The ranks of the deliveries with these IDs, to one consumer or to any.
    fn delivery_ranks(
        &mut self,
        consumer: Option<&[u8]>,
        ids: RangeInclusive<Id>,
    ) -> Result<Range<usize>> {
        let at = |id: &Id| match consumer {
            Some(consumer) => key(OWNED, &[self.name, consumer], &id.key()),
            None => key(PENDING, &[self.name], &id.key()),
        };
        let (first, mut after) = (at(ids.start()), at(ids.end()));
        after.push(0);
        Ok(self.stream.index().rank(&first)?..self.stream.index().rank(&after)?)
    }

    pub(super) fn count_pending(&mut self, consumer: Option<&[u8]>) -> Result<usize> {
        Ok(self.delivery_ranks(consumer, Id::MIN..=Id::MAX)?.len())
    }

    /// The IDs of the first and the last delivery.
    pub(super) fn pending_bounds(&mut self) -> Result<[Option<Id>; 2]> {
        let ranks = self.delivery_ranks(None, Id::MIN..=Id::MAX)?;
        let mut id = |rank: Option<usize>| {
            rank.map(|rank| Ok::<_, Error>(Id::from_key(self.stream.index().at(rank)?.key)))
                .transpose()
        };
        Ok([id(ranks.clone().next())?, id(ranks.last())?])
    }

    /// The first `count` deliveries with these IDs that `keep` accepts, to one consumer or to any.
    pub(super) fn pending(
        &mut self,
        consumer: Option<&[u8]>,
        ids: RangeInclusive<Id>,
        count: usize,
        keep: impl Fn(&Delivery) -> bool,
    ) -> Result<Vec<Delivery>> {
        let (mut ranks, mut found) = (self.delivery_ranks(consumer, ids)?, Vec::new());
        while found.len() < count
            && let Some(rank) = ranks.next()
        {
            let entry = self.stream.index().at(rank)?;
            let delivery = match (consumer, Id::from_key(entry.key)) {
                (Some(_), id) => self.delivery(id)?,
                (None, _) => Delivery::decode(entry),
            };
            found.extend(Some(delivery.ok_or_else(corrupt)?).filter(&keep));
        }
        Ok(found)
    }

    pub(super) fn delivery(&mut self, id: Id) -> Result<Option<Delivery>> {
        let stored =
            self.stream.index().get(Target::Key(&key(PENDING, &[self.name], &id.key())))?;
        stored.map(|stored| Delivery::decode(stored).ok_or_else(corrupt)).transpose()
    }

    /// Records a delivery, in place of an earlier one of the same entry.
    pub(super) fn deliver(&mut self, delivery: &Delivery) -> Result<()> {
        self.acknowledge(delivery.id)?;
        let (id, mut value) = (
            delivery.id.key(),
            Vec::with_capacity(12 + delivery.consumer.len()),
        );
        put_number(&mut value, delivery.at_ms);
        put_number(&mut value, delivery.count);
        value.extend_from_slice(&delivery.consumer);
        self.stream.index().set(&key(PENDING, &[self.name], &id), &value)?;
        self.stream.index().set(&key(OWNED, &[self.name, &delivery.consumer], &id), &[]).map(drop)
    }

    /// Removes the delivery of an entry. Returns whether there was one.
    pub(super) fn acknowledge(&mut self, id: Id) -> Result<bool> {
        let Some(Delivery { consumer, .. }) = self.delivery(id)? else {
            return Ok(false);
        };
        self.stream.index().remove(Target::Key(&key(OWNED, &[self.name, &consumer], &id.key())))?;
        self.stream.index().remove(Target::Key(&key(PENDING, &[self.name], &id.key())))
    }
}
