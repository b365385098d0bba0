//! Cluster-wide transfer limits, which operators set to override each node's settings.

use serde::{Deserialize, Serialize};

/// Limits on background transfers. Each limit comes from the first source that sets it: the node's
/// override, then the cluster's override, then the node's own settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferLimits {
    /// The maximum number of transfers that a node sends concurrently.
    #[serde(rename = "out")]
    pub out_max: Option<u16>,
    /// The maximum number of transfers that a node receives concurrently.
    #[serde(rename = "in")]
    pub in_max: Option<u16>,
    /// The maximum number of bytes that a node sends per second; 0 means unlimited.
    pub bytes_per_second: Option<u64>,
    /// Whether transfers are paused.
    pub paused: bool,
}

impl TransferLimits {
    /// Fills unset limits from `others`. The result is paused if `self` or `others` is paused.
    #[must_use]
    pub fn or(self, others: TransferLimits) -> TransferLimits {
        TransferLimits {
            out_max: self.out_max.or(others.out_max),
            in_max: self.in_max.or(others.in_max),
            bytes_per_second: self.bytes_per_second.or(others.bytes_per_second),
            paused: self.paused || others.paused,
        }
    }
}
