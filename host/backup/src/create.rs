//! Takes a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use vnode_api::backup::{Catalog, CatalogEntry, ReadQuery, ServiceDefinition};
use vnode_ring::service::{Mode, is_staged};

use crate::error::random_id;
use crate::format::{self, Additions, Chunk, Manifest, Page, ServiceBackup};
use crate::hold::while_held;
use crate::pace::Pacer;
use crate::segments::{SegmentWriter, Stored};
use crate::{Cluster, Error, Progress, Repository};

/// Maximum attempts to read a service before the backup fails.
const ATTEMPTS_MAX: usize = 5;
const AGAIN: &str = "start the backup again";

/// Options for taking a backup.
#[derive(Clone, Copy, Debug)]
pub struct CreateOptions {
    /// The rate limit for reading rows; 0 means unlimited.
    pub bytes_per_second: u64,
    /// Continue even if some acknowledged writes may exist only on nodes that are down.
    pub allow_incomplete: bool,
}

/// Backs up all services of a cluster.
pub fn create(
    cluster: &dyn Cluster,
    repository: &Repository,
    options: CreateOptions,
    progress: &mut Progress<'_>,
) -> Result<Manifest, Error> {
    let started_at = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    let id = format!(
        "{}-{:04x}",
        started_at.replace(['-', ':'], ""),
        random_id()? & 0xffff
    );
    let catalog = serving_catalog(cluster)?;
    let mut shortfalls = check(&catalog, options)?;
    let earlier = match repository.find(None) {
        Err(Error::Absent { .. } | Error::Damaged { .. }) => Vec::new(),
        found => found?.services,
    };
    repository.begin(&id)?;

    let mut copier = Copier {
        cluster,
        repository,
        earlier: &earlier,
        pacer: Pacer::new(options.bytes_per_second, progress),
        written_bytes: 0,
        copied: BTreeMap::new(),
    };
    let definitions = || catalog.services.iter().map(|entry| &entry.definition);
    let senders = Vec::from_iter(
        definitions()
            .filter(|one| one.has_tasks)
            .map(|one| one.name.clone()),
    );
    // Read strong services, and services that send messages, while message delivery is paused.
    // Other causal services can be read afterwards, because they must tolerate duplicate messages
    // anyway.
    let (held, others): (Vec<_>, Vec<_>) =
        definitions().partition(|one| one.has_tasks || one.settings.mode == Mode::Strong);
    while_held(cluster, &senders, || {
        held.iter().try_for_each(|one| copier.copy(one))
    })?;
    others.iter().try_for_each(|one| copier.copy(one))?;

    let after = serving_catalog(cluster)?;
    check_unchanged(&catalog, &after)?;
    shortfalls.extend(check(&after, options)?);
    let services = definitions().filter_map(|one| copier.copied.remove(&one.name));
    let manifest = Manifest {
        id,
        started_at,
        cluster: catalog.cluster.clone(),
        hash: catalog.hash,
        services: services.collect(),
        written_bytes: copier.written_bytes,
        shortfalls: shortfalls.into_iter().collect(),
    };
    let additions = match !senders.is_empty() && cluster.is_at_level_3()? {
        true => Some(Additions {
            paused_effects: cluster.paused_effects()?,
        }),
        false => None,
    };
    repository.finish(&manifest, additions.as_ref())?;
    Ok(manifest)
}

/// The catalog, without the staged services that a restore is loading.
fn serving_catalog(cluster: &dyn Cluster) -> Result<Catalog, Error> {
    let mut catalog = cluster.catalog()?;
    catalog
        .services
        .retain(|entry| !is_staged(&entry.definition.name));
    Ok(catalog)
}

/// Fails if the cluster cannot be backed up now. With `allow_incomplete`, returns a warning for
/// each service whose backup may lack acknowledged writes.
fn check(catalog: &Catalog, options: CreateOptions) -> Result<BTreeSet<String>, Error> {
    let mut shortfalls = BTreeSet::new();
    for entry in &catalog.services {
        let name = &entry.definition.name;
        if let Some(obstacle) = &entry.obstacle {
            let why = format!("{name} cannot be backed up now: {obstacle}");
            let next = "start the backup again once the blocking operation has finished";
            return Err(Error::Refused { why, next });
        }
        if let Some(shortfall) = &entry.shortfall {
            let why = format!("the backup of {name} may lack acknowledged writes: {shortfall}");
            if !options.allow_incomplete {
                let next = "start the nodes that are down, or add --allow-incomplete";
                return Err(Error::Refused { why, next });
            }
            shortfalls.insert(why);
        }
    }
    Ok(shortfalls)
}

