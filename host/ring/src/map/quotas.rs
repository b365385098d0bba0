//! The limits that an admin has set on a service's use of each node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::extension::refused;
use super::{ClusterMap, MapError};
use crate::service::ServiceError;

/// What one service may use of each node. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The share of the executors' time, from 1 to 100.
    pub cpu_percent: Option<u8>,
    /// The size of the service's rows.
    pub storage_bytes: Option<u64>,
    /// The commands that the node accepts from its clients.
    pub commands_per_second: Option<u64>,
}

impl Quota {
    /// Applies a change, in which `None` keeps a limit and 0 removes it.
    fn changed(self, change: Quota) -> Quota {
        let limit = |new: Option<u64>, old| new.or(old).filter(|limit| *limit > 0);
        Quota {
            cpu_percent: (change.cpu_percent.or(self.cpu_percent)).filter(|share| *share > 0),
            storage_bytes: limit(change.storage_bytes, self.storage_bytes),
            commands_per_second: limit(change.commands_per_second, self.commands_per_second),
        }
    }
}

/// The quotas by service name. A quota stays with the name through a purge or a restore, so that a
/// team cannot shed it by deploying its service again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Quotas(BTreeMap<String, Quota>);

impl ClusterMap {
    /// The quota of a service.
    #[doc(hidden)]
    #[must_use]
    pub fn quota(&self, service: &str) -> Quota {
        let Quotas(all) = &self.extended.quotas;
        let quota = all.get(&service.to_ascii_lowercase());
        quota.copied().unwrap_or_default()
    }

    pub(super) fn change_quota(&mut self, service: &str, change: Quota) -> Result<(), MapError> {
        let entry = self.services().get(service).filter(|one| one.is_hosted());
        entry.ok_or_else(|| ServiceError::Unknown(service.to_owned()))?;
        if change.cpu_percent > Some(100) {
            return Err(refused("the CPU share must be from 0 to 100 percent"));
        }
        let (name, quota) = (
            service.to_ascii_lowercase(),
            self.quota(service).changed(change),
        );
        let Quotas(all) = &mut self.extended.quotas;
        match quota == Quota::default() {
            true => all.remove(&name),
            false => all.insert(name, quota),
        };
        Ok(())
    }
}
