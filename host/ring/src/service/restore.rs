//! Services that are being restored from a backup. They count as removed until all their rows are
//! loaded, so no client calls them and none of their tasks runs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Deployment, Entry, ServiceError, Services, State};
use crate::ClusterId;
use crate::rollout::Versions;

/// A service to restore from a backup, described without its rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// The restore's id.
    pub id: u64,
    /// The service.
    pub deployment: Deployment,
    /// The service's [`Entry::sender_generation`] in the backup.
    pub sender_generation: u32,
    /// The service's [`Entry::has_tasks`] in the backup.
    pub has_tasks: bool,
}

/// Identifies the restore that created a service. Also holds the backed-up number that identifies
/// the service as a sender of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Restored {
    id: u64,
    sender_generation: u32,
}

impl Entry {
    /// A number that identifies this service as a sender of messages.
    ///
    /// A backup may contain delivery receipts for another service of the same name, from any
    /// cluster. This number distinguishes the two services. A restored service keeps its old
    /// number, so that receivers still detect duplicate messages.
    #[must_use]
    pub fn sender_generation(&self, cluster: ClusterId) -> u32 {
        let own = cluster.sender_generation(self.generation);
        self.restored
            .map_or(own, |restored| restored.sender_generation)
    }
}

impl ClusterId {
    /// Computes an [`Entry::sender_generation`] by adding `generation` to a random base that is
    /// derived from the cluster id.
    #[must_use]
    pub fn sender_generation(self, generation: u32) -> u32 {
        let [a, b, c, d, ..] = self.0;
        u32::from_le_bytes([a, b, c, d]).wrapping_add(generation)
    }
}

impl Services {
    /// Adds a service whose name is unused or purged.
    pub(crate) fn begin_restore(
        &mut self,
        restoration: &Restoration,
        versions: &mut BTreeMap<String, Versions>,
    ) -> Result<(), ServiceError> {
        let name = &restoration.deployment.name;
        if self.get(name).is_some_and(Entry::is_hosted) {
            return Err(ServiceError::Exists(name.clone()));
        }
        self.deploy(&restoration.deployment, versions)?;
        let entry = self.remove(name)?;
        entry.restored = Some(Restored {
            id: restoration.id,
            sender_generation: restoration.sender_generation,
        });
        entry.has_tasks = restoration.has_tasks;
        entry.restore = Some(restoration.id);
        Ok(())
    }

    /// Completes a restore. This is idempotent. `services` maps each service to its unprefixed
    /// command names, or to `None` to leave it in the removed state.
    pub(crate) fn finish_restore(
        &mut self,
        id: u64,
        services: &BTreeMap<String, Option<BTreeSet<String>>>,
    ) -> Result<(), ServiceError> {
        for (name, short_names) in services {
            let short_names = short_names.as_ref().map(|all| self.unclaimed(name, all));
            let entry = self.hosted_mut(name)?;
            if entry.restored.is_none_or(|restored| restored.id != id) {
                return Err(ServiceError::OtherRestore(name.clone()));
            }
            if let (Some(_), Some(short_names)) = (entry.restore.take(), short_names) {
                (entry.state, entry.short_names) = (State::Serving, short_names);
            }
        }
        Ok(())
    }
}
