//! Lets a member that has lost its data directory rejoin under its old name.
//!
//! The node has lost its Raft log and its vote, so it must not act under its old id: it could vote
//! twice in a term, or help to elect a leader that lacks committed entries. It gets a new id
//! instead. The leader then adds that id as a learner and removes the old one in the usual way.
//!
//! If there were two voters, the remaining one has no majority for that change. But it was part of
//! every majority, so its log holds all committed entries, and it can safely make itself the only
//! voter.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vnode_ring::{
    Card, HashId, MapChange, MapError, Member, MemberStatus, NodeName, RingSize, View,
};

use crate::cluster::{Cluster, ProposeError};
use crate::features::FeatureLevel;
use crate::hello;
use crate::recovery::recover_while_running;
use crate::rpc::Answer;
use crate::wire::Purpose;

/// A node's request to replace the member that has its name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(super) card: Card,
    pub(super) size: RingSize,
    pub(super) hash: HashId,
}

/// The member number of a voter that has lost its log, in a cluster with two voters. The RPC
/// handler stores the number here, and the driver task removes the voter. The handler cannot do so
/// itself, because it is cancelled when its connection closes.
#[derive(Default)]
pub(crate) struct LostVoter(Mutex<Option<u64>>);

impl LostVoter {
    /// Makes this node the only voter, if there are two voters and the other one has lost its log.
    pub(crate) async fn remove(&self, cluster: &Arc<Cluster>) {
        let lost = self.0.lock().take();
        if lost.is_some_and(|lost| survives_alone(cluster, lost)) {
            tracing::info!(
                "the other Raft voter has lost its log; this node continues as the only voter"
            );
            recover_while_running(cluster).await;
        }
    }
}

/// Handles a node's request to replace the member of the same name. After `Answer::NotYet` the
/// caller should retry.
pub(crate) async fn answer_replacement(
    cluster: &Cluster,
    node: &NodeName,
    request: Replacement,
    view: &View,
) -> Answer {
    let Some(old) = view.map().members().get(node) else {
        return Answer::NotYet(format!("{node} is no longer a member; try again"));
    };
    if is_running(cluster, node, old).await {
        return Answer::Proposed(Err(MapError::NameTaken { node: node.clone() }));
    }
    if let Err(error) = view.map().check_ring(node, request.size, request.hash) {
        return Answer::Proposed(Err(error));
    }
    if view.is_up(node) {
        return Answer::NotYet(format!(
            "the previous process of {node} has not been detected as down yet; try again"
        ));
    }
    if cluster.feature_level() < FeatureLevel::V2 {
        return Answer::Failed(format!(
            "{node} cannot rejoin as the same member until every member has been upgraded; \
                 run `host cluster force-remove {node}`, then join it as a new member"
        ));
    }
    if survives_alone(cluster, old.card.number) {
        *cluster.lost_voter.0.lock() = Some(old.card.number);
    }
    // Check for data loss only after the lost Raft voter has been reported. The error below
    // suggests `host cluster down`, and a two-node cluster has no majority to commit that
    // change until the lost voter is removed.
    let n = cluster.replicas_under(view.map()).into_values().min();
    let n = n.unwrap_or_else(|| view.map().n());
    if old.status != MemberStatus::Down && holds_only_copy(view.ring().owners(), node, n) {
        return Answer::Failed(format!(
            "with n={n}, the old data directory of {node} has the only copy of some keys; \
                 restart the node on that directory, or accept the loss of those keys with \
                 `host cluster down {node}`"
        ));
    }
    let event = MapChange::Replaced {
        node: node.clone(),
        old_number: old.card.number,
        card: request.card,
    };
    match cluster.change_map(event).await {
        Ok(epoch) => Answer::Proposed(Ok(epoch)),
        Err(ProposeError::Unknown) => Answer::Unknown,
        // The caller should retry: either there is no leader yet, or `view` was out of date.
        Err(error) => Answer::NotYet(error.to_string()),
    }
}

async fn is_running(cluster: &Cluster, node: &NodeName, member: &Member) -> bool {
    let address = cluster.relocations.address_of(node, member);
    let hello = cluster.me.hello(Purpose::Control, Some(node.clone()));
    hello::dial(&address, &hello, cluster.me.tls())
        .await
        .is_ok()
}

fn survives_alone(cluster: &Cluster, lost: u64) -> bool {
    let consensus = cluster.consensus();
    let config = consensus.metrics().membership_config;
    let voter_sets = config.membership().get_joint_config();
    // Return false while this node is still catching up, because its log may list outdated
    // voters.
    cluster.awaits().is_empty() && is_only_survivor(voter_sets, consensus.number(), lost)
}

/// Whether `node` holds every replica of some range, that is, owns `n` consecutive partitions.
fn holds_only_copy(owners: &[NodeName], node: &NodeName, n: u16) -> bool {
    (0..owners.len()).any(|first| {
        let mut replicas = owners.iter().cycle().skip(first).take(n.into());
        replicas.all(|owner| owner == node)
    })
}

/// Whether `me` and `lost` are the only voters, and `lost` cannot have committed anything alone.
/// `voter_sets` has two sets while a Raft membership change is in progress.
fn is_only_survivor(voter_sets: &[BTreeSet<u64>], me: u64, lost: u64) -> bool {
    let voters: BTreeSet<u64> = voter_sets.iter().flatten().copied().collect();
    voters == BTreeSet::from([me, lost]) && voter_sets.last().is_some_and(|set| set.contains(&me))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_holds_the_only_copy_of_a_range_if_it_owns_n_consecutive_partitions() {
        let name = |letter: char| NodeName::new(&letter.to_string()).unwrap();
        for (ring, n, expected) in [
            ("abababab", 1, true),
            ("bcbcbcbc", 1, false),
            ("abababab", 2, false),
            ("abaabbab", 2, true),
            ("abaabbab", 3, false),
            ("aabbbbba", 3, true),
        ] {
            let owners: Vec<_> = ring.chars().map(name).collect();
            let found = holds_only_copy(&owners, &name('a'), n);
            assert_eq!(found, expected, "{ring} with n={n}");
        }
    }

    #[test]
    fn survivor_of_two_voters_continues_alone_only_if_the_lost_voter_could_not_commit_alone() {
        let cases: [(&[&[u64]], bool); 8] = [
            (&[&[1, 2]], true),
            (&[&[1], &[1, 2]], true),
            (&[&[2], &[1, 2]], true),
            (&[&[1, 2], &[2]], false),
            (&[&[1, 2], &[1, 2, 3]], false),
            (&[&[1, 2, 3]], false),
            (&[&[1, 3]], false),
            (&[&[2]], false),
        ];
        for (sets, expected) in cases {
            let sets: Vec<_> = sets
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect();
            assert_eq!(is_only_survivor(&sets, 1, 2), expected, "{sets:?}");
        }
    }
}
