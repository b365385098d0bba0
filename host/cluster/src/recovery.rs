//! Forced recovery: continues the cluster from one node after a majority of voters is permanently
//! lost.

use std::path::Path;
use std::sync::Arc;

use vnode_ring::NodeName;

use crate::cluster::Cluster;
use crate::raft::Peer;
use crate::raft::recover::{RecoverError, Recovered as Voter, force_new_cluster};
use crate::standing::{Standing, StandingError, StandingFile};

/// The minimum amount by which a forced recovery raises the recovery epoch. The new epoch is
/// normally the wall-clock time, so this minimum applies only if the clock is behind. The amount is
/// larger than the number of cluster map changes expected between two recoveries.
const LEAP_MIN: u64 = 1_000_000;

/// Why the recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The membership state cannot be read or written.
    #[error(transparent)]
    Standing(#[from] StandingError),
    /// The directory holds no cluster state.
    #[error("{directory} holds no cluster state; has a node ever run with this data directory?")]
    Nothing {
        /// The directory that was searched.
        directory: String,
    },
    /// The Raft log cannot be recovered.
    #[error(transparent)]
    Consensus(#[from] RecoverError),
}

/// The node's state after a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovered {
    /// The node is the only voter of its cluster.
    Voter(Voter),
    /// The node had not finished joining a cluster, so the join was cancelled. The node creates its
    /// own cluster at its next start.
    Alone,
}

/// Makes a stopped node the only voter, keeping its latest cluster map. `directory` is the cluster
/// subdirectory of its data directory. The epoch jumps to the wall-clock time `now_ms`, so that the
/// later of two independent recoveries wins.
///
/// See [`force_new_cluster`] for what is lost. A node that is still joining a cluster cancels the
/// join instead.
///
/// # Errors
/// After an error, the recovery must be repeated before the node starts.
#[allow(
    clippy::disallowed_methods,
    reason = "recovery runs while the node is stopped, so its randomness cannot affect a \
              simulated node"
)]
pub fn recover(directory: &Path, node: &NodeName, now_ms: u64) -> Result<Recovered, RecoveryError> {
    let nothing = || RecoveryError::Nothing {
        directory: directory.display().to_string(),
    };
    let mut standing = StandingFile::read_in(directory)?.ok_or_else(nothing)?;
    if !standing.contacts.is_empty() {
        crate::damage::require_own_log(directory)?;
        let Some(before) = standing.log_era_before else {
            let alone = Standing::alone(&mut rand::make_rng()).after_leaving(&standing);
            StandingFile::replace_in(directory, &alone)?;
            return Ok(Recovered::Alone);
        };
        // This node was switching to the Raft log of another recovered node, but that node has been
        // lost too. Revert to this node's previous log.
        standing.log_era = before;
        standing.contacts.clear();
    }
    let me = Peer {
        name: node.to_string(),
        // Leave the address empty. The node announces its address once it has started.
        peer_address: String::new(),
    };
    // Store the recovery epoch before rewriting the log. If the rewrite then fails, peers reject
    // this node's requests and the node starts no election.
    standing.era = now_ms.max(standing.era + LEAP_MIN);
    StandingFile::replace_in(directory, &standing)?;
    let log = standing.log_in(directory);
    let voter = force_new_cluster(&log, standing.number, me, standing.era, standing.hearsay)?;
    Ok(Recovered::Voter(voter))
}

/// Like [`recover`], but for a running node. It can be retried after a failure.
pub(crate) async fn recover_while_running(cluster: &Arc<Cluster>) {
    let _no_other_restart = cluster.joining.write().await;
    let old = cluster.consensus();
    old.stop().await;
    if let Err(error) = rewrite_log(cluster, old.epoch()) {
        tracing::error!(%error, "forced recovery failed to make this node the only voter");
    }
    if let Err(error) = cluster.start_consensus().await {
        tracing::error!(%error, "cannot restart Raft");
    }
}

fn rewrite_log(cluster: &Cluster, epoch: u64) -> Result<Voter, RecoveryError> {
    let me = Peer {
        name: cluster.name.to_string(),
        peer_address: cluster.card.addresses.peer.clone(),
    };
    let mut file = cluster.standing();
    file.change(|standing| standing.era = standing.era.max(epoch) + LEAP_MIN)?;
    let standing = file.now();
    let log = standing.log_in(&cluster.directory);
    Ok(force_new_cluster(
        &log,
        standing.number,
        me,
        standing.era,
        standing.hearsay.clone(),
    )?)
}