/// Checks that no service's definition changed during the backup, and that no new service has
/// appeared whose message delivery should have been paused.
fn check_unchanged(before: &Catalog, after: &Catalog) -> Result<(), Error> {
    let essentials = |catalog: &Catalog, name: &str| {
        let mut all = catalog.services.iter();
        all.find(|entry| entry.definition.name == name)
            .map(|entry: &CatalogEntry| {
                let one = &entry.definition;
                (
                    entry.generation,
                    one.release.schema_writes,
                    one.settings.mode,
                    one.has_tasks,
                )
            })
    };
    let senders = after
        .services
        .iter()
        .filter(|entry| entry.definition.has_tasks);
    for entry in before.services.iter().chain(senders) {
        let name = &entry.definition.name;
        if before.cluster != after.cluster || essentials(before, name) != essentials(after, name) {
            let why = format!(
                "{name} was deployed, purged, restored, converted or upgraded during the backup"
            );
            return Err(Error::Refused { why, next: AGAIN });
        }
    }
    Ok(())
}

struct Copier<'a, 'b> {
    cluster: &'a dyn Cluster,
    repository: &'a Repository,
    earlier: &'a [ServiceBackup],
    pacer: Pacer<'a, 'b>,
    written_bytes: u64,
    copied: BTreeMap<String, ServiceBackup>,
}

impl Copier<'_, '_> {
    fn copy(&mut self, definition: &ServiceDefinition) -> Result<(), Error> {
        let (name, component) = (&definition.name, self.component(definition)?);
        let mut attempts = (0..ATTEMPTS_MAX).map(|_| self.rows(name));
        let stored = attempts.find_map(Result::transpose).unwrap_or_else(|| {
            Err(Error::Refused {
                why: format!(
                    "the replicas of {name} kept changing while the backup was reading a \
                              large group of keys with the same tag"
                ),
                next: "start the backup again once the cluster is stable, or raise --rate",
            })
        })?;
        self.written_bytes += stored.written_bytes;
        let copied = ServiceBackup {
            definition: definition.clone(),
            component,
            rows: stored.rows,
            segments: stored.segments,
            corrections: stored.corrections,
        };
        self.copied.insert(name.clone(), copied);
        Ok(())
    }

    fn component(&mut self, definition: &ServiceDefinition) -> Result<Chunk, Error> {
        let (name, digest) = (&definition.name, &definition.release.digest);
        let known = self.earlier.iter().chain(self.copied.values());
        let known = known
            .map(|one| &one.component)
            .find(|one| one.digest == *digest);
        if let Some(known) = known.filter(|known| self.repository.chunk(known).is_ok()) {
            return Ok(known.clone());
        }
        let chunk = self.repository.put_chunk(&self.cluster.component(name)?)?;
        if chunk.digest != *digest {
            let why = format!("the guest of {name} was replaced during the backup");
            return Err(Error::Refused { why, next: AGAIN });
        }
        self.written_bytes += chunk.stored_bytes;
        Ok(chunk)
    }

    /// Reads a service's rows from the cluster and writes them to the backup. Returns `None` if the
    /// scan was interrupted.
    fn rows(&mut self, name: &str) -> Result<Option<Stored>, Error> {
        let earlier = self.earlier.iter().find(|one| one.definition.name == name);
        let earlier = earlier.map_or(&[][..], |one| &one.segments);
        let mut writer = SegmentWriter::new(self.repository, earlier);
        let query = ReadQuery {
            reader: Some(random_id()?),
            bytes: self.pacer.page_bytes(),
        };
        let mut position = Vec::new();
        while let Some(answer) = self.cluster.read(name, &query, &position)? {
            let page = Page::decode(&answer)?;
            for change in format::decode_rows(page.rows)? {
                writer.push(change)?;
            }
            for change in format::decode_rows(page.corrections)? {
                writer.correct(change)?;
            }
            // Apply the rate limit to the page's rows, but not to its corrections (rows that
            // changed during the read). Throttling the corrections would prolong the read, so even
            // more rows would change.
            self.pacer.pass(name, page.rows.len())?;
            if page.next.is_empty() {
                return writer.finish().map(Some);
            }
            position = page.next.to_vec();
        }
        Ok(None)
    }
}
