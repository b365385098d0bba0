//! Tasks: the timers, messages and HTTP requests that commands schedule.
//!
//! A task is an internal row under the tag of the command that created it, written in that
//! command's commit. So it is replicated, handed off and resized like the tag's other rows.
//!
//! - This file writes tasks, and `task` defines them.
//! - `index` and `queues` find the tasks that are due, and `agenda` notifies the node's dispatcher.
//! - `inbox` lets a receiver detect duplicate messages.
//! - `cause` keeps idempotency keys stable across a restore, and `census` counts tasks.
//! - `hold` holds messages back during a backup.

mod agenda;
mod cause;
mod census;
#[cfg(test)]
mod golden;
mod hold;
mod inbox;
mod index;
mod queues;
mod task;

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bincode::{Decode, Encode};
use vnode_ring::ObjectRef;
use vnode_ring::strong::{decode, encode};
use vnode_store::{RowKey, Scan};

pub use self::agenda::{Agenda, Schedule};
pub use self::cause::Cause;
use self::cause::Descendants;
pub use self::census::{Call, Census};
pub use self::hold::HoldStep;
pub(crate) use self::hold::is_hold;
pub use self::inbox::{Receipt, Ticket};
pub(crate) use self::index::Index;
pub use self::index::Listing;
pub use self::queues::Backlog;
use self::task::Row;
pub use self::task::{
    Action, Deferred, HttpRequest, Invocation, Kind, Publication, Task, TaskId, digest,
};
use crate::{Replica, ReplicaError, internal};

/// The key of the row that stores the sequence number of a tag's last sent message.
const LAST_SEQ_KEY: &[u8] = b"\xffhost:sent";

/// Identifies one version of a task's row. The result of running this version is ignored if the row
/// has changed meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TaskVersion {
    /// The task.
    pub id: TaskId,
    /// The digest of its row.
    pub digest: u64,
}

/// A task read from the store.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct StoredTask {
    /// The task's id and the version of its row.
    pub version: TaskVersion,
    /// The task's content.
    pub task: Task,
}

/// The outcome of a task attempt, or an operator's action on it. Variant order is wire format.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Settlement {
    /// The task ran successfully.
    Succeeded,
    /// An attempt failed with this error. The second field is set only if the task itself caused
    /// the failure. It is the number of such failures after which the task becomes a dead letter.
    Failed(String, Option<u32>),
    /// An operator retries a dead letter. A message goes to the end of its queue.
    Revived,
    /// An operator drops a dead letter.
    Discarded,
}

/// The changes of one commit to the tasks of a tag. A commit may change a row only once.
type Changes = BTreeMap<TaskId, Option<Row>>;

/// Decodes a task's row, and returns it with the time at which it was written. If the row has
/// concurrent versions, the task that was scheduled last wins, even if another one was retried more
/// recently.
fn read(key: &[u8], object: &[u8]) -> Option<(Row, u64)> {
    let versions = internal::versions(key, object);
    let rows = versions.filter_map(|one| Some((decode::<Row>(one.value?)?, one.hlc.millis())));
    rows.max_by_key(|(row, _)| row.task.set_ms)
}

/// A task read from the store, plus metadata that is used only inside the replica.
struct Found {
    stored: StoredTask,
    /// See [`Cause`].
    identity: u64,
    written_ms: u64,
    bytes: usize,
}

fn values<T: Decode<()>>(key: &[u8], object: &[u8]) -> impl Iterator<Item = T> {
    internal::versions(key, object).filter_map(|version| decode(version.value?))
}

impl Found {
    /// Builds the row for the next run of a repeating timer. A run's identity depends on its place
    /// in the schedule, so skipping earlier runs does not change it.
    fn succeeded(self, now_ms: u64) -> Option<Row> {
        let (task, periods) = self.stored.task.succeeded(now_ms)?;
        let identity = Some(self.identity.wrapping_add(periods));
        Some(Row { task, identity })
    }
}

impl Replica {
    /// Whether a task's row still has this version.
    pub fn has_task(&mut self, version: TaskVersion) -> Result<bool, ReplicaError> {
        Ok(self.task_at(version)?.is_some())
    }

