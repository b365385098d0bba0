//! The `Replica` methods that write, read and delete its [history](crate::history). Only the
//! primary of a strong range calls them.

use std::mem;
use std::sync::Arc;

use vnode_ring::strong::Position;
use vnode_ring::{Actor, Dot, Hlc};
use vnode_store::{Batch, Commit, RowKey, StoreError};

use super::Replica;
use crate::ReplicaError;
use crate::erasure::{self, Erase};
use crate::history::{
    BucketSpan, Buckets, Call, Calls, ChangeId, NewerPage, OlderPage, OlderQuery, Source, Summary,
    Timeline, prune,
};
use crate::rows::RowStore;

/// A replica's state for recording.
#[derive(Default)]
pub(super) struct History {
    timeline: Arc<Timeline>,
    pub(super) calls: Calls,
    buckets: Option<Box<Buckets>>,
}

#[doc(hidden)]
impl Replica {
    /// Makes the replica record its commits whenever `timeline` has an era.
    pub fn record_on(&mut self, timeline: Arc<Timeline>) {
        self.history.timeline = timeline;
    }

    /// Whether the next commit will be recorded.
    #[inline]
    pub fn is_recording(&self) -> bool {
        self.history.timeline.era() != 0
    }

    /// Whether the store may have records, even of a history that has been turned off.
    pub fn may_have_records(&self) -> bool {
        self.history.timeline.may_have_records()
    }

    /// Names the cause of changes in the next commit. If another call follows in that commit,
    /// `writes` must have the rows as this call has left them.
    pub fn note_call(&mut self, call: Call, writes: Batch) {
        self.history.calls.push(call, writes);
    }

    /// Commits the staged changes, and their records, as the next log entry.
    #[inline]
    pub(super) fn append(&mut self) -> Result<Option<Commit>, StoreError> {
        match self.history.timeline.era() {
            0 => self.history.calls.clear(),
            era => return self.append_recorded(era),
        }
        self.log.append(&mut self.rows, &mut self.indexes)
    }

    /// Like [`append`](Self::append), for changes that the noted calls did not make.
    pub(super) fn append_as(&mut self, source: Source) -> Result<(), StoreError> {
        let noted = mem::take(&mut self.history.calls);
        self.note_call(Call::of_host(source, Vec::new(), 0), Batch::new());
        self.append()?;
        self.history.calls = noted;
        Ok(())
    }

    #[inline(never)]
    fn append_recorded(&mut self, era: u64) -> Result<Option<Commit>, StoreError> {
        let calls = mem::take(&mut self.history.calls);
        let agenda = Arc::clone(self.indexes.tasks.agenda());
        let committed = self.change_history((era, calls.now_ms()), |buckets, store, at| {
            buckets.record((store, agenda.node()), calls, at)
        });
        committed.map(|((), commit)| commit)
    }

    /// The time of a record that is written now. `now_ms` stands in if the node is not connected.
    fn record_time(&self, now_ms: u64) -> u64 {
        let node = self.indexes.tasks.agenda().node();
        let now_ms = node.map_or(now_ms, |node| node.now_ms());
        self.history.timeline.time(now_ms)
    }

    /// Takes the buckets out of the replica, after reading them if this is a new era or term. The
    /// caller puts them back unless it fails, because they may then differ from the store.
    fn take_buckets(&mut self, (era, now_ms): (u64, u64)) -> Result<Box<Buckets>, StoreError> {
        let term = self.log.next_position().ok_or(StoreError::Closed)?.term;
        let known = self.history.buckets.take();
        if let Some(buckets) = known.filter(|known| known.is_of((era, term))) {
            return Ok(buckets);
        }
        let (now_ms, staged) = (self.record_time(now_ms), mem::take(self.rows.staged_mut()));
        let buckets = Buckets::open(&mut self.rows, (era, term), now_ms)?;
        self.append_unrecorded()?;
        *self.rows.staged_mut() = staged;
        self.history.timeline.observe(buckets.latest_ms);
        Ok(Box::new(buckets))
    }

    fn append_unrecorded(&mut self) -> Result<Option<Commit>, StoreError> {
        match self.rows.staged().is_empty() {
            true => Ok(None),
            false => self.log.append(&mut self.rows, &mut self.indexes),
        }
    }

    /// Calls `change` with the position and the time of the next log entry, and commits what is
    /// staged afterwards.
    fn change_history<T>(
        &mut self,
        (era, now_ms): (u64, u64),
        change: impl FnOnce(&mut Buckets, &mut RowStore, (Position, u64)) -> Result<T, StoreError>,
    ) -> Result<(T, Option<Commit>), StoreError> {
        let attempt = || {
            let mut buckets = self.take_buckets((era, now_ms))?;
            let position = self.log.next_position().ok_or(StoreError::Closed)?;
            let at = (position, self.record_time(now_ms));
            let result = change(&mut buckets, &mut self.rows, at)?;
            let commit = self.append_unrecorded()?;
            self.history.buckets = Some(buckets);
            Ok((result, commit))
        };
        attempt().inspect_err(|_| self.rows.roll_back())
    }

