//! Properties of the cluster map: the effect of each event, and the invariants over random
//! histories.
#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use vnode_ring::map::MEMBERS_MAX;
use vnode_ring::{
    Addresses, Card, Change, ClusterId, ClusterMap, HashId, MapError, MapEvent, MemberStatus,
    NodeName, PartitionId, RingSize, Staged, TransferLimits,
};

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn size(partitions: u32) -> RingSize {
    RingSize::new(partitions).unwrap()
}

fn card(number: u64) -> Card {
    Card {
        number,
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
    }
}

/// Derives a member number from a node name.
fn number(name: &str) -> u64 {
    name.bytes()
        .fold(0, |sum, byte| sum * 256 + u64::from(byte))
}

fn single(partitions: u32) -> ClusterMap {
    let me = node("a");
    ClusterMap::new(
        ClusterId([7; 16]),
        3,
        size(partitions),
        HashId::V1,
        me,
        card(number("a")),
        None,
    )
}

fn join(map: &ClusterMap, name: &str) -> MapEvent {
    MapEvent::JoinStaged {
        node: node(name),
        card: card(number(name)),
        size: map.ring().size(),
        hash: map.ring().hash(),
        location: None,
    }
}

fn stage(name: &str, change: Change) -> MapEvent {
    MapEvent::ChangeStaged(Staged {
        node: node(name),
        change,
    })
}

fn commit(map: &mut ClusterMap) -> Result<u64, MapError> {
    let plan = map.plan()?;
    map.apply(&plan.commit())
}

/// Completes every transfer.
fn hand_over_all(map: &mut ClusterMap) {
    while let Some((&partition, transfer)) = map.transfers().iter().next() {
        let attempts = BTreeMap::from([(partition, transfer.attempt)]);
        map.apply(&MapEvent::HandedOver(attempts)).unwrap();
    }
}

/// A cluster of these nodes with no transfers in progress.
fn cluster(partitions: u32, names: &[&str]) -> ClusterMap {
    let mut map = single(partitions);
    for name in &names[1..] {
        map.apply(&join(&map, name)).unwrap();
    }
    if names.len() > 1 {
        commit(&mut map).unwrap();
    }
    hand_over_all(&mut map);
    map
}

fn statuses(map: &ClusterMap) -> String {
    let members = map.members().iter();
    let each: Vec<String> = members.map(|(n, m)| format!("{n} {}", m.status)).collect();
    each.join(", ")
}

#[test]
fn two_nodes_join_a_single_node_cluster_and_take_over_partitions() {
    for (partitions, shares) in [(64, [22, 21, 21]), (16, [6, 5, 5])] {
        let mut map = single(partitions);
        map.apply(&join(&map, "b")).unwrap();
        map.apply(&join(&map, "c")).unwrap();
        assert_eq!(statuses(&map), "a valid, b joining, c joining");
        assert_eq!(map.ring().nodes().len(), 1, "staging moves nothing");
        let plan = map.plan().unwrap();
        assert_eq!(plan.safety.nodes.bad.len(), 2);
        assert_eq!(plan.moves.len(), shares[1] + shares[2]);
        commit(&mut map).unwrap();
        assert_eq!(statuses(&map), "a valid, b valid, c valid");
        assert_eq!(map.ring().nodes().len(), 1, "a commit moves no data itself");
        hand_over_all(&mut map);
        for (name, share) in ["a", "b", "c"].into_iter().zip(shares) {
            assert_eq!(map.ring().partitions_of(&node(name)).count(), share);
        }
    }
}

#[test]
fn joins_beyond_the_member_limit_are_rejected() {
    let mut map = single(8);
    for number in 1..MEMBERS_MAX {
        map.apply(&join(&map, &format!("n{number}"))).unwrap();
    }
    let more = join(&map, "more");
    assert_eq!(map.apply(&more), Err(MapError::TooManyMembers));
    let again = join(&map, "n1");
    map.apply(&again).unwrap();
}