    /// Stages the timers, messages and HTTP requests that a command created. `of` is a pair: the
    /// hash of the command's tag, and the task that triggered the command, if any. That task is
    /// marked as succeeded, unless the command replaced or cancelled it.
    pub fn stage_deferred(
        &mut self,
        of: (u64, Option<TaskVersion>),
        deferred: &[Deferred],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.stage_caused(of, None, deferred, now_ms)
    }

    /// Like [`stage_deferred`](Self::stage_deferred), but also takes the identity of the message
    /// that triggered the command, if any.
    #[doc(hidden)]
    pub fn stage_caused(
        &mut self,
        (hash, ran_for): (u64, Option<TaskVersion>),
        mut cause: Option<Cause>,
        deferred: &[Deferred],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let (mut changes, mut last_seq) = (Changes::new(), None);
        if let Some(version) = ran_for
            && let Some(found) = self.task_at(version)?
        {
            cause = Some(Cause(found.identity));
            changes.insert(version.id, found.succeeded(now_ms));
        }
        let mut descendants = Descendants::new(cause);
        for one in deferred {
            let (id, action, identity) = match one {
                Deferred::Publish(_) => continue,
                Deferred::Cancel(name) => (TaskId::of_timer(hash, name), None, None),
                Deferred::Add(_, timer @ Action::Timer { name, .. }) => {
                    let id = TaskId::of_timer(hash, name);
                    (id, Some(timer), descendants.next(id))
                }
                Deferred::Add(queue, action) => {
                    let mut id = TaskId {
                        hash,
                        kind: action.kind(),
                        queue: *queue,
                        seq: self.next_seq(hash, &mut last_seq)?,
                        nonce: 0,
                    };
                    // Receivers drop a strong service's message if its nonce repeats, and a derived
                    // identity can repeat. Such a message stores both.
                    let is_deduplicated = id.kind == Kind::Message && self.log.is_some();
                    let (nonce, identity) = match descendants.next(id) {
                        Some(derived) if !is_deduplicated => (derived, None),
                        derived => (self.next_nonce()?, derived),
                    };
                    id.nonce = nonce;
                    (id, Some(action), identity)
                }
            };
            let task = action.map(|action| self.new_task(action.clone(), now_ms));
            changes.insert(id, task.map(|task| Row { task, identity }));
        }
        self.stage_tasks(hash, changes, last_seq, now_ms)
    }

    /// Stages the outcome of a task, unless its row has changed since `version`.
    pub fn stage_settlement(
        &mut self,
        version: TaskVersion,
        settlement: Settlement,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.stage_settlement_with_delay(version, settlement, (now_ms, 0))
    }

    /// Like [`stage_settlement`](Self::stage_settlement), with a minimum retry delay for a failed
    /// task.
    #[doc(hidden)]
    pub fn stage_settlement_with_delay(
        &mut self,
        version: TaskVersion,
        settlement: Settlement,
        (now_ms, delay_min_ms): (u64, u64),
    ) -> Result<(), ReplicaError> {
        let Some(found) = self.task_at(version)? else {
            return Ok(());
        };
        let is_delivery = version.id.kind == Kind::Message && settlement == Settlement::Succeeded;
        if is_delivery && self.keeps_delivered(version.id.hash)? {
            return Ok(());
        }
        let (mut id, mut last_seq) = (version.id, None);
        let mut changes = Changes::from([(id, None)]);
        let identity = Some(found.identity);
        let next = match settlement {
            Settlement::Succeeded => found.succeeded(now_ms),
            Settlement::Failed(error, most) => {
                let task = found
                    .stored
                    .task
                    .failed(error, most, (now_ms, delay_min_ms));
                Some(Row { task, identity })
            }
            Settlement::Discarded => None,
            Settlement::Revived => {
                if id.kind != Kind::Timer {
                    id.seq = self.next_seq(id.hash, &mut last_seq)?;
                }
                let mut task = self.new_task(found.stored.task.action, now_ms);
                task.due_ms = task.due_ms.min(Some(now_ms));
                Some(Row { task, identity })
            }
        };
        changes.insert(id, next);
        self.stage_tasks(id.hash, changes, last_seq, now_ms)
    }

