use vnode_ring::{Card, ClusterId, ClusterMap, GuestCard, HashId, MapEvent, RingSize};

use super::keepers::Replicas;
use super::*;

const KV: &[(&str, u16)] = &[("kv", 3)];

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

/// The map of a cluster of these nodes, with no transfers pending.
fn cluster(id: u8, size: RingSize, nodes: &[&str]) -> ClusterMap {
    let guest = GuestCard {
        version: String::new(),
        digest: String::new(),
    };
    let card = |number| Card {
        number,
        addresses: Default::default(),
        guests: [("kv".into(), guest.clone())].into(),
    };
    let (id, hash) = (ClusterId([id; 16]), HashId::V1);
    let mut map = ClusterMap::new(id, 3, size, hash, name(nodes[0]), card(0), None);
    for (number, node) in (1..).zip(&nodes[1..]) {
        let (node, card) = (name(node), card(number));
        map.apply(&MapEvent::JoinStaged {
            node,
            card,
            size,
            hash,
            location: None,
        })
        .unwrap();
    }
    if let Ok(plan) = map.plan() {
        map.apply(&plan.commit()).unwrap();
        let tries = map
            .transfers()
            .iter()
            .map(|(partition, one)| (*partition, one.attempt));
        map.apply(&MapEvent::HandedOver(tries.collect())).unwrap();
    }
    map
}

fn eight() -> RingSize {
    RingSize::new(8).unwrap()
}

fn view(map: &ClusterMap, me: &NodeName) -> View {
    View::new(me.clone(), Arc::new(map.clone()), &BTreeSet::new(), None)
}

fn replicas(services: &[(&str, u16)]) -> BTreeMap<String, u16> {
    services
        .iter()
        .map(|(name, n)| ((*name).to_owned(), *n))
        .collect()
}

fn all_complete(view: &View, n: u16) -> Completeness {
    let mut record = Completeness::default();
    record.follow(view, &replicas(&[("kv", n)]));
    for partition in view.ring().partitions_of(view.me()) {
        record.add("kv", partition, Positions::all(n));
    }
    record
}

#[test]
fn replica_is_marked_incomplete_after_it_is_reassigned_to_another_node_and_back() {
    let of = |id, size, nodes: &[&str]| view(&cluster(id, size, nodes), &name("a"));
    let alone = of(1, eight(), &["a"]);
    for (what, between, services, gaps) in [
        ("nothing", alone.clone(), KV, 0),
        ("a smaller n", alone.clone(), &[("kv", 1)], 16),
        ("no such service", alone.clone(), &[], 24),
        ("half the ring", of(1, eight(), &["a", "b"]), KV, 12),
        ("another cluster", of(2, eight(), &["a"]), KV, 24),
    ] {
        let mut record = all_complete(&alone, 3);
        record.follow(&between, &replicas(services));
        record.follow(&alone, &replicas(KV));
        assert_eq!(record.gaps(&alone, "kv", 3).count(), gaps, "{what}");
    }
}

#[test]
fn after_a_resize_a_partition_is_complete_only_if_all_its_source_replicas_were_complete() {
    let of = |size| view(&cluster(1, size, &["a"]), &name("a"));
    let (small, large) = (of(eight()), of(eight().next_generation(16).unwrap()));
    let mut record = all_complete(&small, 1);
    record.add("kv", eight().at(5), Positions::all(3));
    record.follow(&large, &replicas(KV));
    assert_eq!(record.gaps(&large, "kv", 3).count(), 14 * 3);
}

/// Describes the second and third replicas of range 0 on node `a`: their alias state, and which
/// replica stores their rows. `record` and `saved` have one character per replica, where `x` means
/// that the replica is complete.
fn later_replicas(map: &ClusterMap, record: &str, saved: &str) -> String {
    let (view, range) = (view(map, &name("a")), eight().at(0));
    let record_of = |marks: &str| {
        let mut record = all_complete(&view, 3);
        for (nth, _) in (0..).zip(marks.chars()).filter(|(_, mark)| *mark != 'x') {
            let partition = eight().at(nth);
            record.remove("kv", eight(), ReplicaId { partition, range });
        }
        record
    };
    let complete = record_of(record);
    let replicas = Replicas {
        view: &view,
        complete: &complete,
        service: "kv",
        n: 3,
    };
    let aliases = replicas.aliases(&[&record_of(saved)]);
    let redundant = BTreeMap::from_iter(replicas.redundant());
    let describe = |nth| {
        let replica = ReplicaId {
            partition: eight().at(nth),
            range,
        };
        match (aliases.get(&replica), redundant.get(&replica)) {
            (Some(alias), _) => format!("{:?}({})", alias.state, alias.keeper),
            (None, Some(keeper)) => format!("Redundant({keeper})"),
            (None, None) => "-".into(),
        }
    };
    [1, 2].map(describe).join(" ")
}

#[test]
fn replica_shares_the_rows_of_a_complete_local_replica_only_after_the_change_is_saved() {
    let alone = cluster(1, eight(), &["a"]);
    for (record, saved, expected) in [
        ("xxx", "xxx", "Redundant(0) Redundant(0)"),
        ("x..", "xx.", "Retiring(0) Idle(0)"),
        (".xx", ".xx", "- Redundant(1)"),
        (".x.", ".x.", "- Idle(1)"),
        ("..x", "..x", "- -"),
    ] {
        assert_eq!(later_replicas(&alone, record, saved), expected, "{record}");
    }
}

