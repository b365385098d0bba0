//! The latest erasure of each service, from which nodes and backups learn that they must not keep
//! older data. It does not say which entity was erased.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ClusterMap;

/// When an entity was erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Erasure {
    /// The epoch of the map. Every in-sync copy had deleted the rows by then.
    pub epoch: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl ClusterMap {
    /// The latest erasure by service name.
    #[doc(hidden)]
    #[must_use]
    pub fn erasures(&self) -> &BTreeMap<String, Erasure> {
        &self.extended.level4.erasures
    }

    pub(super) fn note_erasure(&mut self, service: String, at_ms: u64) {
        let epoch = self.epoch();
        self.extended
            .level4
            .erasures
            .insert(service, Erasure { epoch, at_ms });
    }
}
