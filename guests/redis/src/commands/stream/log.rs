//! A stream's entries and counters.
//!
//! The first tree maps IDs to entries. The second tree has the counters under the empty key, so a
//! stream exists even without entries. Its other keys belong to [groups](super::group).

use std::ops::{Range, RangeInclusive};

use guest_sdk::prelude::*;

use super::id::Id;
use crate::storage::codec::{Reader, corrupt, put_bytes, put_number};
use crate::storage::{Collection, Direction, Entry, Target, Tree, Type};

#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) last: Id,
    /// The highest ID that XDEL has removed.
    pub(super) last_deleted: Id,
    /// How many entries were ever added.
    pub(super) added: u64,
}

pub(super) struct Stream<'a> {
    collection: Collection<'a>,
    counters: Counters,
    exists: bool,
    events: Vec<&'static str>,
}

/// An entry as clients see it: its ID, and its fields and values.
pub(super) fn entry_reply(entry: Entry) -> Reply {
    let mut fields = Reader(entry.value);
    let fields = std::iter::from_fn(|| fields.bytes());
    Reply::array([Id::from_key(entry.key).into(), Reply::array(fields)])
}

impl<'a> Stream<'a> {
    pub(super) fn open(command: &'a Command, key: &'a [u8]) -> Result<Self> {
        Self::of(Collection::open(command, key, Type::Stream)?)
    }

    pub(super) fn of(mut collection: Collection<'a>) -> Result<Self> {
        let decode = |stored: Entry| {
            let reader = &mut Reader(stored.value);
            Some(Counters {
                last: Id::read(reader)?,
                last_deleted: Id::read(reader)?,
                added: reader.number()?,
            })
        };
        let stored = collection.index().get(Target::Key(&[]))?;
        let counters = stored.map(|stored| decode(stored).ok_or_else(corrupt)).transpose()?;
        Ok(Self {
            collection,
            counters: counters.unwrap_or_default(),
            exists: counters.is_some(),
            events: Vec::new(),
        })
    }

    pub(super) fn exists(&self) -> bool {
        self.exists
    }

    pub(super) fn key(&self) -> &'a [u8] {
        self.collection.key()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.collection.command().context().now_ms
    }

    pub(super) fn len(&self) -> usize {
        self.collection.len()
    }

    pub(super) fn counters(&self) -> Counters {
        self.counters
    }

    /// Stores the counters, which creates the stream.
    pub(super) fn set_counters(&mut self, counters: Counters) -> Result<()> {
        let mut value = Vec::with_capacity(32);
        counters.last.put(&mut value);
        counters.last_deleted.put(&mut value);
        put_number(&mut value, counters.added);
        (self.counters, self.exists) = (counters, true);
        self.index().set(&[], &value).map(drop)
    }

    pub(super) fn entries(&mut self) -> Tree<'_> {
        self.collection.elements()
    }

    pub(super) fn index(&mut self) -> Tree<'_> {
        self.collection.index()
    }

    /// The positions of the entries with these IDs.
    pub(super) fn ranks(&mut self, ids: RangeInclusive<Id>) -> Result<Range<usize>> {
        let start = self.entries().rank(&ids.start().key())?;
        let end = match ids.end().next() {
            Some(after) => self.entries().rank(&after.key())?,
            None => self.len(),
        };
        Ok(start..end.max(start))
    }

    /// Up to `count` entries with these IDs, from one end.
    pub(super) fn range(
        &mut self,
        ids: RangeInclusive<Id>,
        count: usize,
        direction: Direction,
    ) -> Result<Vec<(Id, Reply)>> {
        let ranks = self.ranks(ids)?;
        let ranks = direction.select(ranks.clone(), 0..count.min(ranks.len()));
        self.entries().collect(ranks, direction, |entry| {
            (Id::from_key(entry.key), entry_reply(entry))
        })
    }

    pub(super) fn get(&mut self, id: Id) -> Result<Option<Reply>> {
        Ok(self.entries().get(Target::Key(&id.key()))?.map(entry_reply))
    }

    /// The ID of the first or the last entry.
    pub(super) fn edge(&mut self, direction: Direction) -> Result<Option<Id>> {
        let rank = direction.first(1, self.len()).next();
        rank.map(|rank| Ok(Id::from_key(self.entries().at(rank)?.key))).transpose()
    }

    /// Adds an entry whose ID is higher than all earlier ones.
    pub(super) fn append(&mut self, id: Id, fields: &[&[u8]]) -> Result<()> {
        let mut value = Vec::with_capacity(fields.iter().map(|word| word.len() + 2).sum());
        fields.iter().for_each(|word| put_bytes(&mut value, word));
        self.entries().set(&id.key(), &value)?;
        self.set_counters(Counters {
            last: id,
            added: self.counters.added + 1,
            ..self.counters
        })
    }

    /// Whether XDEL has left a gap at or after `id`.
    pub(super) fn has_gap_from(&mut self, id: Id) -> Result<bool> {
        let deleted = self.counters.last_deleted;
        Ok(deleted > Id::MIN
            && id <= deleted
            && self.edge(Direction::Forward)?.is_some_and(|first| first <= deleted))
    }

    /// How many entries were ever added up to `id`, if the counters tell.
    pub(super) fn added_up_to(&mut self, id: Id) -> Result<Option<u64>> {
        let Counters {
            last,
            last_deleted,
            added,
        } = self.counters;
        let removed = added.saturating_sub(self.len() as u64);
        Ok(match self.edge(Direction::Forward)? {
            _ if added == 0 || id == last => Some(added),
            None => (id < last).then_some(added),
            Some(first) => {
                (id <= first && last_deleted < first).then(|| removed + u64::from(id == first))
            }
        })
    }

    /// Adds an event that [`save`](Self::save) announces.
    pub(super) fn note(&mut self, event: &'static str) {
        self.events.push(event);
    }

    pub(super) fn save(self) -> Result<()> {
        self.collection.save_as(&self.events)
    }
}
