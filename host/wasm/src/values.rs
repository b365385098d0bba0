//! Converts between stored objects and the values that a guest sees: merges concurrent values, and
//! migrates between schemas.
//!
//! Reads never write. An old value is migrated on every read, until it is overwritten or upgraded
//! in the background.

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
use super::budget::Budget;
use super::guest::Guest;
use super::migration::Migrator;
use super::optional_exports::Row;
use super::refusal::Refusal;

/// The number of rows in one migration chunk. Each chunk gets the time budget of one command.
const ROWS_AT_ONCE: usize = 64;
/// A vnode checks this many of its first writes for dropped fields, and then one in as many.
const CHECKED_FIRST: u64 = 32;

/// The schema constraints that all vnodes of a service share.
#[derive(Debug)]
pub struct Schemas {
    /// The newest schema in which values may be stored now. Every guest version that may have to
    /// read the values supports this schema.
    ceiling: AtomicU32,
    /// Whether a vnode on this node has received a replicated value whose schema is older than the
    /// schema that this vnode writes.
    older: AtomicBool,
    /// Whether every member can read values with a deadline.
    deadlines: AtomicBool,
    /// Whether a write has lost data by being stored in the schema `ceiling`.
    drops_fields: AtomicBool,
}

impl Default for Schemas {
    /// Returns the schema state of a service that has only one guest version: values are stored
    /// without restrictions.
    fn default() -> Schemas {
        Schemas {
            ceiling: AtomicU32::new(u32::MAX),
            older: AtomicBool::new(false),
            deadlines: AtomicBool::new(true),
            drops_fields: AtomicBool::new(false),
        }
    }
}

impl Schemas {
    /// Sets the newest schema in which values may be stored from now on.
    pub fn set_ceiling(&self, schema: u32) {
        if self.ceiling.swap(schema, Ordering::Relaxed) != schema {
            self.drops_fields.store(false, Ordering::Relaxed);
        }
    }

    /// Whether a write has lost data since the ceiling was set, because the schema in which it had
    /// to be stored cannot hold all its fields.
    #[doc(hidden)]
    pub fn drops_fields(&self) -> bool {
        self.drops_fields.load(Ordering::Relaxed)
    }

    /// Sets whether values may be stored with a deadline.
    pub fn allow_deadlines(&self, allowed: bool) {
        self.deadlines.store(allowed, Ordering::Relaxed);
    }

    fn ceiling(&self) -> u32 {
        self.ceiling.load(Ordering::Relaxed)
    }

    /// Whether values of an older schema have arrived since the last call.
    pub fn take_older(&self) -> bool {
        self.older.swap(false, Ordering::Relaxed)
    }
}

/// The schema and bytes that are stored for a guest's write. No bytes means a deletion.
pub(super) type Stored<'a> = (u32, Option<Cow<'a, [u8]>>);

/// Converts values between the guest's schema and the stored schema.
pub struct Values {
    guest: Arc<Guest>,
    schemas: Arc<Schemas>,
    /// The budget of the running call, which its merges and migrations share.
    budget: Budget,
    /// The time that the running call has spent waiting for migrations and the store.
    waited: Duration,
    migrator: Option<Migrator>,
    /// How many values this guest version has stored in an older schema.
    downgrades: u64,
}

impl Values {
    /// Creates the converter for a vnode of `guest`, under its service's schema constraints.
    pub fn new(guest: Arc<Guest>, schemas: Arc<Schemas>) -> Values {
        Values {
            guest,
            schemas,
            budget: Budget::default(),
            waited: Duration::ZERO,
            migrator: None,
            downgrades: 0,
        }
    }

    /// Creates the value converter for a dry run of `guest`. The dry run must not write a newer
    /// schema than the serving version does, because the writes of the two are compared.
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

    /// Switches to another guest version.
    pub(super) fn set_guest(&mut self, guest: Arc<Guest>) {
        (self.guest, self.migrator, self.downgrades) = (guest, None, 0);
    }

