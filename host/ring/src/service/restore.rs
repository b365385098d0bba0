//! Services that come from a backup. They count as removed until all their rows are loaded, so no
//! client calls them and none of their tasks runs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Deployment, Entry, ServiceError, Services, State};
use crate::rollout::Versions;

/// Leaves room for the purges that follow.
const GENERATION_MAX: u32 = u32::MAX / 2;

/// A service of a backup, before its rows are loaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// Names the restore.
    pub id: u64,
    /// The service.
    pub deployment: Deployment,
    /// Its [`Entry::sender_generation`] in the backup.
    pub sender_generation: u32,
    /// Its [`Entry::has_tasks`] in the backup.
    pub has_tasks: bool,
}

impl Entry {
    /// The generation under which it sends messages. A restored service keeps that of its backup,
    /// so that receivers recognise the messages that they have had.
    #[must_use]
    pub fn sender_generation(&self) -> u32 {
        self.restored_generation.unwrap_or(self.generation)
    }
}

impl Services {
    /// Adds a service whose name is unused or purged.
    pub(crate) fn begin_restore(
        &mut self,
        restoration: &Restoration,
        versions: &mut BTreeMap<String, Versions>,
    ) -> Result<(), ServiceError> {
        let (name, generation) = (&restoration.deployment.name, restoration.sender_generation);
        if self.get(name).is_some_and(Entry::is_hosted) {
            return Err(ServiceError::Exists(name.clone()));
        }
        if generation > GENERATION_MAX {
            let why = format!("{name} has the impossible generation {generation}");
            return Err(ServiceError::Setting(why));
        }
        self.deploy(&restoration.deployment, versions)?;
        let entry = self.remove(name)?;
        // No later generation may send under the name of this one.
        entry.generation = entry.generation.max(generation);
        entry.restored_generation = Some(generation);
        entry.has_tasks = restoration.has_tasks;
        entry.restore = Some(restoration.id);
        Ok(())
    }

    /// Ends a restore. Each service gets its short names, or stays removed if it has `None`.
    pub(crate) fn finish_restore(
        &mut self,
        id: u64,
        services: &BTreeMap<String, Option<BTreeSet<String>>>,
    ) -> Result<(), ServiceError> {
        for (name, short_names) in services {
            let short_names = short_names.as_ref().map(|all| self.unclaimed(name, all));
            let entry = self.hosted_mut(name)?;
            if entry.restore.take() != Some(id) {
                return Err(ServiceError::OtherRestore(name.clone()));
            }
            if let Some(short_names) = short_names {
                (entry.state, entry.short_names) = (State::Serving, short_names);
            }
        }
        Ok(())
    }
}
