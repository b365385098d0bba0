//! Maps a guest's keys to the rows of the current database, and counts what `INFO` shows of them.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_replica::{KeyEvent, KeyspaceCounters, cursor};
use vnode_ring::{HashId, database_key, database_order_row, database_row, is_private};
use vnode_store::{RowKey, StoreError};

use super::{EffectError, Interference, Lifetime, Transaction};
use crate::Refusal;

/// The number of rows that one page of [`Databases::clear_page`] examines.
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
    pub(super) counters: Option<Arc<KeyspaceCounters>>,
}

impl Databases {
    pub(crate) fn count_event(&self, event: KeyEvent) {
        if let Some(counters) = &self.counters {
            counters.count(event);
        }
    }

    /// Enters the selected database at the start of a command, or returns the refusal. The guest
    /// can lack the database while a rollout or its guard runs two versions.
    #[inline]
    pub(crate) fn enter(
        &mut self,
        txn: &mut Transaction,
        interference: &mut Interference,
    ) -> Result<(), (String, String)> {
        if self.is_reordered(txn) {
            let stored = self.stored_database(txn, self.selected);
            self.current = stored.map_err(|why| interference.refuse(why))?;
        }
        let why = "not run: the guest version that serves this key lacks the selected database";
        match has_database(txn, self.current) {
            true => Ok(()),
            false => Err(("ERR".into(), why.into())),
        }
    }

    /// Whether clients may know databases by other numbers than the rows have.
    #[inline]
    pub(crate) fn is_reordered(&self, txn: &Transaction) -> bool {
        txn.replica.has_database_order() || self.is_swapping
    }

    /// Makes the replica track the row with the order, which only single placement can have.
    pub(super) fn find_order(txn: &mut Transaction) -> Result<(), StoreError> {
        let (hash, key) = (txn.placement.hash_of(b""), &order_key(txn));
        match txn.placement.hash {
            HashId::Single => txn.replica.find_database_order(RowKey { hash, key }),
            _ => Ok(()),
        }
    }

    /// The databases, by the numbers that clients use.
    pub(crate) fn order(&self, txn: &mut Transaction) -> Result<Vec<u8>, Refusal> {
        let mut order = match self.is_reordered(txn) {
            true => txn.get(&order_key(txn))?.unwrap_or_default(),
            false => Vec::new(),
        };
        let count = txn.guest().server().map_or(1, |server| server.databases);
        order.extend((0..count).skip(order.len()));
        Ok(order)
    }

    fn stored_database(&self, txn: &mut Transaction, number: u8) -> Result<u8, Refusal> {
        let order = self.order(txn)?;
        Ok(*order.get(usize::from(number)).unwrap_or(&number))
    }

    /// The row that stores a key now. `row` is the one that would without any swap.
    pub(super) fn reordered_row<'a>(
        &self,
        txn: &mut Transaction,
        row: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, Refusal> {
        let Some((number, key)) = database_key(row).filter(|_| self.is_reordered(txn)) else {
            return Ok(row.into());
        };
        txn.scope.range = txn.replica.ring_size().range_of(txn.placement.hash_of(b""));
        Ok(match self.stored_database(txn, number)? {
            0 => key.into(),
            database => database_row(txn.placement.hash_of(key), database, key).into(),
        })
    }

    pub(crate) fn swap(
        &mut self,
        txn: &mut Transaction,
        first: u8,
        second: u8,
    ) -> Result<(), Refusal> {
        if txn.placement.hash != HashId::Single || !has_database(txn, first.max(second)) {
            let why = "a swap needs single placement, and two databases that exist";
            return Err(EffectError::Invalid(why.into()).into());
        }
        let (mut order, current) = (self.order(txn)?, self.current);
        let number = order.iter().position(|database| *database == current);
        order.swap(first.into(), second.into());
        let is_plain = order.iter().copied().eq((0..=u8::MAX).take(order.len()));
        let value = (!is_plain).then_some(order.as_slice());
        txn.put(&order_key(txn), value, Lifetime::Unlimited)?;
        self.is_swapping = true;
        self.current = *number.and_then(|at| order.get(at)).unwrap_or(&current);
        Ok(())
    }