#[test]
fn a_repeated_join_is_idempotent_and_a_taken_name_is_refused() {
    let mut map = single(8);
    let epoch = map.apply(&join(&map, "b")).unwrap();
    assert_eq!(
        map.apply(&join(&map, "b")).unwrap(),
        epoch,
        "a repeated join is a no-op"
    );
    // The node was wiped and asks to join again.
    let again = MapEvent::JoinStaged {
        node: node("b"),
        card: card(99),
        size: size(8),
        hash: HashId::V1,
        location: None,
    };
    map.apply(&again).unwrap();
    assert_eq!(map.member(&node("b")).unwrap().card.number, 99);
    commit(&mut map).unwrap();
    let other = join(&map, "b");
    assert_eq!(
        map.apply(&other),
        Err(MapError::NameTaken { node: node("b") })
    );
    let smaller = MapEvent::JoinStaged {
        node: node("c"),
        card: card(1),
        size: size(16),
        hash: HashId::V1,
        location: None,
    };
    assert!(matches!(
        map.apply(&smaller),
        Err(MapError::OtherRing { .. })
    ));
}

#[test]
fn a_leaving_node_exits_only_after_handing_off_all_partitions() {
    let mut map = cluster(16, &["a", "b", "c", "d"]);
    map.apply(&stage("b", Change::Leave)).unwrap();
    let plan = map.plan().unwrap();
    assert!(plan.moves.iter().all(|m| m.to != node("b") && !m.lossy));
    commit(&mut map).unwrap();
    assert_eq!(
        map.member(&node("b")).unwrap().status,
        MemberStatus::Leaving
    );
    assert!(
        map.apply(&MapEvent::Left(node("b"))).is_err(),
        "a node that still owns partitions cannot leave"
    );
    hand_over_all(&mut map);
    assert_eq!(
        map.member(&node("b")).unwrap().status,
        MemberStatus::Exiting
    );
    map.apply(&MapEvent::Left(node("b"))).unwrap();
    assert_eq!(statuses(&map), "a valid, c valid, d valid");
}

#[test]
fn a_replacement_takes_exactly_the_replaced_nodes_partitions() {
    for forced in [false, true] {
        let mut map = cluster(16, &["a", "b", "c"]);
        let before: Vec<PartitionId> = map.ring().partitions_of(&node("b")).collect();
        map.apply(&join(&map, "d")).unwrap();
        let by = node("d");
        let change = match forced {
            false => Change::Replace { by },
            true => Change::ForceReplace { by },
        };
        map.apply(&stage("b", change)).unwrap();
        let plan = map.plan().unwrap();
        assert_eq!(plan.moves.len(), before.len());
        assert!(plan.moves.iter().all(|m| m.lossy == forced));
        commit(&mut map).unwrap();
        assert_eq!(map.transfers().is_empty(), forced);
        hand_over_all(&mut map);
        let after: Vec<PartitionId> = map.ring().partitions_of(&node("d")).collect();
        assert_eq!(after, before);
        let left = if forced { "" } else { "b exiting, " };
        assert_eq!(statuses(&map), format!("a valid, {left}c valid, d valid"));
    }
}

#[test]
fn replacement_of_a_leaving_node_gets_a_fair_share_of_the_ring() {
    let mut map = cluster(16, &["a", "b", "c"]);
    map.apply(&stage("c", Change::Leave)).unwrap();
    commit(&mut map).unwrap();
    map.apply(&join(&map, "d")).unwrap();
    map.apply(&stage("c", Change::ForceReplace { by: node("d") }))
        .unwrap();
    commit(&mut map).unwrap();
    hand_over_all(&mut map);
    let share = map.ring().partitions_of(&node("d")).count();
    assert!((5..=6).contains(&share), "{share} of 16");
}

#[test]
fn invalid_membership_changes_are_rejected_and_leave_the_cluster_map_unchanged() {
    let mut map = cluster(16, &["a", "b", "c"]);
    map.apply(&join(&map, "d")).unwrap();
    map.apply(&join(&map, "e")).unwrap();
    let replace = |by: &str| Change::Replace { by: node(by) };
    map.apply(&stage("a", replace("d"))).unwrap();
    let before = map.clone();
    let long = "x".repeat(129);
    let table = [
        (stage("x", Change::Leave), "x is not a member"),
        (stage("b", replace("x")), "x is not a member"),
        (stage("b", replace("c")), "c is valid; only a joining node"),
        (stage("b", replace("d")), "d already replaces a"),
        (stage("d", replace("e")), "d is joining"),
        (stage("d", Change::ForceRemove), "d is joining"),
        (stage("b", Change::Join), "b is valid"),
        (
            stage("b", Change::Location(Some(String::new()))),
            "a location must have",
        ),
        (
            stage("b", Change::Location(Some(long))),
            "a location must have",
        ),
        (MapEvent::Left(node("b")), "b is valid"),
        (MapEvent::MarkedDown(node("d")), "d is joining"),
    ];
    for (event, expected) in table {
        let error = map.apply(&event).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(map, before, "{error}");
    }
}

