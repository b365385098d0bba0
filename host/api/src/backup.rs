//! Request and response types for backup, restore, export and import. The CLI performs each of
//! these operations as a sequence of requests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use vnode_ring::service::Settings;
use vnode_ring::{HashId, Release};

/// The error code which tells a backup client to read the service again from the beginning.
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
    /// The service's generation number, which increases when the service is purged or restored.
    pub generation: u32,
    /// Whether the guest sees all siblings of a key instead of only the latest value.
    pub keeps_siblings: bool,
    /// Whether a restore is loading the service. It is then listed as `NAME#GENERATION`, alongside
    /// the service that it will replace.
    pub is_restoring: bool,
    /// Why the service cannot be backed up now, if it cannot.
    pub obstacle: Option<String>,
    /// A warning if the backup may miss acknowledged writes because some nodes are down.
    pub shortfall: Option<String>,
}

/// The definition of a service, without its rows. This type is part of the backup format.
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
    /// The number that identifies the service as a message sender. It distinguishes services that
    /// have the same name, and lets receivers detect duplicate messages after a restore.
    pub sender_generation: u32,
}

/// The query parameters for listing the services to back up.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct CatalogQuery {
    /// Whether the client holds every strong service, which keeps transactions whole. Otherwise,
    /// from feature level 4 on, all of them have `has_tasks`, for which older clients hold them.
    pub holds_strong: bool,
}

/// The query parameters for reading a page of rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct ReadQuery {
    /// A random id that the client sends with every page request. If it is given, each tag is read
    /// as a consistent snapshot: a later page may resend rows that have changed since an earlier
    /// page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reader: Option<u64>,
    /// The approximate page size in bytes, up to 1 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The query parameters for following the changes of a service during a backup.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ChangesQuery {
    /// A random id, the same for all steps.
    pub reader: u64,
    /// Whether to begin tracking changes, read the next ones, or end.
    #[param(inline)]
    pub step: ChangesStep,
}

/// A step in following the changes of a service.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChangesStep {
    /// Starts to track changes.
    Begin,
    /// Reads the next changed rows.
    Next,
    /// Stops tracking changes.
    End,
}

/// The query parameters for loading rows during a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct LoadQuery {
    /// The id of the restore.
    pub restore: u64,
}

/// A request to pause or resume the delivery of services' messages during a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// A random id that identifies the pause. The requests that begin, renew and end it use the
    /// same id.
    pub id: u64,
    /// Whether to begin, renew or end the pause of message delivery.
    pub action: HoldAction,
    /// The services whose outgoing messages are paused.
    pub services: Vec<String>,
}

/// Whether to begin, renew or end a pause of message delivery. A pause expires 30 seconds after it
/// was begun or last renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum HoldAction {
    /// Pauses message delivery.
    Begin,
    /// Extends the pause of message delivery. Fails if the pause has been interrupted since it
    /// began.
    Renew,
    /// Resumes message delivery.
    End,
}

/// Begins or finishes a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// A random id, the same for all steps of one restore.
    pub id: u64,
    /// The key hash function of the cluster from which the backup was taken.
    #[schema(value_type = String)]
    pub hash: HashId,
    /// The services of the backup.
    pub services: Vec<ServiceDefinition>,
    /// Whether to replace existing services that have the same names as the restored services.
    #[serde(default)]
    pub replace: bool,
}

/// A request to take, renew or end a lease. The lease blocks other admin operations on a service
/// during a restore or an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// The id of the lease: the restore's id, or a random number that an import uses for all its
    /// requests.
    pub id: u64,
    /// Whether to take, renew or end the lease.
    pub step: LeaseStep,
}

/// An action on a lease. A lease expires 30 seconds after its last renewal. While another operation
/// waits for the lease, it expires after 6 seconds without a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LeaseStep {
    /// Acquires a lease on the service for an import. The lease blocks other administrative changes
    /// to the service, but not its commands.
    Import {
        /// The service that receives the rows.
        service: String,
    },
    /// Extends the lease, unless it has already ended.
    Renew,
    /// Ends the lease. An unfinished restore is abandoned.
    End,
}

/// The query parameters of the requests that begin and finish a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreQuery {
    /// Leave the timers, messages and HTTP requests of the restored services paused.
    pub pause_effects: bool,
    /// The services whose timers, messages and HTTP requests stay paused, as a comma-separated list
    /// of names.
    pub paused: String,
}

impl RestoreQuery {
    /// Whether the restore leaves the effects of `service` paused.
    #[must_use]
    pub fn pauses(&self, service: &str) -> bool {
        self.pause_effects || self.paused.split(',').any(|name| name == service)
    }
}

/// The query parameters of an import request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ImportQuery {
    /// The id of the import's lease, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// Only validate the rows, without writing them.
    pub dry_run: bool,
}

/// The response to a backup or restore step that has no result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StepDone {
    /// Confirms that the step is done. Always true.
    pub done: bool,
}
