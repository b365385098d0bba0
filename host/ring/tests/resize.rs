//! Properties of a ring resize: the old ring stays in use until the new one takes over, an abort
//! restores the old owners, and every key stays on its nodes.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use vnode_ring::{
    Addresses, Card, Change, ClusterId, ClusterMap, HashId, MapError, MapEvent, MemberStatus,
    NodeName, PartitionId, Resize, ResizeError, ResizeEvent, ResizeStage, Ring, RingSize, Staged,
};

const N: u16 = 3;

fn node(number: usize) -> NodeName {
    NodeName::new(&format!("n{number}")).unwrap()
}

fn card(number: usize) -> Card {
    Card {
        number: number as u64,
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
    }
}

/// A cluster with no transfers in progress.
fn cluster(nodes: usize, partitions: u32) -> ClusterMap {
    let size = RingSize::new(partitions).unwrap();
    let cluster = ClusterId([7; 16]);
    let mut map = ClusterMap::new(cluster, N, size, HashId::V1, node(0), card(0), None);
    for number in 1..nodes {
        let event = MapEvent::JoinStaged {
            node: node(number),
            card: card(number),
            size: map.ring().size(),
            hash: map.ring().hash(),
            location: None,
        };
        map.apply(&event).unwrap();
    }
    if nodes > 1 {
        commit(&mut map);
    }
    move_all(&mut map);
    map
}

fn commit(map: &mut ClusterMap) {
    let plan = map.plan().unwrap();
    map.apply(&plan.commit()).unwrap();
}

/// Completes up to `count` transfers.
fn move_some(map: &mut ClusterMap, count: usize) {
    let moves = map.transfers().iter().take(count);
    let moves = moves.map(|(partition, one)| (*partition, one.attempt));
    let moves = MapEvent::HandedOver(moves.collect());
    map.apply(&moves).unwrap();
}

fn move_all(map: &mut ClusterMap) {
    move_some(map, usize::MAX);
    assert!(map.transfers().is_empty());
}

fn stage(map: &mut ClusterMap, partitions: u16) -> Result<u64, MapError> {
    let change = Change::Resize { partitions, n: N };
    let node = node(0);
    map.apply(&MapEvent::ChangeStaged(Staged { node, change }))
}

fn begin(map: &mut ClusterMap, partitions: u16) -> u64 {
    stage(map, partitions).unwrap();
    commit(map);
    map.resize().unwrap().id
}

fn apply_event(map: &mut ClusterMap, event: ResizeEvent) -> Result<u64, MapError> {
    map.apply(&MapEvent::Resize(event))
}

fn fill(map: &mut ClusterMap, id: u64) {
    for node in map.members().keys().cloned().collect::<Vec<_>>() {
        apply_event(map, ResizeEvent::Filled { id, node }).unwrap();
    }
}

fn clean(map: &mut ClusterMap, id: u64) {
    for node in map.members().keys().cloned().collect::<Vec<_>>() {
        apply_event(map, ResizeEvent::Cleaned { id, node }).unwrap();
    }
    assert_eq!(map.resize(), None);
}

/// The sorted list of nodes that replicate keys with the given hash.
fn holders(ring: &Ring, hash: u64) -> Vec<NodeName> {
    let size = ring.size();
    let range = size.range_of(hash);
    let list = (0..N).map(|steps| ring.owner(size.after(range, steps)).clone());
    let mut list: Vec<_> = list.collect();
    list.sort();
    list
}

fn hashes() -> impl Iterator<Item = u64> {
    (0..256).map(|part| part << 56 | 0x1234_5678)
}

