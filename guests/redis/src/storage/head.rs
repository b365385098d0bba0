//! The *head* row, which is stored under each Redis key. It has a type byte, an optional deadline
//! and a body.
//!
//! A string's body is its bytes. A collection's body starts with the key prefix of the rows that
//! store its pages.

use std::cell::Cell;

use guest_sdk::prelude::*;

use super::codec::{Reader, corrupt, put_number};
use super::{Collection, expiry, reclaim};
use crate::notify::Class;

/// Set in the type byte if a deadline follows.
const EXPIRES: u8 = 0x80;

thread_local! {
    static WRITES: Cell<u32> = const { Cell::new(0) };
}

/// A number that changes whenever a command begins to write. A script compares it to find out
/// whether a command that failed has left part of its work behind.
pub(crate) fn writes() -> u32 {
    WRITES.get()
}

#[inline]
pub(super) fn begin_write() {
    WRITES.set(WRITES.get().wrapping_add(1));
}

/// A value's Redis type. The discriminants are stored, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    String = 1,
    Hash = 2,
    List = 3,
    Set = 4,
    SortedSet = 5,
    Stream = 6,
    /// A long string that is stored in pages; see [`Text`](super::Text).
    PagedString = 7,
}

impl Type {
    const ALL: [Self; 7] = [
        Self::String,
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::PagedString,
    ];

    /// The two forms of a string.
    pub(crate) const STRINGS: &[Self] = &[Self::String, Self::PagedString];

    /// The name that the TYPE command reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::String | Self::PagedString => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }

    /// The class of the notifications about values of this type.
    pub(crate) fn class(self) -> Class {
        match self {
            Self::String | Self::PagedString => Class::String,
            Self::Hash => Class::Hash,
            Self::List => Class::List,
            Self::Set => Class::Set,
            Self::SortedSet => Class::SortedSet,
            Self::Stream => Class::Stream,
        }
    }
}

pub(crate) struct Head {
    pub(crate) kind: Type,
    /// The expiry time in milliseconds since 1970. The host hides the row at that time, unless
    /// [`expiry`] keeps it for a notification.
    pub(crate) deadline: Option<u64>,
    row: Bytes,
    body_start: usize,
}

impl Head {
    /// The value of `key`, even if it has expired and only waits for its notification.
    pub(super) fn stored(key: &[u8]) -> Result<Option<Self>> {
        store::get(key)?.map(|row| Self::decode(row).ok_or_else(corrupt)).transpose()
    }

    #[inline]
    pub(super) fn has_expired(&self, command: &Command) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= command.context().now_ms)
    }

    pub(crate) fn get(command: &Command, key: &[u8]) -> Result<Option<Self>> {
        Ok(Self::stored(key)?.filter(|head| !head.has_expired(command)))
    }

    /// Whether `key` has a value, even a damaged one.
    pub(crate) fn exists(command: &Command, key: &[u8]) -> Result<bool> {
        let is_live = |row| Self::decode(row).is_none_or(|head| !head.has_expired(command));
        Ok(store::get(key)?.is_some_and(is_live))
    }

    /// Like [`get`](Self::get), but fails unless the value has one of these types.
    pub(crate) fn get_as(command: &Command, key: &[u8], kinds: &[Type]) -> Result<Option<Self>> {
        match Self::get(command, key)? {
            Some(head) if !kinds.contains(&head.kind) => {
                let message = "Operation against a key holding the wrong kind of value";
                Err(Error::new("WRONGTYPE", message))
            }
            head => Ok(head),
        }
    }

    pub(crate) fn decode(row: Bytes) -> Option<Self> {
        let (first, rest) = row.split_first()?;
        let kind = Type::ALL.into_iter().find(|kind| *kind as u8 == first & !EXPIRES)?;
        let mut reader = Reader(rest);
        let deadline = if first & EXPIRES == 0 {
            None
        } else {
            Some(reader.number()?)
        };
        let body_start = row.len() - reader.0.len();
        Some(Self {
            kind,
            deadline,
            row,
            body_start,
        })
    }

    pub(crate) fn body(&self) -> &[u8] {
        self.row.get(self.body_start..).unwrap_or_default()
    }

    /// The key prefix of the value's pages, if it is a collection that has any.
    pub(super) fn prefix(&self) -> Option<&[u8]> {
        let body = (self.kind != Type::String).then(|| self.body())?;
        Reader(body).bytes().filter(|prefix| !prefix.is_empty())
    }

    /// Overwrites the value of `key`. If `deadline` is in the past, the key is deleted instead.
    pub(crate) fn put(
        command: &Command,
        key: &[u8],
        (kind, deadline): (Type, Option<u64>),
        body: &[u8],
    ) -> Result<()> {
        begin_write();
        let mut row = Vec::with_capacity(body.len() + 11);
        row.push(kind as u8 | deadline.map_or(0, |_| EXPIRES));
        if let Some(deadline) = deadline {
            put_number(&mut row, deadline);
        }
        row.extend_from_slice(body);
        store::put_for(key, row, expiry::prepare_put(command, key, deadline)?)
    }

    /// Stores this value under `key` with the given deadline instead of its current one.
    pub(crate) fn put_until(
        &self,
        command: &Command,
        key: &[u8],
        deadline: Option<u64>,
    ) -> Result<()> {
        Self::put(command, key, (self.kind, deadline), self.body())
    }

    /// Deletes `key` and schedules the immediate reclamation of its pages. Returns whether it
    /// existed.
    pub(crate) fn delete(command: &Command, key: &[u8]) -> Result<bool> {
        let Some(row) = store::get(key)? else {
            return Ok(false);
        };
        begin_write();
        store::delete(key)?;
        let Some(head) = Self::decode(row) else {
            return Ok(true);
        };
        if let Some(prefix) = head.prefix() {
            reclaim::schedule(command, prefix, command.context().now_ms)?;
        }
        if head.has_expired(command) {
            expiry::announce(key)?;
        }
        Ok(!head.has_expired(command))
    }

    /// Deletes the main rows of one page of keys, and returns the cursor of the next page.
    pub(crate) fn clear(cursor: Option<&[u8]>, every_database: bool) -> Result<Option<Vec<u8>>> {
        begin_write();
        guest_sdk::server::clear(cursor, every_database)
    }

    /// Removes the value's main row from `key`, so that it can be [attached](Self::attach)
    /// elsewhere.
    pub(crate) fn detach(key: &[u8]) -> Result<()> {
        begin_write();
        store::delete(key).map(drop)
    }

    /// Stores a detached value under `key` in the current database. Its pages do not move.
    pub(crate) fn attach(&self, command: &Command, key: &[u8]) -> Result<()> {
        if let Some(prefix) = self.prefix() {
            reclaim::transfer(prefix, key)?;
        }
        if self.kind == Type::Hash {
            Collection::decode(command, key, self)?.schedule_purge()?;
        }
        self.put_until(command, key, self.deadline)
    }
}
