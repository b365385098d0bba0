//! Strong services in the cluster map: placement, terms and conversion.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};

use vnode_ring::service::{Adoption, Change, Deployment, Mode, ServiceEvent, Settings};
use vnode_ring::strong::{Group, MemberId, Proposal, Reconfiguration};
use vnode_ring::{
    Addresses, Card, ClusterId, ClusterMap, HashId, MapChange, MapError, MapEvent, NodeName,
    Release, RingSize,
};

/// A cluster with members numbered 1 to `count`, in which no partition transfer has begun.
fn cluster(count: u64) -> ClusterMap {
    let name = |number| NodeName::new(&format!("n{number}")).unwrap();
    let card = |number| Card {
        number,
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
    };
    let (size, hash) = (RingSize::new(64).unwrap(), HashId::V1);
    let mut map = ClusterMap::new(ClusterId([7; 16]), 3, size, hash, name(1), card(1), None);
    for number in 2..=count {
        let (node, card, location) = (name(number), card(number), None);
        map.apply(&MapEvent::JoinStaged {
            node,
            card,
            size,
            hash,
            location,
        })
        .unwrap();
    }
    if count > 1 {
        map.apply(&map.plan().unwrap().commit()).unwrap();
    }
    map
}

fn settings(mode: Mode, n: u32) -> Settings {
    Settings {
        n,
        r: 1,
        w: 1,
        mode,
        ..Settings::default()
    }
}

fn apply(map: &mut ClusterMap, event: ServiceEvent) -> Result<u64, MapError> {
    map.apply(&MapEvent::Service(Box::new(event)))
}

/// A cluster of `count` members with a service `s`. The service's settings are not pinned, so they
/// come from the nodes' command-line flags.
fn serving(count: u64, mode: Mode) -> ClusterMap {
    let release = Release {
        digest: "d".into(),
        version: "1".into(),
        schema_reads_from: 1,
        schema_writes: 1,
        schema_stores_from: 1,
        bytes: 1,
    };
    let deployment = Deployment {
        name: "s".into(),
        release,
        commands: BTreeSet::new(),
        settings: settings(mode, 3),
    };
    let (mut map, adoption) = (
        cluster(count),
        Adoption {
            deployment,
            generation: 0,
            pinned: false,
        },
    );
    apply(&mut map, ServiceEvent::Adopted(vec![adoption])).unwrap();
    map
}

fn first_group(map: &ClusterMap) -> Group {
    map.groups()
        .get("s")
        .unwrap()
        .all()
        .first()
        .unwrap()
        .clone()
}

/// Proposes `members` as the in-sync set of the first range, and returns the set that the range has
/// afterwards.
fn propose(map: &mut ClusterMap, term: u64, members: &[MemberId]) -> Vec<MemberId> {
    let change = Reconfiguration {
        term,
        members: members.into(),
        sealed: None,
    };
    let changes = vec![(map.ring().size().at(0), change)];
    map.apply(&MapEvent::Reconfigured(vec![Proposal {
        service: "s".into(),
        changes,
    }]))
    .unwrap();
    first_group(map).members
}

fn set_mode(map: &mut ClusterMap, mode: Mode) -> Result<u64, MapError> {
    let change = Change {
        mode: Some(mode),
        ..Change::default()
    };
    apply(map, ServiceEvent::Changed("s".into(), change))
}

#[test]
fn the_copies_of_every_range_are_on_distinct_nodes() {
    for count in 1..=7 {
        for wanted in cluster(count).placement(3) {
            let distinct = BTreeSet::from_iter(&wanted).len();
            assert_eq!(distinct, wanted.len());
            assert_eq!(u64::try_from(distinct), Ok(count.min(3)));
        }
    }
}

#[test]
fn strongly_consistent_ranges_move_off_a_dead_node_only_if_a_spare_node_exists() {
    for count in 3..=6 {
        let mut map = cluster(count);
        let before = map.placement(3);
        map.apply(&MapChange::MemberDead(2).into()).unwrap();
        for (old, new) in before.iter().zip(map.placement(3)) {
            assert_eq!(BTreeSet::from_iter(&new).len(), 3);
            assert!(old.iter().all(|id| *id == 2 || new.contains(id)));
            assert_eq!(new.contains(&2), count == 3);
        }
        map.apply(&MapChange::MemberAlive(2).into()).unwrap();
        assert_eq!(map.placement(3), before);
    }
}

#[test]
fn member_dead_and_alive_events_have_a_stable_encoding() {
    for (event, name) in [
        (MapChange::MemberDead(7), "\u{0}0007"),
        (MapChange::MemberAlive(7), "\u{0}0107"),
    ] {
        let carrier = ServiceEvent::UsesTasks(name.into());
        assert_eq!(MapEvent::from(event), MapEvent::Service(Box::new(carrier)));
    }
}

#[test]
fn in_sync_set_change_requires_the_current_term_enough_members_and_an_in_sync_primary() {
    let mut map = serving(4, Mode::Strong);
    assert_eq!(propose(&mut map, 0, &[1, 2, 3]), [1, 2, 3]);
    let term = first_group(&map).term;
    assert_eq!(propose(&mut map, 0, &[2, 3]), [1, 2, 3]);
    assert_eq!(propose(&mut map, term, &[2]), [1, 2, 3]);
    assert_eq!(propose(&mut map, term, &[4, 2]), [1, 2, 3]);
    assert_eq!(propose(&mut map, term, &[2, 3]), [2, 3]);
    assert!(first_group(&map).term > term);
}

#[test]
fn conversion_to_strong_consistency_ignores_a_stale_completion_event_and_is_irreversible() {
    let mut map = serving(1, Mode::Causal);
    let epoch = set_mode(&mut map, Mode::Strong).unwrap();
    let (converting, owners) = (map.clone(), map.owner_ids());
    apply(
        &mut map,
        ServiceEvent::Converted("s".into(), epoch - 1, owners.clone()),
    )
    .unwrap();
    assert!(map.groups().is_empty());
    apply(&mut map, ServiceEvent::Converted("s".into(), epoch, owners)).unwrap();
    assert_eq!(first_group(&map).members, [1]);

    set_mode(&mut map, Mode::Causal).unwrap_err();
    assert_eq!(map.undone_by(&converting).unwrap(), "a conversion of s");
}

#[test]
fn command_line_flags_cannot_lower_the_replica_count_of_a_strong_service() {
    let mut map = serving(3, Mode::Strong);
    apply(
        &mut map,
        ServiceEvent::FlagsChanged("s".into(), settings(Mode::Causal, 1)),
    )
    .unwrap();
    assert_eq!(
        map.services().get("s").unwrap().settings,
        settings(Mode::Strong, 3)
    );
}
