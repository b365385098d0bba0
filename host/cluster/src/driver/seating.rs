//! Carries out the changes of the Raft membership that [`voters`] decides on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use vnode_ring::{ClusterMap, NodeName};

use super::POLL_INTERVAL;
use crate::cluster::Cluster;
use crate::damping::Sight;
use crate::raft::voters::{self, Contact, Member as Voter, Seats};
use crate::raft::{Consensus, Peer};
use crate::worker::{self, Next};

/// Time limit for a voter change, after which the next change is computed afresh.
const VOTERS_WITHIN: Duration = Duration::from_secs(5);
/// A member may become a voter if it lags by fewer log entries than this.
const ENTRIES_BEHIND: u64 = 50;

/// Changes the voters whenever this node is the leader.
pub(super) async fn adjust_voters(cluster: Arc<Cluster>, sight: watch::Receiver<Sight>) {
    let (maps, begun) = (cluster.maps(), Instant::now());
    worker::run((maps.clone(), sight.clone()), async move || {
        let map = maps.borrow().clone();
        let seen = sight.borrow().clone();
        if let Some(map) = map
            && cluster.consensus().leads()
        {
            let seen = seen.with_missing(map.members().keys(), begun);
            change_voters(&cluster.consensus(), &map, &seen).await;
        }
        Ok(Next::Within(POLL_INTERVAL))
    })
    .await;
}

/// Makes one Raft membership change towards the desired voters and learners.
async fn change_voters(consensus: &Consensus, map: &ClusterMap, sight: &Sight) {
    let Some(change) = next_change(consensus, map, sight) else {
        return;
    };
    // In openraft, a leader steps down only if it is removed from the membership entirely, so
    // do not keep it as a learner. The next leader adds it back if needed.
    let steps_down = matches!(&change, ChangeMembers::ReplaceAllVoters(voters) if !voters.contains(&consensus.number()));
    let changed = consensus.change_membership(change, !steps_down);
    match timeout(VOTERS_WITHIN, changed).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => tracing::debug!(%error, "cannot change the Raft voters"),
        Err(_) => tracing::debug!("the change of Raft voters is not committed yet"),
    }
}

fn next_change(
    consensus: &Consensus,
    map: &ClusterMap,
    sight: &Sight,
) -> Option<ChangeMembers<u64, Peer>> {
    let metrics = consensus.metrics();
    let membership = metrics.membership_config.membership();
    // Make no change if this leader is no longer in the Raft membership: openraft does not
    // allow changes by a leader that is about to step down.
    membership.get_node(&consensus.number())?;
    if let [_, .., last] = membership.get_joint_config().as_slice() {
        // Finish the pending joint configuration first. A different change could remove this
        // node before the joint configuration completes.
        return Some(ChangeMembers::ReplaceAllVoters(last.clone()));
    }
    let peer = |node: &NodeName, member: &vnode_ring::Member| Peer {
        name: node.to_string(),
        peer_address: member.card.addresses.peer.clone(),
    };
    let by_number: BTreeMap<u64, Peer> = map
        .members()
        .iter()
        .map(|(node, member)| (member.card.number, peer(node, member)))
        .collect();
    let moved = membership.nodes().find_map(|(number, old)| {
        let new = by_number.get(number)?;
        (new != old).then(|| [(*number, new.clone())].into())
    });
    if let Some(moved) = moved {
        return Some(ChangeMembers::SetNodes(moved));
    }
    let up_without = |peer: &Peer| {
        NodeName::new(&peer.name)
            .is_ok_and(|node| sight.up.contains(&node) && !map.members().contains_key(&node))
    };
    let seats = Seats {
        leader: consensus.number(),
        voters: membership.voter_ids().collect(),
        learners: membership.learner_ids().collect(),
        strangers: membership
            .nodes()
            .filter(|(number, peer)| !by_number.contains_key(number) && up_without(peer))
            .map(|(number, _)| *number)
            .collect(),
    };
    let written = metrics.last_log_index.unwrap_or(0);
    let members = map.members().iter().map(|(node, member)| {
        let number = member.card.number;
        let matched = metrics
            .replication
            .as_ref()
            .and_then(|replication| (*replication.get(&number)?)?.index.into());
        let contact = match (sight.up.contains(node), matched) {
            (true, Some(matched)) if written.saturating_sub(matched) < ENTRIES_BEHIND => {
                Contact::Current
            }
            (true, _) => Contact::Behind,
            (false, _) => Contact::Lost(
                sight
                    .since
                    .get(node)
                    .map_or(Duration::ZERO, Instant::elapsed),
            ),
        };
        let voter = Voter {
            status: member.status,
            location: member.location.clone(),
            contact,
        };
        (number, voter)
    });
    match voters::next_change_without(&seats, &members.collect(), map.dead())? {
        voters::Change::Learn(number) => {
            let peer = by_number.get(&number)?.clone();
            Some(ChangeMembers::AddNodes([(number, peer)].into()))
        }
        voters::Change::Vote(voters) => Some(ChangeMembers::ReplaceAllVoters(voters)),
        voters::Change::Forget(number) => Some(ChangeMembers::RemoveNodes([number].into())),
    }
}
