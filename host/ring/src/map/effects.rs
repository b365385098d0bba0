//! Tracks the services whose effects are paused. Such a service runs no timers and sends no
//! messages or HTTP requests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::service::{ServiceError, Services};

/// Maps the name of each service with paused effects to its service id. The id ensures that a later
/// service with the same name is not paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PausedEffects(BTreeMap<String, u64>);

impl PausedEffects {
    pub(super) fn contains(&self, services: &Services, service: &str) -> bool {
        let is_current = |id: &u64| {
            services
                .require_hosted(service)
                .is_ok_and(|entry| entry.id == *id)
        };
        self.0.get(service).is_some_and(is_current)
    }

    pub(super) fn set(
        &mut self,
        services: &Services,
        service: &str,
        paused: bool,
    ) -> Result<(), ServiceError> {
        let id = services.require_hosted(service)?.id;
        match paused {
            true => self.0.insert(service.to_owned(), id),
            false => self.0.remove(service),
        };
        Ok(())
    }
}
