//! The deploy of a project: its code, pages and settings as one version.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::rollout::{Rollout, RolloutPlan};

/// What a deploy changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProjectDeploy {
    /// The service.
    pub service: String,
    /// The SHA-256 digest of the version.
    pub digest: String,
    /// Whether the deploy adds the service.
    pub is_new: bool,
    /// The settings that change.
    pub settings: Vec<SettingChange>,
    /// How the version replaces the serving one, if it differs.
    pub plan: Option<RolloutPlan>,
    /// The version's rollout, once that has begun.
    pub rollout: Option<Rollout>,
}

/// A setting that a deploy changes. Times are in milliseconds and sizes in bytes. The member of a
/// list has an empty value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SettingChange {
    /// Its name in `vnode.toml`.
    pub setting: String,
    /// Its value before, if it had one.
    pub from: Option<String>,
    /// Its value afterwards, unless it is removed.
    pub to: Option<String>,
}
