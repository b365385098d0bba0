//! The *head* row, which is stored under each Redis key. It has a type byte, an optional deadline
//! and a body.
//!
//! A string's body is its bytes. A collection's body starts with the key prefix of the rows that
//! store its pages.

use guest_sdk::prelude::*;
use guest_sdk::store::Lifetime;

use super::codec::{Reader, corrupt, put_number};
use super::reclaim;

/// Set in the type byte if a deadline follows.
const EXPIRES: u8 = 0x80;

/// A value's Redis type. The discriminants are stored, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    String = 1,
    Hash = 2,
    List = 3,
    Set = 4,
    SortedSet = 5,
}

impl Type {
    const ALL: [Self; 5] = [
        Self::String,
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
    ];

    /// The name that the TYPE command reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
        }
    }
}

pub(crate) struct Head {
    pub(crate) kind: Type,
    /// The expiry time in milliseconds since 1970. The host also stores this time, and hides the
    /// row once it has expired.
    pub(crate) deadline: Option<u64>,
    row: Bytes,
    body_start: usize,
}

impl Head {
    pub(crate) fn get(key: &[u8]) -> Result<Option<Self>> {
        store::get(key)?.map(|row| Self::decode(row).ok_or_else(corrupt)).transpose()
    }

    /// Like [`get`](Self::get), but fails unless the value has one of these types.
    pub(crate) fn get_as(key: &[u8], kinds: &[Type]) -> Result<Option<Self>> {
        match Self::get(key)? {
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
        let body = Some(self.body()).filter(|_| self.kind != Type::String)?;
        Reader(body).bytes().filter(|prefix| !prefix.is_empty())
    }

    /// Overwrites the value of `key`. If `deadline` is in the past, the key is deleted instead.
    pub(crate) fn put(key: &[u8], kind: Type, deadline: Option<u64>, body: &[u8]) -> Result<()> {
        let mut row = Vec::with_capacity(body.len() + 11);
        row.push(kind as u8 | deadline.map_or(0, |_| EXPIRES));
        if let Some(deadline) = deadline {
            put_number(&mut row, deadline);
        }
        row.extend_from_slice(body);
        store::put_for(
            key,
            row,
            deadline.map_or(Lifetime::Unlimited, Lifetime::Until),
        )
    }

    /// Stores this value under `key` with the given deadline instead of its current one.
    pub(crate) fn put_until(&self, key: &[u8], deadline: Option<u64>) -> Result<()> {
        Self::put(key, self.kind, deadline, self.body())
    }

    /// Deletes `key` and schedules the immediate reclamation of its pages. Returns whether it
    /// existed.
    pub(crate) fn delete(command: &Command, key: &[u8]) -> Result<bool> {
        let Some(row) = store::get(key)? else {
            return Ok(false);
        };
        if let Some(prefix) = Self::decode(row).as_ref().and_then(Self::prefix) {
            reclaim::schedule(command, prefix, command.context().now_ms)?;
        }
        store::delete(key)
    }

    /// Moves this value's main row to another key. The rows that store its pages are not moved.
    pub(crate) fn rename(&self, from: &[u8], to: &[u8]) -> Result<()> {
        if let Some(prefix) = self.prefix() {
            reclaim::transfer(prefix, to)?;
        }
        store::delete(from)?;
        self.put_until(to, self.deadline)
    }
}
