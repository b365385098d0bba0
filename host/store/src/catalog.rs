//! The catalog: the services and partitions that a node stores, and the ids reserved for their
//! writes.
//!
//! The catalog is one checksummed text file. Rows carry their service's two-byte number instead of
//! its name. Each partition has a random actor id, and a *lease*: a reserved block of sequence
//! numbers. A lease is durable before its first number is used. Any number in the lease may have
//! been used, so a reopened partition continues after the lease's end.
//!
//! Every start of the node gives each partition a new actor id. The directory may have lost its
//! last writes in a crash, or be an older copy, while other nodes and clients remember those
//! writes. Their causal contexts cover all of an actor's writes up to a sequence number, so they
//! would wrongly cover new writes under the old actor id (riak_kv 679).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::holes::{Hashes, Holes};
use super::sealed::Format;
use super::{Dot, StoreError, random, sealed};

/// The number of sequence numbers that are reserved at a time. It is large because each reservation
/// syncs a file on the writer's thread.
const LEASE: u64 = if cfg!(test) { 1_000_000 } else { 1 << 32 };
const FORMAT: u32 = 1;
/// The format while there are holes. Releases that would take lost rows for absent ones refuse it.
const FORMAT_WITH_HOLES: u32 = 2;
/// The extension of the file with a second copy of the services' names, one on each line.
const NAMES: &str = "names";

/// Identifies a partition by service number and partition number. Keys sort in the same order as
/// the rows on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionKey {
    pub(super) service: u16,
    pub(super) partition: u16,
}

/// Reserved sequence numbers, which can be used without a disk write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub(super) actor: u64,
    pub(super) next: u64,
    pub(super) end: u64,
}

impl Lease {
    /// The next write id, or `None` once the reserved sequence numbers are used up.
    pub(super) fn take(&mut self) -> Option<Dot> {
        if self.next >= self.end {
            return None;
        }
        let seq = self.next;
        self.next += 1;
        Some(Dot {
            actor: self.actor,
            seq,
        })
    }
}

/// The catalog. Its state in memory always matches the file.
#[derive(Debug)]
pub(super) struct Catalog {
    path: PathBuf,
    services: Vec<String>,
    partitions: BTreeMap<PartitionKey, Incarnation>,
    holes: Holes,
}

#[derive(Clone, Copy, Debug)]
struct Incarnation {
    actor: u64,
    leased: u64,
}

impl Incarnation {
    fn new() -> Result<Incarnation, StoreError> {
        Ok(Incarnation {
            actor: random()?,
            leased: 1,
        })
    }
}

/// The format of the catalog file. TOML has no unsigned 64-bit numbers, so they are stored as text.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct File {
    format: u32,
    /// Always written as false. If it were true, release 0.1.0 would reuse the stored actor ids.
    #[serde(default)]
    closed: bool,
    services: Vec<String>,
    partitions: Vec<Line>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Line {
    service: u16,
    partition: u16,
    actor: String,
    leased: String,
    /// The first and last hash of each hole, cast to signed numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holes: Vec<[i64; 2]>,
}

impl Catalog {
    /// Reads the catalog, or starts an empty one. Writes nothing.
    pub(super) fn open(path: PathBuf) -> Result<Self, StoreError> {
        let text = sealed::read(&path)?;
        let file = text.map_or_else(|| Ok(File::default()), |text| parse(&path, &text))?;
        let (mut partitions, mut holes) = (BTreeMap::new(), Holes::new());
        for line in &file.partitions {
            let place = PartitionKey {
                service: line.service,
                partition: line.partition,
            };
            partitions.insert(place, Incarnation::new()?);
            if !line.holes.is_empty() {
                let unsigned = |hole: &[i64; 2]| (hole[0].cast_unsigned(), hole[1].cast_unsigned());
                holes.insert(place, line.holes.iter().map(unsigned).collect());
            }
        }
        Ok(Self {
            path,
            services: file.services,
            partitions,
            holes,
        })
    }

    /// The names of the services by number, even if the catalog at `path` is damaged.
    pub(super) fn read_names(path: &Path) -> Option<Vec<String>> {
        if let Ok(Some(text)) = sealed::read(path) {
            return Some(parse(path, &text).ok()?.services);
        }
        let names = sealed::read(&path.with_extension(NAMES)).ok()??;
        Some(names.lines().map(str::to_owned).collect())
    }

