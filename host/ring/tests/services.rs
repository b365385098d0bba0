//! Tests of the service entries in the cluster map, and of the decisions that a guarded rollout
//! makes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};

use bincode::config::standard;
use bincode::serde::{decode_from_slice, encode_to_vec};
use proptest::prelude::*;
use vnode_ring::rollout::guard::{Cause, Distance, Probe, diagnose};
use vnode_ring::service::{
    Adoption, Change, Deployment, Restoration, ServiceError, ServiceEvent, Settings, State,
    storage_name,
};
use vnode_ring::{
    Addresses, Card, ClusterId, ClusterMap, HashId, MapError, MapEvent, NodeName, Release, RingSize,
};

const NAMES: [&str; 3] = ["a", "b", "c"];
const COMMANDS: [&str; 3] = ["GET", "SET", "DEL"];

fn empty() -> ClusterMap {
    let card = Card {
        number: 1,
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
    };
    let (size, node) = (RingSize::new(8).unwrap(), NodeName::new("n").unwrap());
    ClusterMap::new(ClusterId([7; 16]), 3, size, HashId::V1, node, card, None)
}

fn deployment(name: &str, commands: &[&str], schema: u32) -> Deployment {
    Deployment {
        name: name.into(),
        release: Release {
            digest: format!("{name}{schema}"),
            version: "1".into(),
            schema_reads_from: schema,
            schema_writes: schema,
            schema_stores_from: schema,
            bytes: 1,
        },
        commands: commands.iter().map(|&command| command.into()).collect(),
        settings: Settings {
            n: 3,
            r: 2,
            w: 2,
            ..Settings::default()
        },
    }
}

fn adopted(deployment: Deployment) -> ServiceEvent {
    ServiceEvent::Adopted(vec![Adoption {
        deployment,
        generation: 0,
        pinned: false,
    }])
}

fn apply(map: &mut ClusterMap, event: ServiceEvent) -> Result<(), MapError> {
    map.apply(&MapEvent::Service(Box::new(event))).map(drop)
}

fn event() -> impl Strategy<Value = ServiceEvent> {
    let name = || prop::sample::select(&NAMES[..]);
    let new = move || {
        (name(), prop::sample::subsequence(&COMMANDS[..], 1..=3))
            .prop_map(|(name, commands)| deployment(name, &commands, 1))
    };
    let change = (0..10_u32).prop_map(|n| Change {
        n: Some(n),
        ..Change::default()
    });
    prop_oneof![
        new().prop_map(ServiceEvent::Deployed),
        new().prop_map(adopted),
        (name(), change).prop_map(|(name, change)| ServiceEvent::Changed(name.into(), change)),
        name().prop_map(|name| ServiceEvent::Removed(name.into())),
        name().prop_map(|name| ServiceEvent::Purged(name.into())),
    ]
}

proptest! {
    #[test]
    fn a_service_never_takes_the_id_or_rows_or_command_names_of_another_service(events in prop::collection::vec(event(), 1..40)) {
        let (mut map, mut purged) = (empty(), BTreeSet::new());
        for event in events {
            let before = map.clone();
            if apply(&mut map, event).is_err() {
                prop_assert_eq!(&map, &before);
            }
            let (old, new) = (before.services(), map.services());
            for (command, owner) in old.short_names() {
                let serves = new.get(owner).unwrap().state == State::Serving;
                prop_assert_eq!(new.short_names().get(command).copied(), serves.then_some(owner));
            }
            for (name, was) in old.hosted() {
                let is = new.get(name).unwrap();
                match is.is_hosted() {
                    true => prop_assert_eq!((is.id, is.generation), (was.id, was.generation)),
                    false => drop(purged.insert(storage_name(name, was.generation))),
                }
            }
            prop_assert!(purged.iter().all(|stored| new.stored_as(stored).is_none()));
            let bytes = encode_to_vec(&map, standard()).unwrap();
prop_assert_eq!(decode_from_slice(&bytes, standard()).unwrap(), (map.clone(), bytes.len()));
        }
    }
}

#[test]
fn starting_a_node_with_a_removed_or_purged_service_does_not_redeploy_the_service() {
    for remove in [ServiceEvent::Removed, ServiceEvent::Purged] {
        let (mut map, adopt) = (empty(), adopted(deployment("a", &["GET"], 1)));
        apply(&mut map, adopt.clone()).unwrap();
        apply(&mut map, remove("a".into())).unwrap();
        let removed = map.services().clone();
        apply(&mut map, adopt).unwrap();
        assert_eq!(*map.services(), removed);
    }
}

#[test]
fn redeploying_a_removed_service_requires_a_guest_that_can_read_its_rows() {
    let (mut map, deploy) = (empty(), |schema| {
        ServiceEvent::Deployed(deployment("a", &["GET"], schema))
    });
    apply(&mut map, deploy(2)).unwrap();
    apply(&mut map, ServiceEvent::Removed("a".into())).unwrap();
    for schema in [1, 3] {
        assert!(matches!(
            apply(&mut map, deploy(schema)),
            Err(MapError::Service(ServiceError::Unreadable { .. }))
        ));
    }
    apply(&mut map, ServiceEvent::Purged("a".into())).unwrap();
    apply(&mut map, deploy(1)).unwrap();
}

#[test]
fn a_majority_quorum_stays_a_majority_when_n_changes() {
    let quorums = |(r, w), n| {
        let old = Settings {
            n: 3,
            r,
            w,
            ..Settings::default()
        };
        let new = old
            .changed(&Change {
                n: Some(n),
                ..Change::default()
            })
            .unwrap();
        (new.r, new.w)
    };
    assert_eq!(quorums((2, 2), 5), (3, 3));
    assert_eq!(quorums((1, 3), 2), (1, 2));
}

#[test]
fn rollout_tolerates_differing_results_only_if_the_old_guest_version_is_nondeterministic() {
    let distance = |a: &&str, b: &&str| match (a == b, a.chars().rev().eq(b.chars())) {
        (true, _) => Distance::Same,
        (false, true) => Distance::Reordered,
        (false, false) => Distance::Different,
    };
    // `new` is the new version's result. If `unordered` is set, the order of the old version's
    // result depends on the hash seed.
    let cause = |new: &'static str, unordered: bool| {
        diagnose((&"ab", &new), distance, |probe: Probe| {
            Some(match (probe.new, unordered && probe.hash_seed % 2 == 1) {
                (true, _) => new,
                (false, true) => "ba",
                (false, false) => "ab",
            })
        })
    };
    assert_eq!(
        cause("ba", true),
        Some(Cause::Nondeterminism(Distance::Reordered))
    );
    assert_eq!(cause("ba", false), Some(Cause::Versions));
    assert_eq!(cause("ax", true), Some(Cause::Versions));
}

#[test]
fn completing_a_restore_is_idempotent() {
    let mut map = empty();
    let begun = ServiceEvent::RestoreBegun(Restoration {
        id: 1,
        deployment: deployment("a", &[], 1),
        sender_generation: 5,
        has_tasks: false,
    });
    let finished = |id| ServiceEvent::RestoreFinished(id, [("a".into(), Some([].into()))].into());
    let state = |map: &ClusterMap| map.services().get("a").unwrap().state;
    apply(&mut map, begun).unwrap();
    assert!(apply(&mut map, finished(2)).is_err());
    apply(&mut map, finished(1)).unwrap();
    assert_eq!(state(&map), State::Serving);
    apply(&mut map, ServiceEvent::Removed("a".into())).unwrap();
    apply(&mut map, finished(1)).unwrap();
    assert_eq!(state(&map), State::Removed);
}
