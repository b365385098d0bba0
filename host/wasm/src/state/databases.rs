//! Maps a guest's keys to the rows of the current database, and counts what `INFO` shows of them.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_replica::{KeyEvent, KeyspaceCounters, cursor};
use vnode_ring::{HashId, database_key, database_row, is_private};

use super::{Lifetime, VnodeState};
use crate::Refusal;

/// The number of rows that one page of [`VnodeState::clear_page`] examines.
const CLEARED_ROWS: usize = 5000;

/// The databases of the running command.
#[derive(Default)]
pub(crate) struct Databases {
    /// The database in which each command starts.
    pub(crate) selected: u8,
    pub(crate) current: u8,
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

    /// The refusal of a command in a database that the guest lacks. The router cannot rule that out
    /// while a rollout or its guard runs two versions.
    #[inline]
    pub(crate) fn refuse_database(&self) -> Option<(String, String)> {
        let why = "not run: the guest version that serves this key lacks the selected database";
        (!self.has_database(self.databases.current)).then(|| ("ERR".into(), why.into()))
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
        vnode_ring::private_prefix(match self.placement.hash {
            HashId::Single => self.placement.hash_of(b""),
            _ => self.ring_size().hash_range(self.scope.range).0,
        })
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
            if let Some(counts) = self.replica.count_keys(self.scope.range)?.other_databases() {
                return Ok(Some(counts.get(&database).map_or(0, |count| count.keys)));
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