    /// Drops the instance that runs the guest's `migrate`. It is recreated on demand.
    pub(super) fn rest(&mut self) {
        self.migrator = None;
    }

    /// Sets the next call's time budget, which includes the merges and migrations of its reads and
    /// writes.
    pub(super) fn allow(&mut self, budget: Duration) {
        self.renew_budget(budget);
        self.waited = Duration::ZERO;
    }

    pub(super) fn renew_budget(&mut self, budget: Duration) {
        self.budget = Budget::new(budget);
    }

    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The time that the last guest call spent waiting for values to be migrated or stored.
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }

    /// Adds `time` to [`waited`](Self::waited).
    pub(super) fn has_waited(&mut self, time: Duration) {
        self.waited += time;
    }

    /// Whether the running call has any budget left.
    pub(super) fn has_time(&self) -> bool {
        self.left().is_ok()
    }

    fn joins(&self) -> bool {
        self.guest.descriptor().merge == MergePolicy::Custom
    }

    fn left(&self) -> Result<Duration, GuestError> {
        self.budget.left().ok_or(GuestError::Deadline)
    }

    pub(super) fn allows_deadlines(&self) -> bool {
        self.schemas.deadlines.load(Ordering::Relaxed)
    }

    /// Whether an encoded object is live, expired or absent at `now_ms`.
    pub(super) fn life(&self, object: &[u8], now_ms: u64) -> Result<Life, Refusal> {
        Ok(ObjectRef::parse(object)?.life(now_ms, self.joins()))
    }

    /// Like [`life`](Self::life), and appends the merged value to `out` if the object is live.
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
        let left = match self.joins() && values.len() > 1 {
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

    /// The value of one sibling of an object, migrated to the guest's schema if necessary.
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

    /// Converts a value that the guest writes to its stored schema and bytes.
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
        // Store the value unconverted if its schema is allowed, or if the guest cannot downgrade it
        // to the newest allowed schema. The second case occurs if the guest was deployed by force,
        // or if the allowed schema is about to be raised.
        if own <= ceiling || back_to > ceiling {
            return Ok((own, Some(Cow::Borrowed(value))));
        }
        let migrated = self.migrate(own, ceiling, key, value)?;
        let max = self.guest.limits().value_bytes_max;
        if migrated.len() > max {
            let bytes = migrated.len();
            return Err(Refusal::ValueTooBig { bytes, max });
        }
        self.check_round_trip((key, value), (ceiling, &migrated));
        Ok((ceiling, Some(Cow::Owned(migrated))))
    }

    /// Notes whether a value has lost fields by being stored in an older schema. It checks a sample
    /// of the writes, and never fails one.
    fn check_round_trip(&mut self, (key, value): (&[u8], &[u8]), (schema, stored): (u32, &[u8])) {
        self.downgrades = self.downgrades.wrapping_add(1);
        let is_sampled =
            self.downgrades <= CHECKED_FIRST || self.downgrades.is_multiple_of(CHECKED_FIRST);
        if !is_sampled || self.schemas.drops_fields() {
            return;
        }
        match self.migrate(schema, self.guest.descriptor().schema_writes, key, stored) {
            Ok(back) if back == value => {}
            Err(refusal) if refusal.is_overrun() => {}
            _ => self.schemas.drops_fields.store(true, Ordering::Relaxed),
        }
    }

    /// Records whether another replica has sent a value that background migration must upgrade.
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

    /// Upgrades rows to the schema that the guest writes. The rows are processed in chunks, and
    /// each chunk gets the time budget of one command. Checks that each value is unchanged when
    /// converted back to its stored schema. Returns the upgraded rows, with their causal histories
    /// unchanged.
    ///
    /// # Errors
    /// If a row cannot be read, upgraded or converted back.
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
                self.renew_budget(budget);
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
