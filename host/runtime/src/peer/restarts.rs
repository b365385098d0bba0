//! Detects that a peer may have restarted during an operation of several requests.
//!
//! A peer that crashes can lose rows that it has acknowledged, and its next process still confirms
//! that all its data is on disk. A data link is used only after an RPC on the control link has
//! [cleared](crate::replication::lineage) it. So this node sees its control link to the old process
//! close before it gets any answer from the new one.

use vnode::failure::Failure;
use vnode_ring::NodeName;

use crate::Runtime;

/// Watches one node from the moment of its creation.
pub(crate) struct RestartWatch {
    node: NodeName,
    disconnections: u64,
}

impl RestartWatch {
    pub(crate) fn new(runtime: &Runtime, node: &NodeName) -> RestartWatch {
        RestartWatch {
            node: node.clone(),
            disconnections: runtime.cluster.peers().disconnections(node),
        }
    }

    pub(crate) fn node(&self) -> &NodeName {
        &self.node
    }

    /// Fails if the node may have restarted.
    pub(crate) fn check(&self, runtime: &Runtime) -> Result<(), Failure> {
        match runtime.cluster.peers().disconnections(&self.node) == self.disconnections {
            true => Ok(()),
            false => Err(Failure::PeerGone {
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
    watch.check(runtime).map(|()| copied)
}
