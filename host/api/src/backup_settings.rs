//! The settings that a backup holds beside the definitions of its services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vnode_ring::map::app_settings::AppSettings;

use crate::backup::RestoreRequest;

/// The settings of a cluster's services. This type is part of the backup format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupSettings {
    /// The id of the cluster.
    pub cluster: String,
    /// When the backup began, in milliseconds since 1970. A restore refuses later tokens.
    pub begun_ms: u64,
    /// The web settings, quota, history retention and encrypted secrets of each service.
    #[schema(value_type = Object)]
    pub services: BTreeMap<String, AppSettings>,
}

/// Finishes a restore, and gives its services their settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SwitchRequest {
    /// The request that began the restore.
    pub restore: RestoreRequest,
    /// The backup's settings. A service that they lack keeps those that it has.
    pub settings: BackupSettings,
    /// Only check that the restore could finish.
    pub dry_run: bool,
}

impl SwitchRequest {
    /// A request that is not a dry run.
    pub fn new(restore: RestoreRequest, settings: BackupSettings) -> SwitchRequest {
        SwitchRequest {
            restore,
            settings,
            dry_run: false,
        }
    }
}

/// The result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Switched {
    /// What the restored services lack, and what to do about it.
    pub warnings: Vec<String>,
}
