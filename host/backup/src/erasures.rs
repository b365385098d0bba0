//! Keeps erased data out of a backup that builds on an earlier one.

use std::time::{Duration, SystemTime};

use vnode_api::entity::Erasures;

use crate::format::{Manifest, ServiceBackup};

/// How much the clocks of two nodes, or of two clients, may differ.
const CLOCK_ERROR: Duration = Duration::from_secs(60);

/// The services of the last backup, without the rows of those that have had an erasure since it
/// began. Sharing their chunks would keep the erased rows for as long as the new backup.
pub(crate) fn reusable(
    mut last: Manifest,
    erasures: &Erasures,
    now: SystemTime,
) -> Vec<ServiceBackup> {
    let began = humantime::parse_rfc3339(&last.started_at).ok();
    let age = began.and_then(|began| now.duration_since(began).ok());
    for service in &mut last.services {
        if let Some(erased_ms) = erasures.age_ms.get(&service.definition.name)
            && age.is_none_or(|age| Duration::from_millis(*erased_ms) < age + CLOCK_ERROR)
        {
            service.segments.clear();
        }
    }
    last.services
}
