//! Detects that a peer may have restarted during an operation of several requests.
//!
//! A peer that crashes can lose rows that it has acknowledged, and its next process still confirms
//! that all its data is on disk. A data link is used only after an RPC on the control link has
//! [cleared](crate::replication::lineage) it. So this node sees its control link to the old process
//! close before it gets any answer from the new one.

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode_cluster::peers::Disconnections;
use vnode_ring::NodeName;

use crate::Runtime;

/// Detects whether a node may have restarted since the watch was created.
#[derive(Clone, Debug)]
pub(crate) struct RestartWatch {
    node: NodeName,
    disconnections: Disconnections,
    initial: u64,
}

impl RestartWatch {
    pub(crate) fn new(runtime: &Runtime, node: &NodeName) -> RestartWatch {
        RestartWatch::of(node.clone(), runtime.cluster.peers().disconnections(node))
    }

    pub(crate) fn of(node: NodeName, disconnections: Disconnections) -> RestartWatch {
        RestartWatch {
            node,
            initial: disconnections.get(),
            disconnections,
        }
    }

    pub(crate) fn node(&self) -> &NodeName {
        &self.node
    }

    pub(crate) fn may_have_restarted(&self) -> bool {
        self.disconnections.get() != self.initial
    }

    /// Whether the node has become unreachable since `time`, which can precede the watch.
    pub(crate) fn has_outage_since(&self, time: Instant) -> bool {
        self.disconnections.last_outage() >= Some(time)
    }

    /// Fails if the node may have restarted.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.may_have_restarted() {
            false => Ok(()),
            true => Err(Failure::PeerGone {
                node: self.node.to_string(),
            }),
        }
    }
}

/// Runs `copy`, which sends rows to `receiver` and then waits until they are on its disk. Fails if
/// the receiver may have restarted meanwhile.
pub async fn without_restart<T>(
    runtime: &Runtime,
    receiver: &NodeName,
    copy: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let watch = RestartWatch::new(runtime, receiver);
    let copied = copy.await?;
    watch.check().map(|()| copied)
}
