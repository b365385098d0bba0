//! Going on with one node when the majority of the voters is lost for good.

use std::path::Path;
use std::sync::Arc;

use vnode_ring::NodeName;

use crate::cluster::Cluster;
use crate::raft::Peer;
use crate::raft::recover::{RecoverError, Recovered as Voter, force_new_cluster};
use crate::standing::{Standing, StandingError, StandingFile};

/// More epochs than an era has: so far the next one is ahead where the clock is behind.
const LEAP_MIN: u64 = 1_000_000;

/// Why it does not go on.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// What the node is to its cluster cannot be read.
    #[error(transparent)]
    Standing(#[from] StandingError),
    /// The node was never in a cluster.
    #[error("{directory} holds nothing of a cluster; is it the directory of a node that has run?")]
    Nothing {
        /// Where it was looked for.
        directory: String,
    },
    /// Its consensus cannot be taken up.
    #[error(transparent)]
    Consensus(#[from] RecoverError),
}

/// What has become of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovered {
    /// It is the only voter of its cluster.
    Voter(Voter),
    /// It had asked to join a cluster and nobody had let it in: it begins one of its own when it starts.
    Alone,
}

/// Makes a stopped node the only voter, with the last map it had. `directory` is that of the cluster in its data directory.
/// The epoch leaps to the wall clock, `now_ms`: of two recoveries that know nothing of each other the later one counts.
///
/// See [`force_new_cluster`] for what is given up. A node that waits to be let into a cluster gives that up instead.
///
/// # Errors
/// Then it has to be called again before the node starts.
#[allow(clippy::disallowed_methods, reason = "no node runs meanwhile")]
pub fn recover(directory: &Path, node: &NodeName, now_ms: u64) -> Result<Recovered, RecoveryError> {
    let nothing = || RecoveryError::Nothing {
        directory: directory.display().to_string(),
    };
    let mut standing = StandingFile::read_in(directory)?.ok_or_else(nothing)?;
    if !standing.contacts.is_empty() {
        let Some(before) = standing.log_era_before else {
            let alone = Standing::alone(&mut rand::make_rng()).after_leaving(&standing);
            StandingFile::replace_in(directory, &alone)?;
            return Ok(Recovered::Alone);
        };
        // It was about to follow another node, which is lost as well.
        standing.log_era = before;
        standing.contacts.clear();
    }
    let me = Peer {
        name: node.to_string(),
        // It tells the others when it has started.
        peer_address: String::new(),
    };
    // The era first: should the log not follow, the node is heard by nobody and stands in no election.
    standing.era = now_ms.max(standing.era + LEAP_MIN);
    StandingFile::replace_in(directory, &standing)?;
    let log = standing.log_in(directory);
    let voter = force_new_cluster(&log, standing.number, me, standing.era)?;
    Ok(Recovered::Voter(voter))
}

impl Cluster {
    /// Like [`recover`], on a running node. It may be called again after a failure.
    pub(crate) async fn recover_while_running(self: &Arc<Self>) {
        let _no_other_restart = self.joining.write().await;
        let old = self.consensus();
        old.stop().await;
        if let Err(error) = self.rewrite_log(old.epoch()) {
            tracing::error!(%error, "this node cannot become the only voter");
        }
        if let Err(error) = self.start_consensus().await {
            tracing::error!(%error, "the consensus does not start again");
        }
    }

    fn rewrite_log(&self, epoch: u64) -> Result<Voter, RecoveryError> {
        let me = Peer {
            name: self.name.to_string(),
            peer_address: self.card.addresses.peer.clone(),
        };
        let mut file = self.standing();
        file.change(|standing| standing.era = standing.era.max(epoch) + LEAP_MIN)?;
        let standing = file.now();
        let log = standing.log_in(&self.directory);
        Ok(force_new_cluster(&log, standing.number, me, standing.era)?)
    }
}