#[test]
fn cluster_plan_becomes_stale_after_another_join_but_not_after_an_address_change() {
    let mut map = cluster(16, &["a", "b"]);
    assert_eq!(map.plan().unwrap_err(), MapError::NothingStaged);
    map.apply(&join(&map, "c")).unwrap();
    let seen = map.plan().unwrap();
    // A changed address does not affect the plan.
    let moved = MapEvent::Returned {
        node: node("b"),
        card: Card {
            addresses: Addresses {
                peer: "elsewhere:1".into(),
                ..Addresses::default()
            },
            ..card(number("b"))
        },
    };
    map.apply(&moved).unwrap();
    assert_eq!(map.plan().unwrap().id, seen.id);
    map.apply(&join(&map, "d")).unwrap();
    let current = map.plan().unwrap().id;
    let refused = map.apply(&seen.commit()).unwrap_err();
    assert_eq!(
        refused,
        MapError::StalePlan {
            found: seen.id,
            current
        }
    );
    map.apply(&MapEvent::StagedCleared).unwrap();
    assert_eq!(statuses(&map), "a valid, b valid");
}

#[test]
fn leave_request_cancels_a_pending_join_immediately() {
    let mut map = cluster(16, &["a", "b"]);
    for joiner in ["c", "d"] {
        map.apply(&join(&map, joiner)).unwrap();
    }
    let by = node("c");
    map.apply(&stage("b", Change::Replace { by })).unwrap();
    map.apply(&stage("c", Change::Leave)).unwrap();
    assert_eq!(statuses(&map), "a valid, b valid, d joining");
    let staged: Vec<Change> = map.staged().into_iter().map(|one| one.change).collect();
    assert_eq!(staged, [Change::Join], "the replacement is cancelled too");
    assert_eq!(
        map.apply(&stage("c", Change::Leave)),
        Err(MapError::NotMember { node: node("c") })
    );
}

#[test]
fn the_last_node_that_owns_partitions_cannot_leave_or_be_marked_down() {
    let mut map = single(8);
    map.apply(&stage("a", Change::Leave)).unwrap();
    let alone = MapError::OnlyMember { node: node("a") };
    assert_eq!(map.plan().unwrap_err(), MapError::NobodyLeft);
    assert_eq!(map.apply(&MapEvent::MarkedDown(node("a"))), Err(alone));
    // The only owner can leave if a joining node takes over its partitions.
    map.apply(&join(&map, "b")).unwrap();
    commit(&mut map).unwrap();
    hand_over_all(&mut map);
    assert_eq!(statuses(&map), "a exiting, b valid");
}

#[test]
fn member_marked_down_regains_the_valid_status_when_it_reconnects() {
    let mut map = cluster(16, &["a", "b", "c"]);
    let owned = map.ring().partitions_of(&node("b")).count();
    map.apply(&MapEvent::MarkedDown(node("b"))).unwrap();
    assert_eq!(map.member(&node("b")).unwrap().status, MemberStatus::Down);
    assert_eq!(map.ring().partitions_of(&node("b")).count(), owned);
    let stranger = MapEvent::Returned {
        node: node("b"),
        card: card(1),
    };
    assert!(
        map.apply(&stranger).is_err(),
        "same name but another member number"
    );
    let back = MapEvent::Returned {
        node: node("b"),
        card: card(number("b")),
    };
    map.apply(&back).unwrap();
    assert_eq!(map.member(&node("b")).unwrap().status, MemberStatus::Valid);
}

#[test]
fn a_leaving_node_can_be_force_removed_but_cannot_be_marked_down() {
    let mut map = cluster(16, &["a", "b", "c"]);
    map.apply(&stage("b", Change::Leave)).unwrap();
    commit(&mut map).unwrap();
    let refused = map.apply(&MapEvent::MarkedDown(node("b"))).unwrap_err();
    assert!(refused.to_string().contains("force-remove"), "{refused}");
    map.apply(&stage("b", Change::ForceRemove)).unwrap();
    commit(&mut map).unwrap();
    assert_eq!(statuses(&map), "a valid, c valid");
}

