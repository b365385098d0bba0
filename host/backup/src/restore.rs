//! Verifies a backup, and loads it into a cluster.

use vnode_api::backup::{Catalog, LoadQuery, RestoreRequest};

use crate::format::{Additions, Manifest};
use crate::pace::Pacer;
use crate::segments::fold;
use crate::{Cluster, Error, Progress, Repository, with_lease};

/// Options for restoring a backup.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// The rate limit for loading rows; 0 means unlimited.
    pub bytes_per_second: u64,
    /// Whether to replace existing services that have the same names as those in the backup.
    pub replace: bool,
}

/// Reads every file of a backup, and checks its checksum and its rows.
pub fn verify(
    repository: &Repository,
    manifest: &Manifest,
    progress: &mut Progress<'_>,
) -> Result<(), Error> {
    let mut pacer = Pacer::new(0, progress);
    for service in &manifest.services {
        repository.chunk(&service.component)?;
        for chunk in service.row_chunks() {
            pacer.pass(&service.definition.name, repository.rows(chunk)?.len())?;
        }
    }
    Ok(())
}

/// Restores the services of a backup. The old services keep serving until all rows are loaded, and
/// remain if that fails. `progress` has one callback for verifying and one for loading.
pub fn restore(
    cluster: &dyn Cluster,
    (repository, manifest): (&Repository, &Manifest),
    options: RestoreOptions,
    progress: [&mut Progress<'_>; 2],
) -> Result<(), Error> {
    let [verifying, loading] = progress;
    let additions = read_additions(cluster, repository, manifest)?;
    if !options.replace {
        check_unused(&cluster.catalog()?, manifest)?;
    }
    verify(repository, manifest, verifying)?;
    for service in &manifest.services {
        cluster.offer(&repository.chunk(&service.component)?)?;
    }
    let definitions = manifest.services.iter().map(|one| one.definition.clone());
    with_lease(cluster, |id| {
        let request = RestoreRequest {
            id,
            hash: manifest.hash,
            services: definitions.collect(),
            replace: options.replace,
        };
        cluster.begin_restore(&request)?;
        let pacer = Pacer::new(options.bytes_per_second, loading);
        let loaded = load(cluster, (repository, manifest), id, pacer);
        loaded.map_err(|error| Error::HalfRestored(Box::new(error)))?;
        Ok(cluster.finish_restore_pausing(&request, &additions.paused_effects)?)
    })?
}

fn load(
    cluster: &dyn Cluster,
    (repository, manifest): (&Repository, &Manifest),
    restore: u64,
    mut pacer: Pacer<'_, '_>,
) -> Result<(), Error> {
    let query = LoadQuery { restore };
    for service in &manifest.services {
        let name = &service.definition.name;
        let mut load = |rows: &[u8]| {
            cluster.load(name, &query, rows)?;
            pacer.pass(name, rows.len())
        };
        for chain in &service.segments {
            let contents = chain.iter().map(|chunk| repository.rows(chunk));
            load(fold(&contents.collect::<Result<Vec<_>, _>>()?).as_bytes())?;
        }
        for chunk in &service.corrections {
            load(&repository.rows(chunk)?)?;
        }
    }
    Ok(())
}

/// Reads the manifest fields that were added at feature level 3. Fails if the backup needs that
/// level and the cluster has not reached it.
fn read_additions(
    cluster: &dyn Cluster,
    repository: &Repository,
    manifest: &Manifest,
) -> Result<Additions, Error> {
    if !manifest.services.iter().any(|one| one.definition.has_tasks) {
        return Ok(Additions::default());
    }
    let (_, additions) = repository.versioned_manifest(&manifest.id)?;
    if additions.is_none() || cluster.is_at_level_3()? {
        return Ok(additions.unwrap_or_default());
    }
    Err(Error::Refused {
        why: format!(
            "backup {} contains timers or messages, which need feature level 3",
            manifest.id
        ),
        next: "nothing was changed; upgrade every member of this cluster first",
    })
}

/// Fails if the restore would replace an existing service. Services left over from an interrupted
/// restore do not count.
fn check_unused(catalog: &Catalog, manifest: &Manifest) -> Result<(), Error> {
    let is_restored = |name: &&str| {
        manifest
            .services
            .iter()
            .any(|one| one.definition.name == *name)
    };
    let existing = catalog.services.iter().filter(|entry| !entry.is_restoring);
    let existing = existing.map(|entry| entry.definition.name.as_str());
    let existing = Vec::from_iter(existing.filter(is_restored));
    match existing.is_empty() {
        true => Ok(()),
        false => Err(Error::Refused {
            why: format!(
                "restoring {} would delete these services and their rows: {}",
                manifest.id,
                existing.join(", ")
            ),
            next: "nothing was changed; add --yes to confirm",
        }),
    }
}
