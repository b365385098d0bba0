//! RPCs that were added after [`Rpc`](super::Rpc) was released. That enum is part of the public
//! API, so it cannot gain variants.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vnode_ring::NodeName;

use super::{call_encoded, from_bytes, to_bytes};
use crate::peer::peers_up;
use crate::{Runtime, join_all};

/// The first byte of an extension request. No `Rpc` variant uses this value, so older hosts respond
/// with an error.
const TAG: u8 = 250;

/// An RPC request. The order of the variants is part of the wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extension {
    /// Requests the node's [`ClockReport`](crate::clock::ClockReport).
    Clocks,
    /// Asks whether the node's subscribers are too far behind on each of these channels.
    Congested(Vec<Vec<u8>>),
    /// Tells the node that its live queries may have missed a change.
    MissedChanges,
    /// Requests the node's [share](crate::keyspace::stats::Share) of the statistics in `INFO`.
    ServerStats,
    /// Asks for the node's [subscriptions](crate::pubsub::census::here).
    Subscriptions(Question),
    /// Asks for the [stages](vnode::spans::Stages) of those requests that were slow on the node.
    Stages(BTreeSet<u64>),
    /// Asks which ranges the node has whole copies of.
    WholeCopies,
    /// Asks for the node's latest scrub.
    Scrub {
        /// Whether the node starts a new scrub first.
        start: bool,
    },
}

/// Which subscriptions a node is asked for. The order of the variants is wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// The channels that match a pattern; the shard channels if the flag is set.
    Matching(Vec<u8>, bool),
    /// These channels; the shard channels of these names if the flag is set.
    Named(Vec<Vec<u8>>, bool),
    /// All patterns.
    Patterns,
}

impl Extension {
    /// Decodes an RPC request. Returns `None` if the request is not an `Extension`.
    pub fn decode(request: &[u8]) -> Option<Extension> {
        from_bytes(request.strip_prefix(&[TAG])?).ok()
    }

    /// Encodes the request.
    pub fn encode(&self) -> Vec<u8> {
        to_bytes(&(TAG, self))
    }

    /// Sends the RPC to `node` and returns its response. Returns `None` if the node runs a release
    /// that does not support the RPC.
    pub async fn call<T: DeserializeOwned>(
        &self,
        runtime: &Runtime,
        node: &NodeName,
        within: Duration,
    ) -> Result<Option<T>, String> {
        call_encoded(runtime, node, self.encode(), within).await
    }

    /// Sends the RPC to all other members that are up, and returns the responses that arrive.
    pub(crate) async fn call_peers<T: DeserializeOwned>(
        &self,
        runtime: &Runtime,
        within: Duration,
    ) -> Vec<T> {
        let view = runtime.view();
        let calls = peers_up(&view).map(|node| self.call(runtime, node, within));
        join_all(calls.collect())
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ClockReport;
    use crate::peer::rpc::Rpc;

    #[test]
    fn extension_rpc_has_a_stable_encoding_that_does_not_decode_as_a_regular_rpc() {
        let request = Extension::Clocks.encode();
        assert_eq!(request, [250, 0]);
        assert_eq!(Extension::decode(&request), Some(Extension::Clocks));
        assert!(from_bytes::<Rpc>(&request).is_err());
        assert_eq!(
            Extension::Congested(vec![vec![9]]).encode(),
            [250, 1, 1, 1, 9]
        );
        let report = ClockReport {
            system_ms: 7,
            time_ms: Some(9),
        };
        assert_eq!(to_bytes(&report), [7, 1, 9]);
    }
}