#[test]
fn an_abandoned_transfer_attempt_cannot_complete() {
    let mut map = cluster(8, &["a"]);
    map.apply(&join(&map, "b")).unwrap();
    commit(&mut map).unwrap();
    let (&partition, transfer) = map.transfers().iter().next().unwrap();
    let attempt = transfer.attempt;
    let attempts = BTreeMap::from([(partition, attempt)]);
    let epoch = map
        .apply(&MapEvent::TransfersRenewed(attempts.clone()))
        .unwrap();
    let gone = Err(MapError::NoTransfer { partition, attempt });
    assert_eq!(map.apply(&MapEvent::HandedOver(attempts.clone())), gone);
    assert_eq!(map.apply(&MapEvent::TransfersRenewed(attempts)), Ok(epoch));
}

#[test]
fn node_transfer_limits_override_cluster_limits() {
    let mut map = cluster(16, &["a", "b"]);
    let epoch = map.epoch();
    let limits = TransferLimits {
        out_max: Some(4),
        bytes_per_second: Some(1 << 20),
        ..TransferLimits::default()
    };
    let event = MapEvent::TransfersLimited(limits);
    assert_eq!(map.apply(&event), Ok(epoch + 1));
    assert_eq!(
        map.apply(&event),
        Ok(epoch + 1),
        "repeating the event is a no-op"
    );
    assert_eq!(map.transfer_limits(), limits);
    let own = TransferLimits {
        out_max: Some(1),
        in_max: Some(3),
        ..TransferLimits::default()
    };
    let both = own.or(limits);
    assert_eq!((both.out_max, both.in_max), (Some(1), Some(3)));
    assert_eq!(both.bytes_per_second, Some(1 << 20));
    let paused = TransferLimits {
        paused: true,
        ..TransferLimits::default()
    };
    assert!(own.or(paused).paused && paused.or(own).paused && !both.paused);
}

/// Builds an arbitrary event: `kind` selects its type, and the other numbers its arguments.
fn event(map: &ClusterMap, kind: u8, which: usize, other: usize) -> MapEvent {
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let name = names[which % names.len()];
    let by = node(names[other % names.len()]);
    let transfer = map
        .transfers()
        .iter()
        .nth(which % map.transfers().len().max(1));
    let (partition, attempt) =
        transfer.map_or((PartitionId::from_id(0), 0), |(p, t)| (*p, t.attempt));
    match kind {
        0..=2 => join(map, name),
        3 => stage(name, Change::Leave),
        4 => stage(name, Change::Replace { by }),
        5 => stage(name, Change::ForceReplace { by }),
        6 => stage(name, Change::ForceRemove),
        7 => stage(
            name,
            Change::Location((other > 3).then(|| format!("rack {}", other % 3))),
        ),
        8 => stage(name, Change::Weight([0, 50, 100, 200][other % 4])),
        9 => MapEvent::StagedCleared,
        10..=13 => match map.plan() {
            Ok(plan) => plan.commit(),
            Err(_) => MapEvent::StagedCleared,
        },
        14 => MapEvent::MarkedDown(node(name)),
        15 => MapEvent::Returned {
            node: node(name),
            card: card(number(name)),
        },
        16 => MapEvent::TransfersLimited(TransferLimits {
            out_max: u16::try_from(other).ok(),
            ..TransferLimits::default()
        }),
        17 => MapEvent::Left(node(name)),
        18 => MapEvent::TransfersRenewed(BTreeMap::from([(partition, attempt)])),
        _ => MapEvent::HandedOver(BTreeMap::from([(partition, attempt)])),
    }
}