    pub(crate) fn switch(&mut self, txn: &Transaction, database: u8) -> Result<(), Refusal> {
        if !has_database(txn, database) {
            return Err(EffectError::Invalid("DB index is out of range".into()).into());
        }
        self.current = database;
        Ok(())
    }

    /// The key of the row that stores `key` in the current database.
    #[inline]
    pub(crate) fn row_key<'a>(&self, txn: &mut Transaction, key: &'a [u8]) -> Cow<'a, [u8]> {
        match self.current {
            0 => key.into(),
            _ if is_private(key) => key.into(),
            database => database_row(txn.last_tag.of(&txn.placement, key), database, key).into(),
        }
    }

    /// Deletes one page of keys, and returns the cursor of the next.
    pub(crate) fn clear_page(
        &self,
        txn: &mut Transaction,
        from: Option<&[u8]>,
        every_database: bool,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (mut rows, database) = (Vec::new(), (!every_database).then_some(self.current));
        let next = txn.scan_rows((from, CLEARED_ROWS), (database, false), |row, _| {
            rows.push(row.to_vec())
        })?;
        for row in rows {
            txn.allow_scanned(&row);
            txn.put(&row, None, Lifetime::Unlimited)?;
        }
        Ok(next)
    }

    /// Visits a page of the keys in the current database; see [`Transaction::scan_rows`].
    pub(crate) fn scan(
        &self,
        txn: &mut Transaction,
        from: Option<&[u8]>,
        limit: usize,
        values: bool,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<Vec<u8>>, Refusal> {
        txn.scan_rows((from, limit), (Some(self.current), values), |row, value| {
            visit(database_key(row).map_or(row, |(_, key)| key), value);
        })
    }

    /// The number of live rows in the command's range.
    pub(crate) fn count(&self, txn: &mut Transaction) -> Result<u64, Refusal> {
        if let Some(committed) = self.committed_keys(txn)? {
            return Ok(committed.saturating_add_signed(self.added_keys(txn)));
        }
        let mut live = 0;
        let mut from = None;
        loop {
            if !txn.values.has_time() {
                return Err(Refusal::Overrun);
            }
            from = self.scan(txn, from.as_deref(), usize::MAX, false, |_, _| live += 1)?;
            if from.is_none() {
                return Ok(live);
            }
        }
    }

    /// The number of committed keys in the current database, if it is known without visiting them.
    fn committed_keys(&self, txn: &mut Transaction) -> Result<Option<u64>, Refusal> {
        let database = self.current;
        if database == 0 {
            return Ok(txn.replica.live_rows(txn.scope.range));
        }
        // The first call scans the range; from then on each commit updates the counter.
        while txn.values.has_time() {
            if let Some(keys) = txn.replica.count_keys(txn.scope.range)?.keys_in(database) {
                return Ok(Some(keys));
            }
        }
        Err(Refusal::Overrun)
    }

    /// By how much the uncommitted writes change the number of keys in the current database.
    fn added_keys(&self, txn: &Transaction) -> i64 {
        let is_current =
            |at: &[u8]| database_key(cursor::row(at).key).is_some_and(|(of, _)| of == self.current);
        let writes = txn.writes.rows().iter().filter(|(at, _)| is_current(at));
        writes.map(|(_, write)| write.live.delta()).sum()
    }
}

#[inline]
fn has_database(txn: &Transaction, database: u8) -> bool {
    database == 0 || (txn.guest().server()).is_some_and(|server| database < server.databases)
}

fn order_key(txn: &Transaction) -> Vec<u8> {
    database_order_row(txn.placement.hash_of(b""))
}
