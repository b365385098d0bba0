//! Maps a guest's keys to the rows of the current database, and counts what `INFO` shows of them.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_replica::{KeyEvent, KeyspaceCounters, cursor};
use vnode_ring::{HashId, database_key, database_order_row, database_row, is_private};
use vnode_store::{RowKey, StoreError};

use super::{Lifetime, VnodeState};
use crate::Refusal;

/// The number of rows that one page of [`VnodeState::clear_page`] examines.
const CLEARED_ROWS: usize = 5000;

/// The databases of the running command.
#[derive(Default)]
pub(crate) struct Databases {
    /// The number by which the client knows the database in which each command starts.
    pub(crate) selected: u8,
    /// The current database, by the number in its rows.
    pub(crate) current: u8,
    /// Whether the uncommitted writes may change the order.
    pub(super) is_swapping: bool,
    /// `None` in a dry run.
    counters: Option<Arc<KeyspaceCounters>>,
}

impl VnodeState {
    /// Makes the following commands start in `database`.
    #[doc(hidden)]
    pub fn select_database(&mut self, database: u8) {
        self.databases.selected = database;
    }

    /// Sets where the lookups and removals of keys are counted.
    #[doc(hidden)]
    pub fn count_keys_in(&mut self, counters: Arc<KeyspaceCounters>) {
        self.databases.counters = Some(counters);
    }

    /// Counts a lookup by a read-only command, if the guest is a server.
    #[doc(hidden)]
    #[inline]
    pub fn count_lookup(&self, is_found: bool) {
        if self.is_server() {
            self.count_event(if is_found {
                KeyEvent::Hit
            } else {
                KeyEvent::Miss
            });
        }
    }

    /// Whether the guest stands in for a data server.
    #[doc(hidden)]
    #[inline]
    pub fn is_server(&self) -> bool {
        self.guest().server().is_some()
    }

    pub(crate) fn count_event(&self, event: KeyEvent) {
        if let Some(counters) = &self.databases.counters {
            counters.count(event);
        }
    }

    #[inline]
    fn has_database(&self, database: u8) -> bool {
        database == 0
            || self
                .guest()
                .server()
                .is_some_and(|server| database < server.databases)
    }

    /// Enters the selected database at the start of a command, or returns the refusal. The guest
    /// can lack the database while a rollout or its guard runs two versions.
    #[inline]
    pub(crate) fn enter_database(&mut self) -> Result<(), (String, String)> {
        if self.is_reordered() {
            let stored = self.stored_database(self.databases.selected);
            self.databases.current = stored.map_err(|why| self.refuse(why))?;
        }
        let why = "not run: the guest version that serves this key lacks the selected database";
        match self.has_database(self.databases.current) {
            true => Ok(()),
            false => Err(("ERR".into(), why.into())),
        }
    }

    /// Whether clients may know databases by other numbers than the rows have.
    #[inline]
    pub(crate) fn is_reordered(&self) -> bool {
        self.replica.has_database_order() || self.databases.is_swapping
    }

    fn order_key(&self) -> Vec<u8> {
        database_order_row(self.placement.hash_of(b""))
    }

    /// Makes the replica track the row with the order, which only single placement can have.
    pub(super) fn find_database_order(&mut self) -> Result<(), StoreError> {
        let (hash, key) = (self.placement.hash_of(b""), &self.order_key());
        match self.placement.hash {
            HashId::Single => self.replica.find_database_order(RowKey { hash, key }),
            _ => Ok(()),
        }
    }

    /// The databases, by the numbers that clients use.
    pub(crate) fn database_order(&mut self) -> Result<Vec<u8>, Refusal> {
        let mut order = match self.is_reordered() {
            true => self.get(&self.order_key())?.unwrap_or_default(),
            false => Vec::new(),
        };
        let count = self.guest().server().map_or(1, |server| server.databases);
        order.extend((0..count).skip(order.len()));
        Ok(order)
    }

    fn stored_database(&mut self, number: u8) -> Result<u8, Refusal> {
        let order = self.database_order()?;
        Ok(*order.get(usize::from(number)).unwrap_or(&number))
    }

