//! Tests of the state that openraft loads after a restart.

use super::{entries, id, network, proposal};
use crate::raft::log::{LOG_FILE, Log};
use crate::raft::machine::{self, Machine, OpenError};
use crate::raft::{Peer, Raft, SNAPSHOT_EVERY_ENTRIES, TypeConfig, Vote};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine, StorageHelper};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::tempdir;
use vnode_ring::ClusterMap;

/// Writes a log of ten committed entries, takes snapshots after the fourth and the eighth, and
/// purges the first three.
async fn written(directory: &Path) {
    let (mut log, mut machine) = machine::open(directory).unwrap();
    log.blocking_append(entries(0, 10)).await.unwrap();
    for (from, to) in [(0, 4), (4, 8), (8, 10)] {
        machine.apply(entries(from, to)).await.unwrap();
        if to < 10 {
            let mut builder = machine.get_snapshot_builder().await;
            builder.build_snapshot().await.unwrap();
        }
    }
    log.purge(id(2)).await.unwrap();
    log.save_committed(Some(id(9))).await.unwrap();
}

/// Opens the Raft storage in `directory`, and returns the cluster map after openraft has reapplied
/// the entries that follow the snapshot.
async fn started(directory: &Path) -> Result<Arc<ClusterMap>, OpenError> {
    let (mut log, mut machine) = machine::open(directory)?;
    let maps = machine.maps();
    let mut storage = StorageHelper::<TypeConfig, Log, Machine>::new(&mut log, &mut machine);
    storage.get_initial_state().await.unwrap();
    let map = maps.borrow().clone();
    Ok(map.unwrap())
}

fn snapshots(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| !path.with_extension("").ends_with(LOG_FILE))
        .collect();
    paths.sort();
    paths
}

fn damage(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[30] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn cluster_map_is_rebuilt_from_the_newest_snapshot_and_later_log_entries() {
    let directory = tempdir().unwrap();
    written(directory.path()).await;
    assert_eq!(started(directory.path()).await.unwrap().epoch(), 10);
    // If the newest snapshot is damaged, the same map is rebuilt from the previous snapshot and
    // more log entries.
    damage(&snapshots(directory.path())[1]);
    assert_eq!(started(directory.path()).await.unwrap().epoch(), 10);
}

#[tokio::test]
async fn node_does_not_start_if_no_valid_snapshot_covers_the_purged_raft_log_entries() {
    let directory = tempdir().unwrap();
    written(directory.path()).await;
    for path in snapshots(directory.path()) {
        damage(&path);
    }
    let error = started(directory.path()).await.unwrap_err();
    assert!(matches!(error, OpenError::Snapshots(_)), "{error:?}");
}

#[tokio::test]
async fn node_does_not_start_if_its_raft_log_file_is_missing() {
    let directory = tempdir().unwrap();
    written(directory.path()).await;
    fs::remove_file(directory.path().join(LOG_FILE)).unwrap();
    let error = started(directory.path()).await.unwrap_err();
    assert!(matches!(error, OpenError::LogMissing { .. }), "{error:?}");
}

/// Runs Raft with several threads and the production settings, and then restarts it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_raft_voter_writes_snapshots_and_restarts_from_them() {
    let directory = tempdir().unwrap();
    let config = crate::raft::config("one").unwrap();
    let changes = SNAPSHOT_EVERY_ENTRIES + 20;
    for restart in 0..2 {
        let (log, machine) = machine::open(directory.path()).unwrap();
        let mut maps = machine.maps();
        let raft = Raft::new(1, config.clone(), network(), log, machine)
            .await
            .unwrap();
        if restart == 0 {
            raft.initialize(BTreeMap::from([(1, Peer::default())]))
                .await
                .unwrap();
            raft.wait(None)
                .current_leader(1, "the node is elected")
                .await
                .unwrap();
            for index in 0..changes {
                raft.client_write(proposal(index))
                    .await
                    .unwrap()
                    .data
                    .unwrap();
            }
            let wait = raft.wait(None);
            wait.metrics(|now| now.snapshot.is_some(), "a snapshot")
                .await
                .unwrap();
        }
        maps.wait_for(|map| map.as_ref().is_some_and(|map| map.epoch() == changes))
            .await
            .unwrap();
        raft.shutdown().await.unwrap();
    }
    assert_eq!(snapshots(directory.path()).len(), 1);
}

/// Openraft purges the log before the leader's snapshot is on disk. This test simulates a node that
/// stops between the purge and the snapshot write.
#[tokio::test]
async fn node_stopped_during_a_raft_snapshot_install_keeps_its_previous_state() {
    let directory = tempdir().unwrap();
    written(directory.path()).await;
    let (mut log, _) = machine::open(directory.path()).unwrap();
    log.purge(id(40)).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(40)));
    assert_eq!(started(directory.path()).await.unwrap().epoch(), 10);
}

/// Simulates a node that stops after storing a snapshot, before it writes anything else.
#[tokio::test]
async fn reopened_raft_log_continues_after_the_last_installed_snapshot() {
    let (from, to) = (tempdir().unwrap(), tempdir().unwrap());
    written(from.path()).await;
    let (mut log, _) = machine::open(to.path()).unwrap();
    log.blocking_append(entries(0, 2)).await.unwrap();
    let newest = snapshots(from.path()).pop().unwrap();
    fs::copy(&newest, to.path().join(newest.file_name().unwrap())).unwrap();
    let (mut log, _) = machine::open(to.path()).unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(7)));
    log.blocking_append(entries(8, 10)).await.unwrap();
    log.save_committed(Some(id(9))).await.unwrap();
    assert_eq!(started(to.path()).await.unwrap().epoch(), 10);
}

#[tokio::test]
async fn restarted_leader_resumes_without_an_election_only_if_it_is_the_sole_voter() {
    // Each case gives the old leader, the voters, and whether node 1's vote is expected to stay
    // committed.
    for (leader, voters, keeps) in [(1, &[1][..], true), (1, &[1, 2], false), (2, &[1, 2], true)] {
        let directory = tempdir().unwrap();
        let (mut log, _) = machine::open(directory.path()).unwrap();
        let vote = Vote::new_committed(1, leader);
        log.save_vote(&vote).await.unwrap();
        log.step_down(1, &voters.iter().copied().collect());
        let vote = log.read_vote().await.unwrap().unwrap();
        assert_eq!(vote.is_committed(), keeps, "{leader} among {voters:?}");
    }
}