    pub(super) fn holes(&self) -> &Holes {
        &self.holes
    }

    /// Replaces the holes. They take effect when the store is opened again.
    pub(super) fn set_holes(&mut self, holes: Holes) -> Result<(), StoreError> {
        let before = std::mem::replace(&mut self.holes, holes);
        self.write().inspect_err(|_| self.holes = before)
    }

    /// Every partition that has been opened and has not been removed from the catalog since.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, u16)> {
        self.partitions
            .keys()
            .filter_map(|place| Some((self.name(*place)?, place.partition)))
    }

    /// The keys of those partitions, in order.
    pub(super) fn places(&self) -> impl Iterator<Item = PartitionKey> {
        self.partitions.keys().copied()
    }

    /// Rewrites the catalog and the copy of its names if they are damaged, and returns those paths.
    pub(super) fn rewrite_damaged(&self) -> Result<Vec<PathBuf>, StoreError> {
        let mut damaged = vec![self.path.clone()];
        damaged.extend((!self.services.is_empty()).then(|| self.path.with_extension(NAMES)));
        damaged.retain(|path| !matches!(sealed::read(path), Ok(Some(_))));
        if !damaged.is_empty() {
            self.write()?;
        }
        Ok(damaged)
    }

    /// The service's name.
    pub(super) fn name(&self, place: PartitionKey) -> Option<&str> {
        self.services
            .get(usize::from(place.service))
            .map(String::as_str)
    }

    /// The id of a partition, if its service was ever opened here.
    pub(super) fn find(&self, service: &str, partition: u16) -> Option<PartitionKey> {
        let service = self.services.iter().position(|name| name == service)?;
        let service = u16::try_from(service).ok()?;
        Some(PartitionKey { service, partition })
    }

    /// Whether a partition has been opened and has not been removed from the catalog since.
    pub(super) fn has(&self, service: &str, partition: u16) -> bool {
        let place = self.find(service, partition);
        place.is_some_and(|place| self.partitions.contains_key(&place))
    }

    /// Returns the partition key and a new block of sequence numbers for each partition in
    /// `wanted`. Writes to disk only once.
    pub(super) fn lease(
        &mut self,
        wanted: &[(&str, u16)],
    ) -> Result<Vec<(PartitionKey, Lease)>, StoreError> {
        let before = (self.services.clone(), self.partitions.clone());
        let leased = self.lease_in_memory(wanted).and_then(|leased| {
            self.write()?;
            Ok(leased)
        });
        if leased.is_err() {
            (self.services, self.partitions) = before;
        }
        leased
    }

    /// Reserves the next block of sequence numbers for an open partition.
    pub(super) fn renew(&mut self, place: PartitionKey) -> Result<Lease, StoreError> {
        let name = self.name(place).ok_or(StoreError::Closed)?.to_owned();
        let leased = self.lease(&[(&name, place.partition)])?.pop();
        leased.map(|(_, lease)| lease).ok_or(StoreError::Closed)
    }

    /// Gives an open partition a new actor id, and reserves sequence numbers for that actor.
    pub(super) fn change_actor(&mut self, place: PartitionKey) -> Result<Lease, StoreError> {
        let old = self.partitions.remove(&place).ok_or(StoreError::Closed)?;
        self.renew(place).inspect_err(|_| {
            self.partitions.insert(place, old);
        })
    }

    /// Removes these partitions from the catalog with one write. A partition that is opened again
    /// gets a new actor id.
    pub(super) fn forget(&mut self, places: &[PartitionKey]) -> Result<(), StoreError> {
        let removed = places
            .iter()
            .filter_map(|place| self.partitions.remove_entry(place));
        let removed: Vec<_> = removed.collect();
        if removed.is_empty() {
            return Ok(());
        }
        self.write()
            .inspect_err(|_| self.partitions.extend(removed))
    }

    fn lease_in_memory(
        &mut self,
        wanted: &[(&str, u16)],
    ) -> Result<Vec<(PartitionKey, Lease)>, StoreError> {
        let mut leases = Vec::with_capacity(wanted.len());
        for (service, partition) in wanted {
            let place = match self.find(service, *partition) {
                Some(place) => place,
                None => self.add(service, *partition)?,
            };
            let incarnation = match self.partitions.entry(place) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(Incarnation::new()?),
            };
            let lease = Lease {
                actor: incarnation.actor,
                next: incarnation.leased,
                end: incarnation.leased.saturating_add(LEASE),
            };
            incarnation.leased = lease.end;
            leases.push((place, lease));
        }
        Ok(leases)
    }

    fn add(&mut self, service: &str, partition: u16) -> Result<PartitionKey, StoreError> {
        match u16::try_from(self.services.len()) {
            // The highest service number is never assigned, so that every partition's key range has
            // an exclusive upper bound.
            Ok(number) if number < u16::MAX => {
                self.services.push(service.to_owned());
                Ok(PartitionKey {
                    service: number,
                    partition,
                })
            }
            _ => Err(StoreError::Services {
                service: service.to_owned(),
                path: self.path.clone(),
            }),
        }
    }

    pub(super) fn write(&self) -> Result<(), StoreError> {
        let lines = self.partitions.iter().map(|(place, incarnation)| Line {
            service: place.service,
            partition: place.partition,
            actor: format!("{:016x}", incarnation.actor),
            leased: format!("{:016x}", incarnation.leased),
            holes: (self.holes.get(place).into_iter().flat_map(Hashes::ranges))
                .map(|(first, last)| [first.cast_signed(), last.cast_signed()])
                .collect(),
        });
        let file = File {
            format: match self.holes.is_empty() {
                true => FORMAT,
                false => FORMAT_WITH_HOLES,
            },
            closed: false,
            services: self.services.clone(),
            partitions: lines.collect(),
        };
        let text = toml::to_string(&file)
            .map_err(|error| StoreError::corrupt(&self.path, error.to_string()))?;
        sealed::write(&self.path, &text)?;
        let names = String::from_iter(self.services.iter().map(|name| format!("{name}\n")));
        let copy = self.path.with_extension(NAMES);
        if sealed::read(&copy).ok().flatten().unwrap_or_default() != names {
            // Names are only appended, so an outdated copy is still right about those that it has.
            drop(sealed::write(&copy, &names));
        }
        Ok(())
    }
}

