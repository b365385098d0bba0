//! Why a service cannot be deployed, changed or removed.

use serde::{Deserialize, Serialize};

use super::{NAMES_MAX, SERVICES_MAX};

/// Why a [`ServiceEvent`](super::ServiceEvent) is refused. Do not reorder the variants: their order
/// is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ServiceError {
    /// A service with this name already exists.
    #[error(
        "the cluster already has a service named {0}; replace its guest with `host guest upgrade`, \
         change it with `host service set`, or deploy under another name with --as"
    )]
    Exists(String),
    /// The cluster has no service of this name.
    #[error(
        "the cluster has no service named {0}; `host service list` shows the existing services"
    )]
    Unknown(String),
    /// A prefixed command name of the new service would shadow another service's unprefixed
    /// command.
    #[error(
        "the new service's name would shadow the command {command} of service {owner}; deploy \
         under another name with --as"
    )]
    Hides {
        /// The unprefixed command name.
        command: String,
        /// The service that owns the unprefixed command name.
        owner: String,
    },
    /// The new guest cannot read the rows that a removed service left.
    #[error(
        "the removed service {service} left rows with schemas {oldest} to {newest}, and this \
         version cannot read all of them; deploy the version that wrote the rows and then upgrade, \
         or delete the rows with `host service remove {service} --purge --yes`"
    )]
    Unreadable {
        /// The service's name.
        service: String,
        /// The oldest schema that the service's last guest version could read.
        oldest: u32,
        /// The schema that the service's last version wrote.
        newest: u32,
    },
    /// A setting is out of range.
    #[error("{0}")]
    Setting(String),
    /// The service has a rollout in progress.
    #[error(
        "{0} has an unfinished rollout; run `host guest finalize` or `host guest rollback` first"
    )]
    RollingOut(String),
    /// The cluster has reached its limit of services or names.
    #[error(
        "a cluster can have at most {SERVICES_MAX} services (including removed ones) and \
         {NAMES_MAX} service names (including purged ones); purge a service or reuse a name"
    )]
    TooMany,
    /// A restore is loading the service's rows, or was interrupted doing so.
    #[error(
        "the restore of {0} has not finished; wait for it, or run `host backup restore` again if \
         it was interrupted"
    )]
    Restoring(String),
    /// The event names a service that is no longer part of this restore.
    #[error(
        "{0} is no longer part of this restore; the service was replaced, or the restore has \
         already finished"
    )]
    OtherRestore(String),
}
