//! The disk of a simulated node. Only synced rows are guaranteed to survive a crash.
//!
//! It has the guarantees of the `disk` backend under `sync always`. A commit is visible at once and
//! durable after the next sync. Acknowledgements wait for that sync. A crash keeps a random prefix
//! of the unsynced commits, because a journal is written in order. After a crash every partition
//! writes under a new actor id. Some reads miss the cache. Damaged rows cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Notify, watch};
use vnode_store::damage::Partitions;
use vnode_store::{
    Ahead, Batch, Commit, Dot, Durable, Misses, Page, RowKey, Scan, Stats, Store, StoreError, Visit,
};

use crate::book;

/// One in this many non-blocking reads misses the cache.
const MISS_EVERY: u32 = 13;

type Key = (u64, Vec<u8>);
/// A service's name and a partition.
pub(crate) type Place = (String, u16);

/// The rows of one partition, by hash and key.
#[derive(Clone, Default)]
pub(crate) struct Rows {
    pub(crate) rows: BTreeMap<Key, Vec<u8>>,
    /// The rows that cannot be read until they are written again.
    damaged: BTreeSet<Key>,
    live: u64,
    bytes: u64,
}

/// The record that undoes one change.
struct Undo {
    commit: u64,
    place: Place,
    key: Key,
    old: Option<Vec<u8>>,
    live: i64,
}

/// A node's rows, with the undo records of those that are not yet durable.
pub(crate) struct Disk {
    pub(crate) places: BTreeMap<Place, Rows>,
    commit: u64,
    /// The changes that are not yet durable, oldest first.
    unsynced: Vec<Undo>,
    rng: SmallRng,
    progress: watch::Sender<Durable>,
    book: book::Shared,
    /// The number of the last commit before the node hit a failpoint. The crash that follows
    /// discards all later commits.
    halted: Option<u64>,
    /// While set, syncs do not finish.
    pub(crate) is_stalled: bool,
    /// The number of row changes lost in crashes.
    pub(crate) lost: usize,
    /// Tells the node that rows have become unreadable.
    pub(crate) alarm: Arc<Notify>,
}

pub(crate) type Shared = Arc<Mutex<Disk>>;

fn durable(commit: u64) -> Durable {
    Durable {
        commit: Commit(commit),
        healthy: true,
    }
}

impl Disk {
    pub(crate) fn new(seed: u64, book: book::Shared) -> Shared {
        Arc::new(Mutex::new(Disk {
            places: BTreeMap::new(),
            commit: 0,
            unsynced: Vec::new(),
            rng: SmallRng::seed_from_u64(seed),
            progress: watch::Sender::new(durable(0)),
            book,
            halted: None,
            is_stalled: false,
            lost: 0,
            alarm: Arc::default(),
        }))
    }

    /// Returns a watch channel that reports the latest durable commit.
    pub(crate) fn progress(&self) -> watch::Receiver<Durable> {
        self.progress.subscribe()
    }

    /// Makes all commits durable.
    pub(crate) fn sync(&mut self) {
        if !self.unsynced.is_empty() && self.halted.is_none() {
            self.unsynced.clear();
            self.progress.send_replace(durable(self.commit));
        }
    }

    /// Makes about a third of the rows unreadable.
    pub(crate) fn damage(&mut self) {
        self.sync();
        for rows in self.places.values_mut() {
            let hit = rows.rows.keys().filter(|_| self.rng.random_ratio(1, 3));
            rows.damaged.extend(hit.cloned());
        }
        self.alarm.notify_one();
    }

    /// The partitions that have unreadable rows.
    pub(crate) fn damaged(&self) -> Partitions {
        let damaged = self
            .places
            .iter()
            .filter(|(_, rows)| !rows.damaged.is_empty());
        let hashes = |rows: &Rows| rows.damaged.iter().map(|key| (key.0, key.0)).collect();
        damaged
            .map(|(place, rows)| (place.clone(), hashes(rows)))
            .collect()
    }

    /// Durably removes the unreadable rows of these partitions.
    pub(crate) fn salvage(&mut self, given_up: &Partitions) {
        self.sync();
        for place in given_up.keys() {
            let rows = self.places.get_mut(place).unwrap();
            for key in std::mem::take(&mut rows.damaged) {
                let object = rows.set(key.clone(), None).unwrap();
                rows.live -= u64::from(vnode_replica::salvage::is_live(&key.1, &object));
            }
        }
    }

    /// Marks the crash point. The crash that follows discards all later commits.
    pub(crate) fn halt(&mut self) {
        self.halted = Some(self.commit);
    }

    /// Removes an empty partition, immediately and durably.
    pub(crate) fn forget(&mut self, service: &str, partition: u16) {
        if self.halted.is_none() {
            self.sync();
            self.places.remove(&(service.to_owned(), partition));
        }
    }

    /// Simulates a crash: keeps a random prefix of the unsynced commits, and discards the rest.
    pub(crate) fn crash(&mut self) {
        let last = self.halted.take().unwrap_or(self.commit);
        let synced = self.unsynced.first().map_or(last, |undo| undo.commit - 1);
        let kept = self.rng.random_range(synced.min(last)..=last);
        while let Some(undo) = self.unsynced.pop_if(|undo| undo.commit > kept) {
            let rows = self.places.get_mut(&undo.place).unwrap();
            rows.set(undo.key, undo.old);
            rows.live = rows.live.saturating_add_signed(-undo.live);
            self.lost += 1;
        }
        self.unsynced.clear();
        self.commit = kept;
        self.progress = watch::Sender::new(durable(kept));
    }
}