fn parse(path: &Path, text: &str) -> Result<File, StoreError> {
    let damaged = |error: toml::de::Error| StoreError::corrupt(path, error.message().to_owned());
    let Format { format } = toml::from_str(text).map_err(damaged)?;
    if format > FORMAT_WITH_HOLES {
        return Err(StoreError::Newer {
            path: path.to_path_buf(),
            found: format,
            known: FORMAT_WITH_HOLES,
        });
    }
    toml::from_str(text).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_never_reserves_the_same_sequence_number_twice_for_one_actor() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("catalog.toml");
        let mut catalog = Catalog::open(path).unwrap();
        let first = catalog.lease(&[("kv", 3), ("kv", 4), ("ping", 3)]).unwrap();
        let renewed = catalog.renew(first[0].0).unwrap();
        let again = catalog.lease(&[("ping", 3), ("kv", 3)]).unwrap();
        assert_eq!(again[0].0, first[2].0);
        assert_eq!(again[0].1.next, first[2].1.end);
        assert_eq!(again[1].1.actor, first[0].1.actor);
        assert_eq!(again[1].1.next, renewed.end);
        catalog.forget(&[first[0].0]).unwrap();
        let fresh = catalog.lease(&[("kv", 3)]).unwrap();
        assert_ne!(fresh[0].1.actor, first[0].1.actor);
        let other = catalog.change_actor(first[0].0).unwrap();
        assert_ne!(other.actor, fresh[0].1.actor);
    }

    #[test]
    fn every_node_start_gives_partitions_new_actor_ids() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("catalog.toml");
        let mut actors = std::collections::BTreeSet::new();
        for _ in 0..3 {
            let mut catalog = Catalog::open(path.clone()).unwrap();
            let leases = catalog.lease(&[("kv", 3), ("kv", 4)]).unwrap();
            for (place, lease) in leases {
                assert!(actors.insert(lease.actor), "{place:?}");
            }
        }
    }
}