#[test]
fn replica_that_shares_rows_gets_its_own_copy_if_either_replica_moves_to_another_node() {
    let mut map = cluster(1, eight(), &["a"]);
    let card = Card {
        number: 1,
        ..map.members()[&name("a")].card.clone()
    };
    let (node, size, hash) = (name("b"), eight(), HashId::V1);
    map.apply(&MapEvent::JoinStaged {
        node,
        card,
        size,
        hash,
        location: None,
    })
    .unwrap();
    map.apply(&map.plan().unwrap().commit()).unwrap();
    // Every second partition moves to the new node.
    let (lacking, complete) = match map.transfers().contains_key(&eight().at(0)) {
        true => ("Filling(0) Filling(0)", "- -"),
        false => ("Filling(0) Idle(0)", "- Redundant(0)"),
    };
    assert_eq!(later_replicas(&map, "x..", "x.."), lacking);
    assert_eq!(later_replicas(&map, "xxx", "xxx"), complete);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Peer {
    Complete,
    Partial,
    Empty,
    OldRelease,
    WithoutGuest,
    Away,
    MarkedDown,
}

/// Builds the replica reports that the first owner of range 0 collects when the other two owners
/// are in the states `peers`.
fn survey(peers: [Peer; 2]) -> Survey {
    let mut map = cluster(1, eight(), &["a", "b", "c", "d"]);
    let owners = map.ring().owners().to_vec();
    let mut reports = BTreeMap::from([(owners[0].clone(), Some(Report::default()))]);
    for (number, peer) in (1..).zip(peers) {
        let node = &owners[usize::from(number)];
        let occupied = (peer != Peer::Empty)
            .then(|| eight().at(number))
            .into_iter()
            .collect();
        let services = [("kv".into(), ServiceReport { n: 3, occupied })].into();
        let mut report = Report {
            services,
            ..Report::default()
        };
        match peer {
            Peer::Complete => report.complete = all_complete(&view(&map, node), 3),
            Peer::WithoutGuest => {
                report.unserved = std::mem::take(&mut report.services).into_keys().collect();
            }
            Peer::MarkedDown => {
                map.apply(&MapEvent::MarkedDown(node.clone())).unwrap();
                continue;
            }
            Peer::Away => continue,
            Peer::Partial | Peer::Empty | Peer::OldRelease => {}
        }
        reports.insert(node.clone(), (peer != Peer::OldRelease).then_some(report));
    }
    Survey {
        view: Arc::new(view(&map, &owners[0])),
        reports,
    }
}

/// The number of refill sources for the first owner of range 0; `None` if the refill has to wait.
fn sources(service: &str, peers: [Peer; 2]) -> Option<usize> {
    let (partition, range) = (eight().at(0), eight().at(0));
    Some(
        survey(peers)
            .sources(service, 3, ReplicaId { partition, range })
            .ok()?
            .len(),
    )
}

#[test]
fn replica_does_not_copy_missing_rows_from_an_older_node_that_lacks_the_service() {
    assert_eq!(sources("added", [Peer::OldRelease; 2]), Some(0));
}

#[test]
fn restored_store_waits_for_unavailable_peers_unless_a_peer_with_all_rows_can_verify_it() {
    use Peer::*;
    for (peers, expected) in [
        ([Away, Complete], Some(true)),
        ([Partial, Empty], Some(false)),
        ([Partial, Away], None),
        ([Partial, MarkedDown], None),
        ([OldRelease, Complete], Some(true)),
        ([OldRelease, Partial], None),
    ] {
        let found = survey(peers)
            .witness(("kv", 3), eight().at(0), 0)
            .map(|one| one.is_some());
        assert_eq!(found.ok(), expected, "{peers:?}");
    }
}

#[test]
fn node_restored_from_an_old_copy_waits_if_no_peer_can_report_which_keys_were_deleted() {
    for (peer, advice) in [
        (Peer::OldRelease, "upgrade the node"),
        (Peer::Complete, "not yet learned of the latest tombstone GC"),
    ] {
        let survey = survey([peer, Peer::Empty]);
        let why = survey.witness(("kv", 3), eight().at(0), 1).unwrap_err();
        assert!(why.contains(advice), "{why}");
    }
}

#[test]
fn node_that_started_alone_waits_for_hinted_handoff_from_peers_that_start_later() {
    let map = Arc::new(cluster(1, eight(), &["a", "b", "c"]));
    let seeing = |up: &[&str]| {
        let up = up.iter().copied().map(name).collect();
        View::new(name("a"), Arc::clone(&map), &up, None)
    };
    let mut readiness = Readiness::default();
    readiness.update(&seeing(&[]), true);
    assert!(readiness.has_caught_up());
    for (peer, has_hints, up, expected) in [
        ("b", false, &["b"][..], true),
        ("c", true, &["b"], true),
        ("b", false, &["b", "c"], false),
        ("c", false, &["b", "c"], true),
        ("c", true, &["b", "c"], true),
    ] {
        readiness.heard_from(&name(peer), has_hints);
        readiness.update(&seeing(up), true);
        assert_eq!(
            readiness.has_caught_up(),
            expected,
            "{peer} {has_hints} {up:?}"
        );
    }
}

#[test]
fn rebuilding_a_replica_requires_one_complete_copy_or_all_other_replicas_to_be_available() {
    use Peer::*;
    for (peers, expected) in [
        ([Complete, Complete], Some(2)),
        ([Complete, Partial], Some(2)),
        ([Complete, Away], Some(1)),
        ([OldRelease, Away], Some(1)),
        ([Partial, Empty], Some(1)),
        ([Empty, Empty], Some(0)),
        ([Partial, MarkedDown], Some(1)),
        ([Partial, Away], None),
        ([Empty, WithoutGuest], None),
        ([Away, Away], None),
    ] {
        assert_eq!(sources("kv", peers), expected, "{peers:?}");
    }
}