    /// Like [`change_history`](Self::change_history), for a request that has staged nothing. `at`
    /// is the era, which is not 0, and the request's time.
    fn with_history<T>(
        &mut self,
        at: (u64, u64),
        serve: impl FnOnce(&mut Buckets, &mut RowStore) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.roll_back();
        let served = self.change_history(at, |buckets, store, _| serve(buckets, store));
        served.map(|(result, _)| result)
    }

    /// Makes the service's later records on this node no older than `time_ms`, nor than this
    /// range's records. Nothing may be staged.
    pub fn observe_time(&mut self, time_ms: u64) -> Result<(), StoreError> {
        let era = self.history.timeline.era();
        if era == 0 {
            return Ok(());
        }
        self.history.timeline.observe(time_ms);
        self.with_history((era, time_ms), |_, _| Ok(()))
    }

    /// What the range's history holds.
    pub fn history_summary(&mut self, at: (u64, u64)) -> Result<Summary, StoreError> {
        self.with_history(at, Buckets::summary)
    }

    /// Where a reader of all kept records starts in each span of the range's buckets.
    pub fn history_starts(
        &mut self,
        at: (u64, u64),
    ) -> Result<Vec<(BucketSpan, ChangeId)>, StoreError> {
        self.with_history(at, |buckets, store| buckets.starts(store))
    }

    /// Reads up to `limit` records that follow an id. Returns `None` if some have been pruned.
    pub fn newer_records(
        &mut self,
        after: (BucketSpan, ChangeId),
        limit: usize,
        at: (u64, u64),
    ) -> Result<Option<NewerPage>, StoreError> {
        self.with_history(at, |buckets, store| buckets.newer(store, after, limit))
    }

    /// Reads the next page of a query. No later record gets a time that the query excludes.
    pub fn older_records(
        &mut self,
        query: OlderQuery,
        at: (u64, u64),
    ) -> Result<OlderPage, StoreError> {
        (self.history.timeline).observe(query.after_ms.saturating_add(1));
        self.with_history(at, |buckets, store| buckets.older(store, query))
    }

    /// Deletes some of the first records that are older than `before_ms`, until `bytes` are freed.
    /// Returns whether more of them may be left.
    pub fn prune_history(
        &mut self,
        limits: (u64, u64),
        at: (u64, u64),
    ) -> Result<bool, StoreError> {
        self.with_history(at, |buckets, store| buckets.prune(store, limits))
    }

    /// Deletes one page of the records that a query finds, and returns the query for the rest.
    pub fn scrub_history(
        &mut self,
        query: OlderQuery,
        at: (u64, u64),
    ) -> Result<Option<OlderQuery>, StoreError> {
        self.with_history(at, |buckets, store| buckets.scrub(store, query))
    }

    /// Deletes some rows of eras other than `era`. Returns whether more may be left.
    pub fn sweep_history(&mut self, era: u64) -> Result<bool, StoreError> {
        self.roll_back();
        let has_more = prune::sweep(&mut self.rows, era)?;
        self.append_unrecorded().map(|_| has_more)
    }

    /// Stages an internal row with the value that it has in the object `earlier`.
    pub fn stage_internal_copy(
        &mut self,
        row: RowKey<'_>,
        earlier: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let value = earlier.and_then(|object| Replica::internal_value(row.key, object));
        self.rows.update_internal(row, value, now_ms)
    }

    /// Commits one step of the erasure of the entity with this hash, and records only its call.
    /// Returns whether more may be left, and the id of that record if there is one.
    pub fn erase(
        &mut self,
        (hash, step): (u64, &Erase),
        now_ms: u64,
        is_deleted: impl Fn(RowKey<'_>, &[u8]) -> bool,
    ) -> Result<(bool, Option<ChangeId>), StoreError> {
        self.roll_back();
        // A new version, so that a copy that catches up sees the difference. A memo expires by the
        // log position in its dot, and a receipt by its time.
        let Position { term, number } = self.log.next_position().ok_or(StoreError::Closed)?;
        let dot = Dot {
            actor: Actor(term),
            seq: number,
        };
        let version = (dot, Hlc::next(Hlc::default(), now_ms));
        let staged = erasure::stage(&mut self.rows, (hash, step), version, is_deleted);
        let (has_more, call) = staged.inspect_err(|_| self.rows.roll_back())?;
        let era = self.history.timeline.era();
        let Some(call) = call.filter(|_| era != 0) else {
            return self.append_unrecorded().map(|_| (has_more, None));
        };
        let (id, _) = self.change_history((era, now_ms), |buckets, store, at| {
            buckets.record_erasure(store, (hash, call), at)
        })?;
        Ok((has_more, Some(id)))
    }
}
