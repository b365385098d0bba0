//! What a guest reads of stored objects, and what is stored of what it writes: concurrent values joined, and values of other schemas
//! put into the right one.
//!
//! Reading writes nothing. A value that was migrated is migrated again when it is read again, until somebody writes it or it is
//! brought up in the background.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vnode_protocol::descriptor::MergePolicy;
use vnode_replica::SchemasSeen;
use vnode_ring::{Content, Life, Object, ObjectRef};
use vnode_store::{Batch, Changes};

use super::GuestError;
use super::guest::Guest;
use super::migration::Migrator;
use super::optional_exports::Row;
use super::refusal::Refusal;

/// Rows that a version migrates in the time of one command.
const ROWS_AT_ONCE: usize = 64;

/// What the vnodes of a service have to know of the schemas of others.
#[derive(Debug)]
pub struct Schemas {
    /// The newest in which values may be stored now: every version that may have to read them reads it.
    ceiling: AtomicU32,
    /// Whether a value of an older one than its vnode writes came from another replica.
    older: AtomicBool,
    /// Whether every member can read values with a deadline.
    deadlines: AtomicBool,
}

impl Default for Schemas {
    /// There is only one version, which knows best.
    fn default() -> Schemas {
        Schemas {
            ceiling: AtomicU32::new(u32::MAX),
            older: AtomicBool::new(false),
            deadlines: AtomicBool::new(true),
        }
    }
}

impl Schemas {
    /// What is stored from now on is in no newer schema.
    pub fn set_ceiling(&self, schema: u32) {
        self.ceiling.store(schema, Ordering::Relaxed);
    }

    /// Sets whether values may be stored with a deadline.
    pub fn allow_deadlines(&self, allowed: bool) {
        self.deadlines.store(allowed, Ordering::Relaxed);
    }

    fn ceiling(&self) -> u32 {
        self.ceiling.load(Ordering::Relaxed)
    }

    /// Whether values of an older schema came in since this was asked.
    pub fn take_older(&self) -> bool {
        self.older.swap(false, Ordering::Relaxed)
    }
}

/// What is stored of a value that a guest writes, and its schema; no value is a deletion.
pub(super) type Stored<'a> = (u32, Option<Cow<'a, [u8]>>);

/// Values between a guest and the store.
pub struct Values {
    guest: Arc<Guest>,
    schemas: Arc<Schemas>,
    /// When the time of the running call is over.
    deadline: Instant,
    /// What the host has taken of it.
    waited: Duration,
    migrator: Option<Migrator>,
}

impl Values {
    /// Those of a vnode of that guest, of a service with these schemas.
    pub fn new(guest: Arc<Guest>, schemas: Arc<Schemas>) -> Values {
        Values {
            guest,
            schemas,
            deadline: Instant::now(),
            waited: Duration::ZERO,
            migrator: None,
        }
    }

    /// The values of a dry run of `guest`. Its writes are compared with this version's, so they are
    /// stored in no newer schema.
    pub(super) fn dry_run(&self, guest: Arc<Guest>) -> Values {
        let schema = self.guest.descriptor().schema_writes;
        let schemas = Schemas::default();
        schemas.set_ceiling(self.schemas.ceiling().min(schema));
        schemas.allow_deadlines(self.allows_deadlines());
        Values::new(guest, Arc::new(schemas))
    }

    pub(super) fn guest(&self) -> &Arc<Guest> {
        &self.guest
    }

    /// They are another version's from now on.
    pub(super) fn set_guest(&mut self, guest: Arc<Guest>) {
        self.guest = guest;
        self.migrator = None;
    }

    /// What migrates is made again when it is needed.
    pub(super) fn rest(&mut self) {
        self.migrator = None;
    }

    /// Gives the next call so much time, which it shares with what its reads and writes need.
    pub(super) fn allow(&mut self, budget: Duration) {
        self.deadline = Instant::now() + budget;
        self.waited = Duration::ZERO;
    }

    /// The same for a call that was given all that it needs, so that only joins and migrations take time here.
    pub(super) fn allow_values(&mut self, budget: Duration) {
        if self.joins() || self.guest.migration().is_some() {
            self.allow(budget);
        }
    }