fn refusal(error: MapError) -> ResizeError {
    match error {
        MapError::Resize(error) => error,
        other => panic!("{other}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any cluster, the switch from the old ring to the new one moves no key between nodes. The
    /// final ring spreads replicas over nodes as well as a newly created ring of that size.
    #[test]
    fn switching_to_a_resized_ring_moves_no_key_between_nodes(
        nodes in 1_usize..7,
        bits in 4_u32..7,
        halves in any::<bool>(),
    ) {
        let mut map = cluster(nodes, 1 << bits);
        let from = map.ring().size();
        let to = if halves { from.get() / 2 } else { from.get() * 2 };
        let id = begin(&mut map, to);
        let planned = map.resize().unwrap().owners.clone();
        prop_assert_eq!(map.ring().size(), from);
        prop_assert_eq!(map.flips(), None);
        while !map.transfers().is_empty() {
            prop_assert!(halves, "nothing moves before a ring doubles");
            let early = apply_event(&mut map, ResizeEvent::Flipped { id });
            prop_assert!(early.is_err());
            move_some(&mut map, 1);
            prop_assert_eq!(map.ring().size(), from);
        }
        fill(&mut map, id);
        let before = map.ring().clone();
        prop_assert_eq!(map.flips().map(|one| one.id), Some(id));
        apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
        prop_assert_eq!(map.ring().size().get(), to);
        for hash in hashes() {
            prop_assert_eq!(holders(&before, hash), holders(map.ring(), hash));
        }
        clean(&mut map, id);
        move_all(&mut map);
        prop_assert_eq!(map.ring().owners(), planned.as_slice());
        let fresh = cluster(nodes, u32::from(to));
        let bad = |map: &ClusterMap| {
            let safety = vnode_ring::safety(map.ring().owners(), &map.claimers(), N).unwrap();
            safety.nodes.bad.len()
        };
        prop_assert!(bad(&map) <= bad(&fresh));
    }

    /// If a resize is aborted at any point before the new ring takes over, ordinary transfers
    /// restore the old owners.
    #[test]
    fn an_aborted_resize_restores_the_previous_owners(
        nodes in 1_usize..7,
        halves in any::<bool>(),
        moved in 0_usize..12,
        filled in 0_usize..7,
    ) {
        let mut map = cluster(nodes, 32);
        let before = map.ring().owners().to_vec();
        let id = begin(&mut map, if halves { 16 } else { 64 });
        move_some(&mut map, moved);
        for number in 0..filled.min(nodes) {
            apply_event(&mut map, ResizeEvent::Filled { id, node: node(number) }).unwrap();
        }
        stage(&mut map, 32).unwrap();
        let plan = map.plan().unwrap();
        prop_assert_eq!(plan.after.future_owners(), before.clone());
        commit(&mut map);
        prop_assert!(!map.resize().unwrap().is_filling());
        clean(&mut map, id);
        move_all(&mut map);
        prop_assert_eq!(map.ring().owners(), before.as_slice());
        prop_assert_eq!(map.ring().size().get(), 32);
        prop_assert!(stage(&mut map, 64).is_ok(), "a resize can start again after an abort");
    }
}

#[test]
fn doubling_then_halving_the_ring_yields_new_partition_ids() {
    let mut map = cluster(3, 16);
    let first = map.ring().size();
    for to in [32, 16] {
        let id = begin(&mut map, to);
        move_all(&mut map);
        fill(&mut map, id);
        apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
        clean(&mut map, id);
        move_all(&mut map);
    }
    let again = map.ring().size();
    assert_eq!(again.get(), first.get());
    assert!(again.partitions().all(|one| !first.contains(one)));
}

#[test]
fn invalid_resizes_are_rejected_with_clear_messages() {
    let mut map = cluster(3, 16);
    let mut staged = |partitions, n| {
        let change = Change::Resize { partitions, n };
        let node = node(0);
        let error = map.apply(&MapEvent::ChangeStaged(Staged { node, change }));
        refusal(error.unwrap_err()).to_string()
    };
    let table = [
        (16, 3, "the ring already has 16 partitions"),
        (24, 3, "ring size 24 is not a power of two from 8 to 4096"),
        (
            64,
            3,
            "cannot resize the ring from 16 to 64 partitions; one resize can only double or halve \
             the ring, so resize in several steps",
        ),
        (
            32,
            2,
            "cannot resize the ring with n=2; the replica count must be odd and must not exceed \
             the old or the new ring size",
        ),
    ];
    for (partitions, n, message) in table {
        assert_eq!(staged(partitions, n), message);
    }
}

#[test]
fn membership_changes_are_rejected_during_a_resize() {
    let mut map = cluster(3, 16);
    let leaves = |number| {
        MapEvent::ChangeStaged(Staged {
            node: node(number),
            change: Change::Leave,
        })
    };
    map.apply(&leaves(2)).unwrap();
    stage(&mut map, 32).unwrap();
    assert_eq!(refusal(map.plan().unwrap_err()), ResizeError::Alone);
    map.apply(&MapEvent::StagedCleared).unwrap();
    let id = begin(&mut map, 32);
    let joins = MapEvent::JoinStaged {
        node: node(9),
        card: card(9),
        size: map.ring().size(),
        hash: map.ring().hash(),
        location: None,
    };
    assert!(matches!(
        refusal(map.apply(&joins).unwrap_err()),
        ResizeError::Filling { .. }
    ));
    assert!(matches!(
        refusal(map.apply(&leaves(2)).unwrap_err()),
        ResizeError::Filling { .. }
    ));
    fill(&mut map, id);
    apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
    assert!(matches!(
        refusal(stage(&mut map, 16).unwrap_err()),
        ResizeError::Cleaning { .. }
    ));
}

#[test]
fn resize_does_not_wait_for_a_down_member_which_cleans_up_when_it_returns() {
    let mut map = cluster(3, 16);
    let id = begin(&mut map, 32);
    for number in [0, 1] {
        let node = node(number);
        apply_event(&mut map, ResizeEvent::Filled { id, node }).unwrap();
    }
    let error = apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap_err();
    assert_eq!(refusal(error), ResizeError::NotFilled { node: node(2) });
    map.apply(&MapEvent::MarkedDown(node(2))).unwrap();
    apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
    for number in [0, 1] {
        let node = node(number);
        apply_event(&mut map, ResizeEvent::Cleaned { id, node }).unwrap();
    }
    let left: Vec<NodeName> = match &map.resize().unwrap().stage {
        ResizeStage::Cleaning { left } => left.iter().cloned().collect(),
        other => panic!("{other:?}"),
    };
    assert_eq!(left, [node(2)]);
    let mut gone = map.clone();
    let card = card(2);
    let node = node(2);
    map.apply(&MapEvent::Returned {
        node: node.clone(),
        card,
    })
    .unwrap();
    assert_eq!(map.members()[&node].status, MemberStatus::Valid);
    apply_event(
        &mut map,
        ResizeEvent::Cleaned {
            id,
            node: node.clone(),
        },
    )
    .unwrap();
    assert_eq!(map.resize(), None);
    // Force-removing a member that never returns also completes the cleanup.
    let change = Change::ForceRemove;
    gone.apply(&MapEvent::ChangeStaged(Staged { node, change }))
        .unwrap();
    commit(&mut gone);
    assert_eq!(gone.resize(), None);
}

#[test]
fn a_new_node_can_join_a_ring_that_was_resized_back_to_its_original_size() {
    let mut map = cluster(1, 16);
    let (fresh, hash) = (map.ring().size(), map.ring().hash());
    for partitions in [32, 16] {
        let id = begin(&mut map, partitions);
        move_all(&mut map);
        fill(&mut map, id);
        apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
        clean(&mut map, id);
        move_all(&mut map);
    }
    assert_ne!(map.ring().size(), fresh, "the ring generation must differ");
    let join = |node, size| MapEvent::JoinStaged {
        node,
        card: card(1),
        size,
        hash,
        location: None,
    };
    let larger = RingSize::new(32).unwrap();
    let refused = map.apply(&join(node(1), larger));
    assert!(matches!(refused, Err(MapError::OtherRing { .. })));
    map.apply(&join(node(1), fresh)).unwrap();
    commit(&mut map);
    move_all(&mut map);
    assert!(map.ring().partitions_of(&node(1)).count() > 0);
}

#[test]
fn resize_events_with_the_wrong_id_or_for_the_wrong_stage_are_rejected() {
    let mut map = cluster(1, 16);
    let id = begin(&mut map, 32);
    let old = id - 1;
    let node = node(0);
    for event in [
        ResizeEvent::Filled {
            id: old,
            node: node.clone(),
        },
        ResizeEvent::Flipped { id: old },
        ResizeEvent::Cleaned {
            id: old,
            node: node.clone(),
        },
        ResizeEvent::Cleaned { id, node },
    ] {
        let error = apply_event(&mut map, event).unwrap_err();
        assert_eq!(refusal(error), ResizeError::None);
    }
    assert!(map.resize().is_some_and(Resize::is_filling));
    assert!(map.ring().size().contains(PartitionId::from_id(15)));
}

#[test]
fn node_rejects_a_recovered_cluster_map_that_would_undo_resize_progress() {
    let mut map = cluster(3, 16);
    let before = map.clone();
    let id = begin(&mut map, 32);
    let filling = map.clone();
    fill(&mut map, id);
    apply_event(&mut map, ResizeEvent::Flipped { id }).unwrap();
    let history = [before, filling, map];
    for (ours, known) in history.iter().enumerate() {
        for (theirs, recovered) in history.iter().enumerate() {
            assert_eq!(known.undone_by(recovered).is_some(), theirs < ours);
        }
    }
}
