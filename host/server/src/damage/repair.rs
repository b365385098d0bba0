//! Gives up the damaged rows of a closed store, so that replication replaces them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use vnode::strong::coordination::Identity;
use vnode_cluster::directory;
use vnode_replica::salvage;
use vnode_ring::service::Mode;
use vnode_ring::{ClusterMap, PartitionId};
use vnode_runtime::replication::state::ReplicaState;
use vnode_store::damage::{Damage, Partitions};
use vnode_store::data_dir::DataDir;
use vnode_store::{DiskSettings, Engine, StoreError};

/// The subdirectory of the data directory that keeps the stores which could not be opened.
pub(super) const SET_ASIDE: &str = "damaged";

/// An empty file in the data directory, which tells something to the next start.
#[derive(Clone, Copy)]
pub(crate) enum Flag {
    /// The node has had a store on disk.
    HasStore,
    /// The store opens, but a scrub has found damage in it.
    NeedsRepair,
    /// An operator has allowed one repair without other copies.
    AcceptsLoss,
}

impl Flag {
    fn path(self, data: &Path) -> PathBuf {
        data.join(match self {
            Flag::HasStore => "has-store",
            Flag::NeedsRepair => "needs-repair",
            Flag::AcceptsLoss => "accepts-loss",
        })
    }

    pub(crate) fn is_set(self, data: &Path) -> bool {
        self.path(data).symlink_metadata().is_ok()
    }

    /// Durably sets or clears the flag.
    pub(crate) fn set(self, data: &Path, wanted: bool) -> Result<(), StoreError> {
        let path = self.path(data);
        let changed = match wanted {
            _ if self.is_set(data) == wanted => return Ok(()),
            true => fs::write(&path, []),
            false => fs::remove_file(&path),
        };
        (changed.and_then(|()| directory::sync(data))).map_err(failed("write", path))
    }
}

/// Whether the disk has room for a repair, which copies one table at a time. A store that is not
/// exhausted has a headroom of several tables.
pub(crate) fn has_room(engine: &Engine) -> bool {
    !engine.is_exhausted()
}

/// Removes the damaged rows. A store of which no row can be trusted is set aside.
pub(crate) fn give_up(
    damage: &Damage,
    (data_dir, settings): (&DataDir, DiskSettings),
    map: &ClusterMap,
) -> Result<(), StoreError> {
    let store = data_dir.store_path();
    match &damage.partitions {
        Some(lost) => {
            let mark = |engine: &Engine| mark_incomplete(engine, lost, map);
            Engine::salvage((&store, settings), damage, salvage::is_live, mark)
        }
        None => set_aside(data_dir).map_err(failed("set aside", store)),
    }
}

/// Records that the copies in these partitions lack rows: causal replicas become incomplete, and
/// strong copies lose their log position.
pub(crate) fn mark_incomplete(
    engine: &Engine,
    lost: &Partitions,
    map: &ClusterMap,
) -> Result<(), StoreError> {
    ReplicaState::record_incomplete(engine, lost)?;
    let resized = map.resize().into_iter().flat_map(|one| [one.from, one.to]);
    let sizes = Vec::from_iter(resized.chain([map.ring().size()]));
    for (service, id) in lost {
        let (entry, partition) = (map.services().stored_as(service), PartitionId::from_id(*id));
        if entry.is_some_and(|entry| entry.settings.mode == Mode::Strong)
            && let Some(size) = sizes.iter().find(|size| size.contains(partition))
        {
            let store = engine.open(service, *id)?;
            salvage::clear_position(store, (*size, partition), Identity::cluster_of(map))?;
        }
    }
    Ok(())
}

fn set_aside(data_dir: &DataDir) -> io::Result<()> {
    let parent = data_dir.path().join(SET_ASIDE);
    directory::create(&parent)?;
    let mut names = (1..u32::MAX).map(|number| parent.join(format!("store-{number}")));
    let unused = names.find(|path| !path.exists());
    fs::rename(
        data_dir.store_path(),
        unused.ok_or(io::ErrorKind::AlreadyExists)?,
    )?;
    directory::sync(&parent)?;
    directory::sync(data_dir.path())
}

fn failed(action: &'static str, path: PathBuf) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        action,
        path,
        source,
    }
}
