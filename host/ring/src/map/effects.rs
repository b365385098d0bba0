//! Tracks the services whose effects are paused. Such a service runs no timers and sends no
//! messages or HTTP requests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterMap, MapError};
use crate::service::ServiceError;

/// Maps the name of each service with paused effects to its service id. The id ensures that a later
/// service with the same name is not paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PausedEffects(BTreeMap<String, u64>);

impl ClusterMap {
    /// Whether the effects of a service are paused.
    #[doc(hidden)]
    #[must_use]
    pub fn has_paused_effects(&self, service: &str) -> bool {
        let entry = self.services().get(service).filter(|one| one.is_hosted());
        entry.is_some_and(|entry| self.extended.paused_effects.0.get(service) == Some(&entry.id))
    }

    pub(super) fn pause_effects(&mut self, service: &str, paused: bool) -> Result<(), MapError> {
        let entry = self.services().get(service).filter(|one| one.is_hosted());
        let id = entry.map(|entry| entry.id);
        let id = id.ok_or_else(|| ServiceError::Unknown(service.to_owned()))?;
        let PausedEffects(all) = &mut self.extended.paused_effects;
        match paused {
            true => all.insert(service.to_owned(), id),
            false => all.remove(service),
        };
        Ok(())
    }
}