impl Rows {
    fn require_readable(&self, row: RowKey<'_>) -> Result<(), StoreError> {
        match !self.damaged.is_empty() && self.damaged.contains(&(row.hash, row.key.to_vec())) {
            true => Err(StoreError::Corrupt {
                path: "the simulated disk".into(),
                what: "wrong bytes".into(),
            }),
            false => Ok(()),
        }
    }

    fn set(&mut self, key: Key, object: Option<Vec<u8>>) -> Option<Vec<u8>> {
        self.damaged.remove(&key);
        let size = |key: &Key, object: &Vec<u8>| (key.1.len() + object.len()) as u64;
        if let Some(object) = &object {
            self.bytes += size(&key, object);
        }
        let old = match object {
            Some(object) => self.rows.insert(key.clone(), object),
            None => self.rows.remove(&key),
        };
        if let Some(old) = &old {
            self.bytes -= size(&key, old);
        }
        old
    }
}

/// The store of one partition.
pub(crate) struct DiskStore {
    disk: Shared,
    place: Place,
    dot: Dot,
    /// The buffer for the last value read.
    found: Vec<u8>,
    misses: Misses,
    reads: u32,
}

impl DiskStore {
    pub(crate) fn open(disk: &Shared, service: &str, partition: u16) -> DiskStore {
        let place = (service.to_owned(), partition);
        let mut open = disk.lock().unwrap();
        open.places.entry(place.clone()).or_default();
        let actor = open.rng.random_range(1..u64::MAX / 2);
        drop(open);
        DiskStore {
            disk: Arc::clone(disk),
            place,
            dot: Dot { actor, seq: 0 },
            found: Vec::new(),
            misses: Misses::default(),
            reads: 0,
        }
    }

    fn may_miss(&mut self) -> Result<(), StoreError> {
        if self.misses.are_deferred() {
            self.reads += 1;
            if self.reads.is_multiple_of(MISS_EVERY) {
                return Err(self.misses.add(|| {}));
            }
        }
        Ok(())
    }
}

impl Store for DiskStore {
    fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        self.may_miss()?;
        let disk = self.disk.lock().unwrap();
        disk.places[&self.place].require_readable(row)?;
        match disk.places[&self.place]
            .rows
            .get(&(row.hash, row.key.to_vec()))
        {
            None => Ok(None),
            Some(object) => {
                self.found.clone_from(object);
                Ok(Some(&self.found))
            }
        }
    }

    fn is_cached(&self, row: RowKey<'_>) -> bool {
        row.hash.is_multiple_of(2)
    }

    fn misses(&mut self) -> Option<&mut Misses> {
        Some(&mut self.misses)
    }

    fn expect(&self, _hash: u64, _ahead: Ahead) {}

    fn apply(&mut self, batch: &Batch) -> Result<Commit, StoreError> {
        let mut disk = self.disk.lock().unwrap();
        let disk = &mut *disk;
        if disk.halted.is_none() {
            disk.book.lock().unwrap().record(batch);
        }
        disk.commit += 1;
        let rows = disk.places.get_mut(&self.place).unwrap();
        for change in batch.changes() {
            let key = (change.row.hash, change.row.key.to_vec());
            let old = rows.set(key.clone(), change.object.map(<[u8]>::to_vec));
            let live = change.live.delta();
            rows.live = rows.live.saturating_add_signed(live);
            disk.unsynced.push(Undo {
                commit: disk.commit,
                place: self.place.clone(),
                key,
                old,
                live,
            });
        }
        Ok(Commit(disk.commit))
    }

    fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        self.may_miss()?;
        let disk = self.disk.lock().unwrap();
        let owned = |row: RowKey<'_>| (row.hash, row.key.to_vec());
        let range = (scan.from.map(owned), Bound::Unbounded);
        let (mut rows, mut bytes) = (0, 0);
        let stored = &disk.places[&self.place];
        for ((hash, key), object) in stored.rows.range(range) {
            if *hash > scan.to_hash {
                break;
            }
            bytes += key.len() + object.len();
            let row = RowKey { hash: *hash, key };
            stored.require_readable(row)?;
            let full = rows == scan.max_rows || (bytes > scan.max_bytes && rows > 0);
            if full || visit(row, object) == ControlFlow::Break(()) {
                return Ok(Page::More);
            }
            rows += 1;
        }
        Ok(Page::Last)
    }

    fn next_dot(&mut self) -> Result<Dot, StoreError> {
        self.dot.seq += 1;
        Ok(self.dot)
    }

    fn change_actor(&mut self) -> Result<u64, StoreError> {
        let actor = self.disk.lock().unwrap().rng.random_range(1..u64::MAX / 2);
        self.dot = Dot { actor, seq: 0 };
        Ok(actor)
    }

    fn stats(&self) -> Stats {
        let disk = self.disk.lock().unwrap();
        let rows = &disk.places[&self.place];
        Stats {
            live: rows.live,
            bytes: rows.bytes,
        }
    }

    fn drop_rows(&mut self, _max_rows: usize) -> Result<Page, StoreError> {
        let mut disk = self.disk.lock().unwrap();
        let disk = &mut *disk;
        disk.commit += 1;
        let dropped = disk.places.insert(self.place.clone(), Rows::default());
        let dropped = dropped.unwrap_or_default();
        let mut live = i64::try_from(dropped.live).unwrap_or(i64::MAX);
        for (key, old) in dropped.rows {
            disk.unsynced.push(Undo {
                commit: disk.commit,
                place: self.place.clone(),
                key,
                old: Some(old),
                live: -std::mem::take(&mut live),
            });
        }
        Ok(Page::Last)
    }
}