    /// Buffers the pub/sub messages that a committed command has published.
    pub fn note_published(&mut self, deferred: &[Deferred]) {
        for one in deferred {
            if let Deferred::Publish(publication) = one {
                self.published.push(publication.clone());
            }
        }
    }

    /// Takes the pub/sub messages buffered by [`note_published`](Self::note_published).
    pub fn take_published(&mut self) -> Vec<Publication> {
        std::mem::take(&mut self.published)
    }

    /// Whether the last commit changed a task or stored the receipt of a message.
    pub fn has_committed_tasks(&self) -> bool {
        let mut rows = self.committed().changes().map(|change| change.row);
        rows.any(|row| TaskId::of_row(row).is_some() || inbox::is_receipt(row.key))
    }

    /// Whether the store has any task or private row. Scans until it finds the first.
    pub fn holds_uncounted(&mut self) -> Result<bool, ReplicaError> {
        let scan = Scan {
            from: Bound::Unbounded,
            to_hash: u64::MAX,
            max_rows: usize::MAX,
            max_bytes: usize::MAX,
        };
        let mut found = false;
        self.store.scan(&scan, &mut |row, _| {
            found = TaskId::of_row(row).is_some() || vnode_ring::is_private(row.key);
            if found {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(found)
    }

    /// A task and the size of its row.
    pub fn stored_task(&mut self, id: TaskId) -> Result<Option<(StoredTask, usize)>, ReplicaError> {
        Ok(self.find_task(id)?.map(|found| (found.stored, found.bytes)))
    }

    /// The identity of a task; `None` if the task does not exist.
    #[doc(hidden)]
    pub fn task_identity(&mut self, id: TaskId) -> Result<Option<u64>, ReplicaError> {
        Ok(self.find_task(id)?.map(|found| found.identity))
    }

    fn find_task(&mut self, id: TaskId) -> Result<Option<Found>, ReplicaError> {
        let (hash, key) = (id.hash, &id.key());
        let Some(object) = self.store.get(RowKey { hash, key })? else {
            return Ok(None);
        };
        let digest = ObjectRef::parse(object)?.digest();
        let version = TaskVersion { id, digest };
        Ok(
            read(key, object).map(|(Row { task, identity }, written_ms)| Found {
                stored: StoredTask { version, task },
                identity: identity.or(id.identity()).unwrap_or(digest ^ hash),
                written_ms,
                bytes: object.len(),
            }),
        )
    }

    fn task_at(&mut self, version: TaskVersion) -> Result<Option<Found>, ReplicaError> {
        let found = self.find_task(version.id)?;
        Ok(found.filter(|found| found.stored.version == version))
    }

    fn new_task(&self, action: Action, now_ms: u64) -> Task {
        Task::new(action, now_ms, self.log.is_some())
    }

    /// Allocates the next sequence number for a message from this tag. `last` caches the previous
    /// number, which is read from the store on first use.
    fn next_seq(&mut self, hash: u64, last: &mut Option<u64>) -> Result<u64, ReplicaError> {
        let key = LAST_SEQ_KEY;
        let known = match *last {
            None => self
                .store
                .get(RowKey { hash, key })?
                .and_then(|all| values(key, all).max()),
            known => known,
        };
        Ok(*last.insert(known.unwrap_or(0) + 1))
    }

    /// Returns a unique number for a task. It is derived from a new dot, and dots are never reused.
    fn next_nonce(&mut self) -> Result<u64, ReplicaError> {
        let dot = self.next_dot()?;
        Ok(digest(&dot.actor.0.to_le_bytes(), &dot.seq.to_le_bytes()))
    }

    fn stage_tasks(
        &mut self,
        hash: u64,
        changes: Changes,
        last_seq: Option<u64>,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let stores_identities = self.tasks.agenda.stores_identities();
        let tasks = changes.into_iter().map(|(id, row)| {
            let value = row.map(
                |row| match stores_identities && row.identity != id.identity() {
                    true => encode(&row),
                    false => encode(&row.task),
                },
            );
            (id.key(), value)
        });
        let last_seq = last_seq.map(|seq| (LAST_SEQ_KEY.to_vec(), Some(encode(&seq))));
        tasks.chain(last_seq).try_for_each(|(key, value)| {
            self.update_internal(RowKey { hash, key: &key }, value.as_deref(), now_ms)
        })
    }
}
