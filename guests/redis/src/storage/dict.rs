//! A tree used as a map from members to values: a hash, a set, or the scores of a sorted set.
//!
//! An entry's key is a hash of the member, followed by the member itself. The hash keeps the tree's
//! separator keys short. It also serves as a scan cursor that stays valid when members are added or
//! removed.
//!
//! A dictionary that fits into a single row keeps its entries in insertion order. The entries are
//! sorted when the dictionary outgrows that row.

use std::ops::ControlFlow;

use guest_sdk::Result;
use xxhash_rust::xxh3::xxh3_64;

use super::{Direction, Entry, Target, Tree};

/// The number of bytes of a member's hash. The hash is also the scan cursor, and 48 bits stay exact
/// in clients that store the cursor as a double.
const HASH_BYTES: usize = 6;

/// About how many entries a walk visits in the time of one lookup.
const ENTRIES_PER_LOOKUP: usize = 16;

/// A tree used as a dictionary. Its methods take and return entries keyed by the member, without
/// the hash.
pub(crate) struct Dict<'a>(pub(super) Tree<'a>);

impl<'a> Dict<'a> {
    fn target<'k>(&self, key: &'k [u8]) -> Target<'k> {
        if self.0.is_inline() {
            Target::Unsorted(key)
        } else {
            Target::Key(key)
        }
    }

    pub(crate) fn get(self, member: &[u8]) -> Result<Option<&'a [u8]>> {
        let key = hashed(member);
        let target = self.target(&key);
        Ok(self.0.get(target)?.map(|entry| entry.value))
    }

    pub(crate) fn contains(self, member: &[u8]) -> Result<bool> {
        Ok(self.get(member)?.is_some())
    }

    /// What `convert` returns for the value of each of `members`, which must be distinct.
    pub(crate) fn get_all<'m, T: Clone>(
        self,
        members: impl ExactSizeIterator<Item = &'m [u8]>,
        convert: impl Fn(&[u8]) -> T,
    ) -> Result<Vec<Option<T>>> {
        let Tree { root, pages } = self.0;
        if members.len() * ENTRIES_PER_LOOKUP < root.count {
            return members
                .map(|member| Ok(Dict(Tree { root, pages }).get(member)?.map(&convert)))
                .collect();
        }
        let mut wanted =
            Vec::from_iter(members.enumerate().map(|(at, member)| (xxh3_64(member), at, member)));
        wanted.sort_unstable_by_key(|(hash, ..)| *hash);
        let mut values = vec![None; wanted.len()];
        Dict(Tree { root, pages }).collect(|entry| {
            let hash = xxh3_64(entry.key);
            let alike = wanted.iter().skip(wanted.partition_point(|(other, ..)| *other < hash));
            let found = alike
                .take_while(|(other, ..)| *other == hash)
                .find(|(.., member)| *member == entry.key);
            if let Some(value) = found.and_then(|(_, at, _)| values.get_mut(*at)) {
                *value = Some(convert(entry.value));
            }
        })?;
        Ok(values)
    }

    /// The entry at `rank`, which must exist.
    pub(crate) fn at(self, rank: usize) -> Result<Entry<'a>> {
        self.0.at(rank).map(unhashed)
    }

    /// Inserts or updates a member. Returns whether the member is new.
    pub(crate) fn put(mut self, member: &[u8], value: &[u8]) -> Result<bool> {
        let key = &hashed(member);
        self.0.put(self.target(key), Entry { key, value })
    }

    /// Returns whether the member existed.
    pub(crate) fn remove(mut self, member: &[u8]) -> Result<bool> {
        self.0.remove(self.target(&hashed(member)))
    }

    /// Fills an empty dictionary with distinct members.
    pub(crate) fn fill<'e>(mut self, entries: impl Iterator<Item = Entry<'e>>) -> Result<()> {
        let entries: Vec<_> = entries.map(|entry| (hashed(entry.key), entry.value)).collect();
        self.0.insert(0, entries.iter().map(|(key, value)| Entry { key, value }))
    }

    /// Applies `convert` to every entry and collects the results.
    pub(crate) fn collect<T>(mut self, mut convert: impl FnMut(Entry) -> T) -> Result<Vec<T>> {
        self.0.collect(0..self.0.len(), Direction::Forward, |entry| {
            convert(unhashed(entry))
        })
    }

    /// Calls `visit` on about `count` entries, starting at `cursor`. A dictionary that fits in one
    /// row is visited in full. Returns the next cursor, or 0 when the scan is complete.
    pub(crate) fn scan(
        self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Entry),
    ) -> Result<u64> {
        if self.0.is_inline() {
            return self.collect(visit).map(|_| 0);
        }
        let Tree { root, pages } = self.0;
        let from = cursor.saturating_mul(1 << (64 - 8 * HASH_BYTES)).to_be_bytes();
        let start = Tree { root, pages }.rank(from.split_at(HASH_BYTES).0)?;
        let (mut seen, mut previous, mut next) = (0, 0, 0);
        let tree = Tree { root, pages };
        tree.walk(start..tree.len(), Direction::Forward, |entry| {
            let hash = entry.key.iter().take(HASH_BYTES);
            let hash = hash.fold(0, |hash, byte| hash << 8 | u64::from(*byte));
            // Stop only where the hash changes. The cursor is a hash, so it cannot point between
            // members with the same hash.
            if seen >= count && hash != previous {
                next = hash;
                return ControlFlow::Break(());
            }
            visit(unhashed(entry));
            (seen, previous) = (seen + 1, hash);
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }
}

fn hashed(member: &[u8]) -> Vec<u8> {
    [xxh3_64(member).to_be_bytes().split_at(HASH_BYTES).0, member].concat()
}

fn unhashed(entry: Entry) -> Entry {
    let key = entry.key.get(HASH_BYTES..).unwrap_or_default();
    Entry { key, ..entry }
}
