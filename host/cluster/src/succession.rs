//! Starts an election as soon as the failure detector reports that the Raft leader is down.
//!
//! Left alone, openraft waits for the leader's lease and then for an election timeout, a second or
//! more. A follower refuses its vote during the lease, but not once it has started an election
//! itself. So every voter starts one at once. That can leave no winner, because a request may
//! arrive before its receiver has started; the voters then try once more, one after the other.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::damping::Sight;

/// The time that one voter gets for its election, besides the round trips.
const TURN: Duration = Duration::from_millis(40);

/// Runs until the failure detector stops.
pub(crate) async fn run(cluster: Arc<Cluster>, mut sight: watch::Receiver<Sight>) {
    let mut before = sight.borrow_and_update().up.clone();
    while sight.changed().await.is_ok() {
        let up = sight.borrow_and_update().up.clone();
        let was_up = std::mem::replace(&mut before, up.clone());
        let consensus = cluster.consensus();
        let (names, voters) = (consensus.names(), consensus.voters());
        let leader = consensus.leader().and_then(|number| names.get(&number));
        if !leader.is_some_and(|leader| was_up.contains(leader) && !up.contains(leader)) {
            continue;
        }
        let is_up = |number: &&u64| names.get(number).is_some_and(|name| up.contains(name));
        let alive = Vec::from_iter(voters.iter().filter(is_up));
        // Without a majority, an election would only disturb a leader that the others still follow.
        if 2 * alive.len() <= voters.len() {
            continue;
        }
        consensus.elect().await;
        // A greater number wins a tie, so those voters go first.
        let rank = alive
            .iter()
            .filter(|other| ***other >= consensus.number())
            .count();
        let turn = TURN + 2 * cluster.peers().longest_round_trip();
        sleep(turn * u32::try_from(rank).unwrap_or(1)).await;
        if consensus.leader().is_none() {
            consensus.elect().await;
        }
    }
}