/// Asserts the invariants that relate the cluster map before an event to the map after it.
fn check_step(
    before: &ClusterMap,
    event: &MapEvent,
    outcome: &Result<u64, MapError>,
    after: &ClusterMap,
) {
    let config = bincode::config::standard();
    let bytes = bincode::serde::encode_to_vec(after, config).unwrap();
    let (read, _): (ClusterMap, usize) = bincode::serde::decode_from_slice(&bytes, config).unwrap();
    assert_eq!(
        &read, after,
        "the map must pass validation and round-trip through its encoding"
    );
    match outcome {
        Err(_) => assert_eq!(before, after, "a rejected event changes nothing"),
        Ok(epoch) => assert_eq!(*epoch, after.epoch()),
    }
    assert_eq!(after.epoch() > before.epoch(), after != before);
    for (node, member) in before.members() {
        match after.members().get(node) {
            Some(now) if now.status != member.status => {
                // A node that owns no partitions changes from `Valid` to `Exiting` in a single
                // commit, so its `Leaving` status is never visible.
                let through =
                    (member.status, now.status) == (MemberStatus::Valid, MemberStatus::Exiting);
                assert!(through || member.status.may_become(now.status), "{event:?}");
            }
            Some(_) => {}
            None => assert!(
                matches!(event, MapEvent::PlanCommitted { .. } | MapEvent::Left(_))
                    || member.status == MemberStatus::Joining
            ),
        }
    }
    let changed: Vec<PartitionId> = after
        .ring()
        .size()
        .partitions()
        .filter(|p| before.ring().owner(*p) != after.ring().owner(*p))
        .collect();
    match event {
        MapEvent::HandedOver(attempts) => assert!(changed.iter().all(|p| attempts.contains_key(p))),
        MapEvent::PlanCommitted { .. } => {
            let alive = |p: &PartitionId| after.members().contains_key(before.ring().owner(*p));
            assert!(
                !changed.iter().any(alive),
                "a commit must not take a partition from a remaining member without a transfer"
            );
        }
        _ => assert!(changed.is_empty()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Any sequence of events keeps the map's invariants, and every leave eventually completes.
    #[test]
    fn any_event_sequence_keeps_the_cluster_map_invariants(
        steps in prop::collection::vec((0_u8..26, 0_usize..16, 0_usize..16), 1..80),
    ) {
        let mut map = single(16);
        for (kind, which, other) in steps {
            let event = event(&map, kind, which, other);
            let before = map.clone();
            let outcome = map.apply(&event);
            check_step(&before, &event, &outcome, &map);
            let mut replayed = before;
            prop_assert_eq!(replayed.apply(&event), outcome, "applying an event is deterministic");
            prop_assert_eq!(&replayed, &map);
        }
        hand_over_all(&mut map);
        prop_assert!(map.members().values().all(|member| member.status != MemberStatus::Leaving));
    }

    /// After a commit and all its transfers, the owners are those that the plan showed.
    #[test]
    fn a_committed_plan_results_in_the_planned_owners(
        steps in prop::collection::vec((0_u8..26, 0_usize..16, 0_usize..16), 1..40),
    ) {
        let mut map = single(16);
        for (kind, which, other) in steps {
            let event = event(&map, kind, which, other);
            let _ = map.apply(&event);
        }
        if let Ok(plan) = map.plan() {
            let future = plan.after.future_owners();
            for step in &plan.moves {
                prop_assert_eq!(map.ring().owner(step.partition), &step.from);
                prop_assert_eq!(&future[usize::from(step.partition.number())], &step.to);
            }
            commit(&mut map).unwrap();
            hand_over_all(&mut map);
            prop_assert_eq!(map.ring().owners(), future.as_slice());
            prop_assert!(map.ring().nodes().iter().all(|owner| map.members().contains_key(owner)));
        }
    }
}

#[test]
fn a_member_that_rejoins_after_losing_its_data_keeps_its_partitions_and_fences_its_old_id() {
    let mut map = cluster(8, &["a", "b"]);
    map.apply(&join(&map, "c")).unwrap();
    commit(&mut map).unwrap();
    let before = map.clone();
    let replace_by = |new| MapEvent::Replaced {
        node: node("b"),
        old_number: number("b"),
        card: card(new),
    };
    map.apply(&replace_by(1)).unwrap();
    assert_eq!(map.ring().owners(), before.ring().owners());
    assert_eq!(map.future_owners(), before.future_owners());

    let taken = Err(MapError::NameTaken { node: node("b") });
    assert_eq!(map.apply(&replace_by(2)), taken);
    assert_eq!(map.apply(&join(&map, "b")), taken);
    for (&partition, transfer) in before.transfers() {
        let offer = MapEvent::HandedOver(BTreeMap::from([(partition, transfer.attempt)]));
        let involves_b = before.ring().is_owner(&node("b"), partition) || transfer.to == node("b");
        assert_eq!(map.apply(&offer).is_err(), involves_b, "{partition}");
    }
}
