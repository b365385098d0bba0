//! The steps of a backup, a restore, an export and an import. The CLI drives them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vnode_ring::service::Settings;
use vnode_ring::{HashId, Release};

/// The `code` of a problem after which a service must be read again from its start.
pub const INTERRUPTED: &str = "INTERRUPTED";

/// A binary body.
#[derive(Debug, ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct Binary(pub Vec<u8>);

/// The services that a backup has to read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Catalog {
    /// The id of the cluster.
    pub cluster: String,
    /// How the cluster's ring hashes keys.
    #[schema(value_type = String)]
    pub hash: HashId,
    /// The services that have rows, removed ones included.
    pub services: Vec<CatalogEntry>,
}

/// One service in a backup catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CatalogEntry {
    /// The definition that a backup stores for the service.
    pub definition: ServiceDefinition,
    /// Increases when the service is purged or restored.
    pub generation: u32,
    /// Whether the guest sees all siblings of a key, and not only the latest.
    pub keeps_siblings: bool,
    /// Whether a restore is loading the service. It is then listed as `NAME#GENERATION`, alongside
    /// the service that it will replace.
    pub is_restoring: bool,
    /// Why the service cannot be backed up now, if it cannot.
    pub obstacle: Option<String>,
    /// Why the nodes that are up may lack acknowledged writes.
    pub shortfall: Option<String>,
}

/// A service without its rows. This is part of the backup format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceDefinition {
    /// The name of the service.
    pub name: String,
    /// The guest version of the service.
    #[schema(value_type = Object)]
    pub release: Release,
    /// The service's replication settings, limits and configuration.
    #[schema(value_type = Object)]
    pub settings: Settings,
    /// The commands that clients can call without the `SERVICE.` prefix.
    pub short_names: BTreeSet<String>,
    /// Whether an operator has removed the service and kept its rows.
    pub is_removed: bool,
    /// Whether the service may have timers, messages or HTTP requests.
    pub has_tasks: bool,
    /// Identifies the service to the receivers of its messages.
    pub sender_generation: u32,
}

/// The query of a request that reads a page of rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct ReadQuery {
    /// A random number, the same for all pages. With it, each tag is read atomically, and pages
    /// may correct earlier rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub reader: Option<u64>,
    /// The approximate page size in bytes, up to 1 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub bytes: Option<u64>,
}

/// The query of a request that loads rows during a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct LoadQuery {
    /// The id of the restore.
    pub restore: u64,
}

/// Holds back the messages of services during a backup, or releases them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// A random id, the same for all steps of one hold.
    pub id: u64,
    /// Whether to begin, renew or end the hold.
    pub action: HoldAction,
    /// The services whose outgoing messages are held.
    pub services: Vec<String>,
}

/// A step of a message hold. The hold expires 30 seconds after its last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum HoldAction {
    /// Starts the hold.
    Begin,
    /// Extends the hold, and fails if it was interrupted since it began.
    Renew,
    /// Ends the hold.
    End,
}

/// Begins or finishes a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// A random id, the same for all steps of one restore.
    pub id: u64,
    /// How the ring of the backup hashed keys.
    #[schema(value_type = String)]
    pub hash: HashId,
    /// The services of the backup.
    pub services: Vec<ServiceDefinition>,
    /// Whether to replace the services that have the same names.
    #[serde(default)]
    pub replace: bool,
}

/// A step of the lease that locks out other admin operations during a restore or an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// The id of the restore, or a random number that is the same for all steps of the import.
    pub id: u64,
    /// Whether to take, renew or end the lease.
    pub step: LeaseStep,
}

/// What to do with a lease. It expires 30 seconds after its last renewal, or 6 seconds after
/// another operation has begun to wait for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LeaseStep {
    /// Takes the lease for an import.
    Import {
        /// The service that receives the rows.
        service: String,
    },
    /// Extends the lease, if it has not ended.
    Renew,
    /// Ends the lease. An unfinished restore is abandoned.
    End,
}

/// The query of the first and the last step of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreQuery {
    /// Leave the timers, messages and HTTP requests of the restored services paused.
    pub pause_effects: bool,
}

/// The query of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ImportQuery {
    /// The id of the import's lease, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub lease: Option<u64>,
    /// Check the rows, and write none.
    pub dry_run: bool,
}

/// The response to a backup or restore step that has no result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StepDone {
    /// Always true.
    pub done: bool,
}
