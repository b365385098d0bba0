//! Pending timers, messages and HTTP requests.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The effects of every service that has used any, or has them paused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AllEffects {
    /// Removed services are included.
    pub services: Vec<Effects>,
}

/// The effects of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Effects {
    /// The name of the service.
    pub service: String,
    /// An operator has paused them.
    pub paused: bool,
    /// The service is removed, so they wait until it is deployed again.
    pub removed: bool,
    /// Pending timers.
    pub timers: u64,
    /// Messages that it has yet to deliver.
    pub messages: u64,
    /// HTTP requests that it has yet to complete.
    pub requests: u64,
    /// Those of all kinds that have failed too often.
    pub dead_letters: u64,
    /// Describes the pending ones whose command is gone, or will be after the current rollout.
    pub stranded: Vec<String>,
    /// Every range has answered. Otherwise the counts are too low.
    pub complete: bool,
}
