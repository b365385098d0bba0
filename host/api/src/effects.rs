//! Pending timers, messages and HTTP requests.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The effects of every service that has used any, or has them paused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AllEffects {
    /// The effects of each service, including removed services.
    pub services: Vec<Effects>,
}

/// The effects of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Effects {
    /// The name of the service.
    pub service: String,
    /// Whether an operator has paused the effects.
    pub paused: bool,
    /// Whether the service is removed. Its effects then wait until it is deployed again.
    pub removed: bool,
    /// Pending timers.
    pub timers: u64,
    /// Messages that the service has yet to deliver.
    pub messages: u64,
    /// HTTP requests that the service has yet to complete.
    pub requests: u64,
    /// Timers, messages and HTTP requests that have failed too often.
    pub dead_letters: u64,
    /// Describes the pending effects whose command is gone, or will be after the current rollout.
    pub stranded: Vec<String>,
    /// Whether every range has answered. If not, the counts are too low.
    pub complete: bool,
}
