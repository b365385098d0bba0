//! The limits that an admin has set on a service's use of each node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::{MapError, refused};
use crate::service::Services;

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

impl Quotas {
    pub(super) fn of(&self, service: &str) -> Quota {
        let quota = self.0.get(&service.to_ascii_lowercase());
        quota.copied().unwrap_or_default()
    }

    pub(super) fn change(
        &mut self,
        services: &Services,
        service: &str,
        change: Quota,
    ) -> Result<(), MapError> {
        services.require_hosted(service)?;
        if change.cpu_percent > Some(100) {
            return Err(refused("the CPU share must be from 0 to 100 percent"));
        }
        let name = service.to_ascii_lowercase();
        let quota = self.0.remove(&name).unwrap_or_default().changed(change);
        if quota != Quota::default() {
            self.0.insert(name, quota);
        }
        Ok(())
    }
}