    /// The row that stores a key now. `row` is the one that would without any swap.
    #[doc(hidden)]
    pub fn reordered_row<'a>(&mut self, row: &'a [u8]) -> Result<Cow<'a, [u8]>, Refusal> {
        let Some((number, key)) = database_key(row).filter(|_| self.is_reordered()) else {
            return Ok(row.into());
        };
        self.scope.range = self.ring_size().range_of(self.placement.hash_of(b""));
        Ok(match self.stored_database(number)? {
            0 => key.into(),
            database => database_row(self.placement.hash_of(key), database, key).into(),
        })
    }

    pub(crate) fn swap_databases(&mut self, first: u8, second: u8) -> Result<(), Refusal> {
        if self.placement.hash != HashId::Single || !self.has_database(first.max(second)) {
            let why = "a swap needs single placement, and two databases that exist";
            return Err(super::EffectError::Invalid(why.into()).into());
        }
        let (mut order, current) = (self.database_order()?, self.databases.current);
        let number = order.iter().position(|database| *database == current);
        order.swap(first.into(), second.into());
        let is_plain = order.iter().copied().eq((0..=u8::MAX).take(order.len()));
        let value = Some(order.as_slice()).filter(|_| !is_plain);
        self.put(&self.order_key(), value, Lifetime::Unlimited)?;
        self.databases.is_swapping = true;
        self.databases.current = *number.and_then(|at| order.get(at)).unwrap_or(&current);
        Ok(())
    }

    pub(crate) fn switch_database(&mut self, database: u8) -> Result<(), Refusal> {
        if !self.has_database(database) {
            return Err(super::EffectError::Invalid("DB index is out of range".into()).into());
        }
        self.databases.current = database;
        Ok(())
    }

    /// The key of the row that stores `key` in the current database.
    #[inline]
    pub(crate) fn row_key<'a>(&mut self, key: &'a [u8]) -> Cow<'a, [u8]> {
        match self.databases.current {
            0 => key.into(),
            _ if is_private(key) => key.into(),
            database => database_row(self.last_tag.of(&self.placement, key), database, key).into(),
        }
    }

    pub(crate) fn range_prefix(&self) -> Vec<u8> {
        vnode_ring::private_prefix(self.range_hash())
    }

    /// The hash of the private rows that every command of the range can access.
    pub(super) fn range_hash(&self) -> u64 {
        match self.placement.hash {
            HashId::Single => self.placement.hash_of(b""),
            _ => self.ring_size().hash_range(self.scope.range).0,
        }
    }

    /// The size of the committed rows, without the history: evicting keys would only add to that.
    /// It is too low until the rows have been scanned once, of which each call does one step.
    pub(crate) fn stored_bytes(&mut self) -> u64 {
        match self.replica.may_have_records() {
            true => (self.replica.count_keys(self.scope.range)).map_or(0, |one| one.bytes()),
            false => self.replica.store().stats().bytes,
        }
    }

    /// Deletes one page of keys, and returns the cursor of the next.
    pub(crate) fn clear_page(
        &mut self,
        from: Option<&[u8]>,
        every_database: bool,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (mut rows, database) = (
            Vec::new(),
            Some(self.databases.current).filter(|_| !every_database),
        );
        let next = self.scan_rows((from, CLEARED_ROWS), (database, false), |row, _| {
            rows.push(row.to_vec())
        })?;
        for row in rows {
            self.allow_scanned(&row);
            self.put(&row, None, Lifetime::Unlimited)?;
        }
        Ok(next)
    }

    /// The number of committed keys in the current database, if it is known without visiting them.
    pub(super) fn committed_keys(&mut self) -> Result<Option<u64>, Refusal> {
        let database = self.databases.current;
        if database == 0 {
            return Ok(self.replica.live_rows(self.scope.range));
        }
        // The first call scans the range; from then on each commit updates the counter.
        while self.values.has_time() {
            if let Some(keys) = self.replica.count_keys(self.scope.range)?.keys_in(database) {
                return Ok(Some(keys));
            }
        }
        Err(Refusal::Overrun)
    }

    /// By how much the uncommitted writes change the number of keys in the current database.
    pub(super) fn added_keys(&self) -> i64 {
        let is_current = |at: &[u8]| {
            database_key(cursor::row(at).key).is_some_and(|(of, _)| of == self.databases.current)
        };
        let writes = self.writes.rows().iter().filter(|(at, _)| is_current(at));
        writes.map(|(_, write)| write.live.delta()).sum()
    }
}
