//! Finds the damage in a store, and removes the rows that it has made unreadable.
//!
//! The caller decides whether those rows may be given up. While a repair is under way, the file
//! `repair` lists its partitions and keeps the store from opening, because their missing rows no
//! longer cause errors.

use std::fs;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};

use super::{Backend, Disk, DiskSettings, Engine, Parts};
use crate::catalog::{Catalog, PartitionKey};
use crate::damage::{Alarm, Damage, Pace, Partitions};
use crate::error::io_error;
use crate::recovery::{self, Recovered};
use crate::rows::Rows;
use crate::tables::{Io, Tables, Totals, decode_key};
use crate::{StoreError, sealed};

const UNFINISHED: &str = "repair";

/// Whether a row, given as its key and object, counts in [`Stats::live`](crate::Stats::live).
type IsLive = fn(&[u8], &[u8]) -> bool;

#[doc(hidden)]
impl Engine {
    /// The alarm that reads of damaged files raise.
    pub fn alarm(&self) -> Alarm {
        match &self.backend {
            Backend::Disk(disk) => disk.shared.tables.alarm.clone(),
            _ => Alarm::default(),
        }
    }

    /// Verifies all tables. Blocks, and fails with [`StoreError::Closed`] if `pace` cancels it.
    pub fn scrub(&self, pace: &mut Pace<'_>) -> Result<Option<Damage>, StoreError> {
        let Backend::Disk(Disk { shared, .. }) = &self.backend else {
            return Ok(None);
        };
        match shared.tables.verify(pace) {
            Ok(defects) => Ok(Damage::of_defects(defects, &shared.catalog())),
            Err(error) => Damage::of_error(error).map(Some),
        }
    }

    /// Replaces the files whose contents are also in memory: the journal, by a flush, and the
    /// catalog if it is damaged. Returns the catalog's path in that case. Blocks.
    pub fn rewrite_damaged_files(&self) -> Result<Option<PathBuf>, StoreError> {
        let Backend::Disk(Disk { shared, .. }) = &self.backend else {
            return Ok(None);
        };
        // A flush waits for merges that have fallen behind, and then one is due anyway.
        shared.flush.run_once(|| shared.tables.is_behind());
        shared.catalog().rewrite_if_damaged()
    }

    /// Finds out what is lost in a store that has failed to open with `error`. Passes on an error
    /// that is not damage.
    pub fn assess(path: &Path, error: StoreError) -> Result<Damage, StoreError> {
        let total = Damage::of_error(error)?;
        let partial = || {
            let (catalog, _) = Parts::open(path)?;
            let journal = recovery::recover(&path.join("journal"), &mut |_, _, _| Ok(()))?;
            let tables = Tables::open(&path.join("tables"), &DiskSettings::default())?;
            let defects = tables.verify(&mut |_| ControlFlow::Continue(()))?;
            let mut damage = Damage::of_defects(defects, &catalog).unwrap_or(total);
            if let Some(earlier) = read_unfinished(path)? {
                damage.partitions.get_or_insert_default().extend(earlier);
            } else if let Ok(Some(gap)) = find_gap(&catalog, &tables, &journal) {
                damage = Damage::total(format!("{} is damaged: {gap}", path.display()));
            }
            Ok(damage)
        };
        partial().or_else(Damage::of_error)
    }

    /// Removes the unreadable rows of a closed store, and keeps the others. `mark` must record that
    /// the partitions lack rows; the store does not open again before its writes are durable.
    pub fn salvage(
        (path, settings): (&Path, DiskSettings),
        damage: &Damage,
        is_live: IsLive,
        mark: impl FnOnce(&Engine) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let (unfinished, lost) = (path.join(UNFINISHED), damage.partitions.iter().flatten());
        let lines = lost.map(|(service, partition)| format!("{partition} {service}\n"));
        sealed::write(&unfinished, &String::from_iter(lines))?;
        Tables::open(&path.join("tables"), &settings)?.salvage(&damage.defects)?;
        let backend = Backend::Disk(Disk::open(path, settings, |_, _, _| Ok(()))?);
        let engine = Engine { backend };
        mark(&engine)?;
        if let Backend::Disk(disk) = &engine.backend {
            disk.close_and_recount(damage, is_live)?;
        }
        fs::remove_file(&unfinished).map_err(io_error("remove", &unfinished))?;
        sealed::sync_directory(path)
    }
}

impl Disk {
    /// Flushes all rows, and then stores new totals for the damaged partitions.
    fn close_and_recount(&self, damage: &Damage, is_live: IsLive) -> Result<(), StoreError> {
        self.close()?;
        let shared = &self.shared;
        if (shared.slots().iter()).any(|(_, slot)| slot.lock().active.len() > 0) {
            return Err(shared.space.refusal());
        }
        let (commit, no_rows) = (shared.journal.lock().last, Rows::default());
        let (catalog, mut all) = (shared.catalog(), Vec::new());
        for place in catalog.places() {
            let service = catalog.name(place).unwrap_or_default();
            let totals = match damage.affects(service, place.partition) {
                true => count(&shared.tables, place, is_live)?,
                false => shared.tables.totals(place)?,
            };
            // All totals get the last commit, whose only record may have been in a lost block.
            all.push((place, Totals { commit, ..totals }, &no_rows));
        }
        shared.tables.ingest(all.into_iter())
    }
}

fn count(tables: &Tables, place: PartitionKey, is_live: IsLive) -> Result<Totals, StoreError> {
    let mut rows = tables.range(place, (Bound::Unbounded, u64::MAX), Io::Blocking);
    let mut totals = Totals::default();
    while let Some((key, object)) = rows.next()? {
        let key = decode_key(&key).map_or(&[][..], |row| row.key);
        totals.live += u64::from(is_live(key, &object));
        totals.bytes += (key.len() + object.len()) as u64;
    }
    Ok(totals)
}

fn read_unfinished(store: &Path) -> Result<Option<Partitions>, StoreError> {
    let parse = |line: &str| {
        let (partition, service) = line.split_once(' ')?;
        Some((service.to_owned(), partition.parse().ok()?))
    };
    let text = sealed::read(&store.join(UNFINISHED))?;
    Ok(text.map(|text| text.lines().filter_map(parse).collect()))
}

/// Fails if a repair is unfinished, or if some commit is neither in the tables nor in the journal.
pub(super) fn require_whole(
    store: &Path,
    catalog: &Catalog,
    tables: &Tables,
    journal: &Recovered,
) -> Result<(), StoreError> {
    let what = match read_unfinished(store)? {
        Some(_) => Some("a repair was interrupted".into()),
        None => find_gap(catalog, tables, journal)?,
    };
    let path = store.to_path_buf();
    what.map_or(Ok(()), |what| Err(StoreError::Corrupt { path, what }))
}

/// Describes the gap between the tables and the journal, if there is one.
fn find_gap(
    catalog: &Catalog,
    tables: &Tables,
    journal: &Recovered,
) -> Result<Option<String>, StoreError> {
    let mut flushed = 0;
    for place in catalog.places() {
        flushed = flushed.max(tables.totals(place)?.commit);
    }
    if flushed < journal.base {
        // The last flushed commit may belong to a partition that has left the catalog.
        flushed = tables.last_commit()?;
    }
    match (journal.base..=journal.commit).contains(&flushed) {
        true => Ok(None),
        false => Ok(Some(format!(
            "a table or journal segment is missing: the tables end at commit {flushed}, but the \
             journal leads from commit {} to {}",
            journal.base, journal.commit
        ))),
    }
}
