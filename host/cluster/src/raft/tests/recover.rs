//! Tests of forced recovery from one node after the majority is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{EntryPayload, Membership, RaftSnapshotBuilder};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use vnode_ring::ClusterMap;

use super::{entries, id, network, peers, proposal};
use crate::raft::log::Log;
use crate::raft::recover::{RecoverError, Recovered, force_new_cluster};
use crate::raft::state::State;
use crate::raft::{Consensus, Peer, Raft, Vote, machine};
use crate::standing::Standing;

/// Writes a Raft log for one of several voters. It has ten entries, of which seven are known to be
/// committed.
async fn written(directory: &Path, with_snapshot: bool) {
    let (mut log, mut machine) = machine::open(directory).unwrap();
    log.blocking_append(entries(0, 10)).await.unwrap();
    log.save_committed(Some(id(6))).await.unwrap();
    if with_snapshot {
        machine.apply(entries(0, 4)).await.unwrap();
        let mut builder = machine.get_snapshot_builder().await;
        builder.build_snapshot().await.unwrap();
        log.purge(id(2)).await.unwrap();
    }
}

fn map_after(count: u64) -> Option<Arc<ClusterMap>> {
    let mut state = State::default();
    for entry in entries(0, count) {
        if let EntryPayload::Normal(proposal) = entry.payload {
            state.take(&proposal).unwrap();
        }
    }
    state.map
}

#[tokio::test]
async fn forcing_a_new_cluster_makes_the_node_the_only_voter_and_keeps_its_cluster_map() {
    // A peer has told the node the map after the first `heard` entries.
    let cases = [
        (false, 0),
        (true, 0),
        (false, 5),
        (false, 9),
        (false, 14),
        (true, 14),
    ]
    .into_iter();
    for ((with_snapshot, heard), is_repeated) in cases.flat_map(|one| [(one, false), (one, true)]) {
        let directory = tempfile::tempdir().unwrap();
        written(directory.path(), with_snapshot).await;
        let recovered =
            force_new_cluster(directory.path(), 1, Peer::default(), 1000, map_after(heard))
                .unwrap();
        let (mut epoch, mut uncertain) = (1000, 3);
        assert_eq!(recovered, Recovered { epoch, uncertain });
        // Repeating the recovery only advances the epoch again.
        if is_repeated {
            let again =
                force_new_cluster(directory.path(), 1, Peer::default(), 2000, map_after(heard));
            (epoch, uncertain) = (2000, 0);
            assert_eq!(again.unwrap(), Recovered { epoch, uncertain });
        }

        let (log, machine) = machine::open(directory.path()).unwrap();
        let (maps, config) = (machine.maps(), crate::raft::config("one").unwrap());
        let raft = Raft::new(1, config, network(), log, machine).await.unwrap();
        raft.wait(None)
            .current_leader(1, "the node is elected")
            .await
            .unwrap();
        raft.ensure_linearizable().await.unwrap();
        let (map, newest) = (maps.borrow().clone(), map_after(heard.max(10)));
        assert_eq!(map.unwrap().staged(), newest.unwrap().staged(), "{heard}");
        let written = raft.client_write(proposal(10)).await.unwrap();
        assert_eq!(written.data, Ok(epoch + 1));
        let metrics = raft.metrics().borrow().clone();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        assert_eq!(voters, BTreeSet::from([1]));
        raft.shutdown().await.unwrap();
    }
}

#[test]
fn recovery_refuses_a_directory_without_a_cluster_map_and_leaves_it_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let refused = force_new_cluster(directory.path(), 1, Peer::default(), 2000, None);
    assert!(matches!(refused, Err(RecoverError::Nothing { .. })));
    assert!(Log::open(directory.path()).unwrap().is_none());
    drop(machine::open(directory.path()).unwrap());
    let refused = force_new_cluster(directory.path(), 1, Peer::default(), 2000, None);
    assert!(matches!(refused, Err(RecoverError::Nothing { .. })));
}

#[tokio::test]
async fn former_voter_does_not_campaign_until_its_log_includes_the_forced_recovery() {
    // In the case where no leader should be elected, wait three seconds, which is long enough for
    // several elections.
    for (era, leads, seconds) in [(0, true, 60), (1000, false, 3)] {
        let directory = tempfile::tempdir().unwrap();
        let standing = Standing {
            era,
            ..Standing::alone(&mut SmallRng::seed_from_u64(1))
        };
        let me = BTreeMap::from([(standing.number, Peer::default())]);
        let only = Membership::new(vec![BTreeSet::from([standing.number])], me);
        let mut history: Vec<_> = entries(0, 3).collect();
        history[2].payload = EntryPayload::Membership(only);
        let (mut log, _) = machine::open(&standing.log_in(directory.path())).unwrap();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        log.blocking_append(history).await.unwrap();
        drop(log);
        let consensus = Consensus::start(
            &standing,
            directory.path(),
            "",
            &peers(),
            &Default::default(),
        )
        .await
        .unwrap();
        let wait = consensus.raft.wait(Some(Duration::from_secs(seconds)));
        let elected = wait
            .current_leader(standing.number, "the node is elected")
            .await;
        assert_eq!(elected.is_ok(), leads);
    }
}