    /// How long the last call has waited for values to be migrated, or stored.
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }

    /// The call has waited for so long more.
    pub(super) fn has_waited(&mut self, time: Duration) {
        self.waited += time;
    }

    /// Whether any of it is left.
    pub(super) fn has_time(&self) -> bool {
        self.left().is_ok()
    }

    fn joins(&self) -> bool {
        self.guest.descriptor().merge == MergePolicy::Custom
    }

    fn left(&self) -> Result<Duration, GuestError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        match left.is_zero() {
            true => Err(GuestError::Deadline),
            false => Ok(left),
        }
    }

    pub(super) fn allows_deadlines(&self) -> bool {
        self.schemas.deadlines.load(Ordering::Relaxed)
    }

    /// What readers see of an encoded object at `now_ms`.
    pub(super) fn life(&self, object: &[u8], now_ms: u64) -> Result<Life, Refusal> {
        Ok(ObjectRef::parse(object)?.life(now_ms, self.joins()))
    }

    /// The same, and appends the one value that they see, if any.
    pub(super) fn read(
        &mut self,
        key: &[u8],
        object: &[u8],
        now_ms: u64,
        out: &mut Vec<u8>,
    ) -> Result<Life, Refusal> {
        let object = ObjectRef::parse(object)?;
        if let Some(content) = object.single().map(|version| version.content()) {
            if content.has_expired(now_ms) {
                return Ok(Life::Expired);
            }
            let Some(value) = self.readable(key, content)? else {
                return Ok(Life::Absent);
            };
            out.extend_from_slice(&value);
            return Ok(Life::Until(content.deadline_ms));
        }
        let life = object.life(now_ms, self.joins());
        if !matches!(life, Life::Until(_)) {
            return Ok(life);
        }
        let values = self.read_all(key, &object.to_object(), now_ms)?;
        let left = match self.joins() {
            true => self.left().map_err(Refusal::Join)?,
            false => Duration::ZERO,
        };
        let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
        let joined = self.guest.join(key, &values, left);
        out.extend_from_slice(&joined.map_err(Refusal::Join)?);
        Ok(life)
    }

    /// The values of an object that have not expired, latest first.
    pub(super) fn read_all(
        &mut self,
        key: &[u8],
        object: &Object,
        now_ms: u64,
    ) -> Result<Vec<Vec<u8>>, Refusal> {
        let mut values = Vec::new();
        let contents = object.live_versions().map(|one| one.as_ref().content());
        for content in contents.filter(|content| !content.has_expired(now_ms)) {
            let value = self.readable(key, content)?;
            values.extend(value.map(Cow::into_owned));
        }
        Ok(values)
    }

    /// The value of a version as the guest reads it.
    fn readable<'a>(
        &mut self,
        key: &[u8],
        version: Content<'a>,
    ) -> Result<Option<Cow<'a, [u8]>>, Refusal> {
        let own = self.guest.descriptor().schema_writes;
        let Some(value) = version.value else {
            return Ok(None);
        };
        if version.schema == own {
            return Ok(Some(Cow::Borrowed(value)));
        }
        self.check_schema(version.schema)?;
        if self.guest.migration().is_none() {
            return Ok(Some(Cow::Borrowed(value)));
        }
        let migrated = self.migrate(version.schema, own, key, value)?;
        Ok(Some(Cow::Owned(migrated)))
    }

    fn check_schema(&self, schema: u32) -> Result<(), Refusal> {
        let descriptor = self.guest.descriptor();
        let (from, to) = (descriptor.schema_reads_from, descriptor.schema_writes);
        if (from..=to).contains(&schema) {
            return Ok(());
        }
        Err(Refusal::Schema {
            schema,
            version: descriptor.version.clone(),
            from,
            to,
        })
    }

    /// A value that the guest writes as it is to be stored, and its schema.
    pub(super) fn stored<'a>(
        &mut self,
        key: &[u8],
        value: Option<&'a [u8]>,
    ) -> Result<Stored<'a>, Refusal> {
        let own = self.guest.descriptor().schema_writes;
        let Some(value) = value else {
            return Ok((own, None));
        };
        let ceiling = self.schemas.ceiling();
        let back_to = self.guest.migration().map_or(own, |able| able.back_to());
        // One that cannot go back was let in by force, or is what the ceiling is raised for.
        if own <= ceiling || back_to > ceiling {
            return Ok((own, Some(Cow::Borrowed(value))));
        }
        let migrated = self.migrate(own, ceiling, key, value)?;
        let max = self.guest.limits().value_bytes_max;
        if migrated.len() > max {
            let bytes = migrated.len();
            return Err(Refusal::ValueTooBig { bytes, max });
        }
        Ok((ceiling, Some(Cow::Owned(migrated))))
    }

    /// Notes whether another replica has sent a value that background migration must upgrade.
    pub(super) fn note_received(&self, seen: &SchemasSeen<'_>) {
        if self.guest.migration().is_none() {
            return;
        }
        let own = self.guest.descriptor().schema_writes;
        if seen.oldest().is_some_and(|schema| schema < own) {
            self.schemas.older.store(true, Ordering::Relaxed);
        }
    }

    fn migrate(
        &mut self,
        written: u32,
        wanted: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<Vec<u8>, Refusal> {
        let failed = |error| Refusal::Migrate {
            written,
            wanted,
            error,
        };
        let left = self.left().map_err(failed)?;
        let row = Row {
            key: key.to_vec(),
            value: value.to_vec(),
        };
        let begun = Instant::now();
        let migrated = self.migrate_all(written, wanted, vec![row], left);
        self.has_waited(begun.elapsed());
        Ok(migrated.map_err(failed)?.pop().unwrap_or_default())
    }

    fn migrate_all(
        &mut self,
        written: u32,
        wanted: u32,
        rows: Vec<Row>,
        budget: Duration,
    ) -> Result<Vec<Vec<u8>>, GuestError> {
        let mut migrator = match self.migrator.take() {
            Some(migrator) => migrator,
            None => Migrator::of(&self.guest, budget)?,
        };
        let migrated = migrator.call(written, wanted, rows, budget)?;
        self.migrator = Some(migrator);
        Ok(migrated)
    }

    /// Brings rows up to the schema that the guest writes, a few at a time within the time of a command, and has it write them
    /// back as it would have to: then they have to be what they were. Returns those that were in another schema, with the histories that they had.
    ///
    /// # Errors
    /// Why some row cannot be read, brought up or written back.
    pub fn bring_up(&mut self, rows: &[u8]) -> Result<Batch, Refusal> {
        let budget = self.guest.limits().command_budget;
        let own = self.guest.descriptor().schema_writes;
        let mut older: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
        let mut objects = Vec::new();
        for change in Changes::new(rows) {
            let object = change
                .object
                .filter(|object| !vnode_replica::is_internal(change.row.key, object));
            let object = object.map(ObjectRef::parse).transpose()?;
            let Some(object) = object else { continue };
            let mut differs = false;
            for version in object.versions().map(|version| version.content()) {
                let Some(value) = version.value.filter(|_| version.schema != own) else {
                    continue;
                };
                self.check_schema(version.schema)?;
                differs = true;
                older.entry(version.schema).or_default().push(Row {
                    key: change.row.key.to_vec(),
                    value: value.to_vec(),
                });
            }
            if differs {
                objects.push((change.row, object.to_object()));
            }
        }
        if self.guest.migration().is_none() {
            return Ok(Batch::new());
        }
        let mut brought: BTreeMap<u32, std::vec::IntoIter<Vec<u8>>> = BTreeMap::new();
        for (schema, rows) in older {
            let failed = |error| Refusal::Migrate {
                written: schema,
                wanted: own,
                error,
            };
            let before = rows.clone();
            let mut values = Vec::with_capacity(rows.len());
            let mut rows = rows.into_iter();
            while rows.len() > 0 {
                let some = rows.by_ref().take(ROWS_AT_ONCE).collect();
                let migrated = self.migrate_all(schema, own, some, budget);
                values.extend(migrated.map_err(failed)?);
            }
            let max = self.guest.limits().value_bytes_max;
            for (row, value) in before.iter().zip(&values) {
                self.deadline = Instant::now() + budget;
                if value.len() > max {
                    let bytes = value.len();
                    return Err(Refusal::ValueTooBig { bytes, max });
                }
                let (goes_back_to, back) = self.stored(&row.key, Some(value))?;
                if goes_back_to == schema && back.is_some_and(|back| *back != *row.value) {
                    return Err(Refusal::Lossy {
                        key: String::from_utf8_lossy(&row.key).into_owned(),
                        stored: schema,
                        own,
                    });
                }
            }
            brought.insert(schema, values.into_iter());
        }
        let mut batch = Batch::new();
        let mut bytes = Vec::new();
        for (row, object) in objects {
            let object = object.map_values(|schema, value| {
                let next = brought.get_mut(&schema).filter(|_| schema != own);
                match next.and_then(Iterator::next) {
                    Some(brought) => (own, brought),
                    None => (schema, value),
                }
            });
            bytes.clear();
            object.encode(&mut bytes);
            batch.pass_on(row, &bytes);
        }
        Ok(batch)
    }
}
