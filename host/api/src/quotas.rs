//! The limits on a service's use of each node.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The quotas of all services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Quotas {
    /// The quota of each service, including removed services.
    pub services: Vec<ServiceQuota>,
}

/// What one service may use of each node. Where a limit is null, there is none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ServiceQuota {
    /// The name of the service.
    pub service: String,
    /// The share of a node's executor time, in percent.
    pub cpu_percent: Option<u8>,
    /// The size of the service's rows on a node, in bytes.
    pub storage_bytes: Option<u64>,
    /// The commands per second that a node accepts from its clients.
    pub commands_per_second: Option<u64>,
    /// The size of the service's rows on the node that answers, in bytes.
    pub stored_bytes: u64,
}

/// A change of a quota. A limit that is left out stays as it is, and 0 removes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QuotaChange {
    /// The share of a node's executor time, in percent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 100)]
    pub cpu_percent: Option<u8>,
    /// The size of the service's rows on a node, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_bytes: Option<u64>,
    /// The commands per second that a node accepts from its clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands_per_second: Option<u64>,
}

/// The limits on a service's HTTP requests. Null means the default. In a change, null keeps a
/// limit, and 0 resets it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HttpQuota {
    /// The default and maximum time of a request, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The default and maximum size of a response's body, in bytes.
    pub response_bytes: Option<u64>,
    /// How many requests of effects and workflows a node sends to one endpoint at once.
    pub concurrency: Option<u64>,
}

/// How long a service's procedures may compute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ComputeQuota {
    /// The CPU time between two waits, in milliseconds. 0 means the budget of a command.
    pub time_ms: u64,
}
