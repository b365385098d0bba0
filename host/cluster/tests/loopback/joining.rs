//! Nodes that have asked to join a cluster of which nobody tells them the map, and do not want to any more.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::nodes::name;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use vnode_cluster::damping::Sight;
use vnode_cluster::join::JoinError;
use vnode_cluster::net::TcpListener;
use vnode_cluster::peers::Doors;
use vnode_cluster::recovery::{Recovered, recover};
use vnode_cluster::{Cluster, Founding, Vnodes, driver};
use vnode_ring::{
    Addresses, ClusterMap, HashId, MemberStatus, NodeName, PartitionId, RingSize, View,
};

pub(super) async fn open(directory: &Path, node: &str, peer: &str) -> Arc<Cluster> {
    let founding = Founding {
        name: name(node),
        addresses: Addresses {
            peer: peer.to_owned(),
            ..Addresses::default()
        },
        guests: BTreeMap::new(),
        location: None,
        n: 3,
        replicas: BTreeMap::new(),
        ring: (RingSize::new(8).unwrap(), HashId::V1),
        tls: None,
    };
    // Numbers of their own, or they would be one cluster.
    let rng = SmallRng::seed_from_u64(u64::from(node.as_bytes()[0]));
    let (cluster, _) = Cluster::open(directory.join(node), founding, rng)
        .await
        .unwrap();
    cluster
}

/// Commits the plan of a member, once it knows what is staged.
pub(super) async fn commit(member: &Cluster) {
    let staged = |map: &Option<Arc<ClusterMap>>| map.as_ref()?.plan().ok();
    let mut maps = member.maps();
    let known = maps.wait_for(|map| staged(map).is_some()).await.unwrap();
    let plan = staged(&known).unwrap();
    drop(known);
    member.propose(plan.commit()).await.unwrap();
}

/// Holds nothing.
struct Nothing {
    cluster: Arc<Cluster>,
    /// It was asked for hints, which a member is once it has looked whether its log has come.
    asked: Notify,
}

impl Nothing {
    fn of(cluster: &Arc<Cluster>) -> Arc<Nothing> {
        Arc::new(Nothing {
            cluster: Arc::clone(cluster),
            asked: Notify::new(),
        })
    }
}

impl Vnodes for Nothing {
    fn view(&self) -> Arc<View> {
        let view = self.cluster.view(&BTreeSet::new(), BTreeSet::new());
        Arc::new(view.unwrap())
    }
    fn publish(&self, _: View) {}
    fn freeze(&self, _: PartitionId) {}
    fn thaw(&self, _: PartitionId) {}
    fn is_carried(&self, _: PartitionId, _: &NodeName) -> bool {
        true
    }
    async fn carried(&self) {
        std::future::pending::<()>().await;
    }
    async fn carry_rest(&self, _: PartitionId, _: &NodeName) -> bool {
        true
    }
    fn holds_hints(&self) -> bool {
        self.asked.notify_one();
        false
    }
    async fn answer(&self, _: Vec<u8>) -> Vec<u8> {
        Vec::new()
    }
}

/// A node that lets others in and never brings them the map: nobody tends to its voters. Returns its address, too.
async fn member(directory: &Path) -> (Arc<Cluster>, String) {
    member_unheard(directory, usize::MAX).await
}

/// The same, whose answer to the request of that number is lost.
async fn member_unheard(directory: &Path, lost: usize) -> (Arc<Cluster>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let cluster = open(directory, "member", &address).await;
    let (answers, vnodes) = (Arc::clone(&cluster), Nothing::of(&cluster));
    let asked = AtomicUsize::new(0);
    let doors = Doors {
        request: Arc::new(move |hello, request| {
            let (cluster, vnodes) = (Arc::clone(&answers), Arc::clone(&vnodes));
            let is_lost = asked.fetch_add(1, Ordering::SeqCst) == lost;
            Box::pin(async move {
                let answer = cluster.answer(&hello.node, &request, &*vnodes).await;
                if is_lost { Vec::new() } else { answer }
            })
        }),
        message: Arc::new(|_, _| {}),
        connection: Arc::new(|_, _| {}),
    };
    tokio::spawn(Arc::clone(cluster.peers()).serve(listener, doors));
    (cluster, address)
}

/// A node that has asked that member to be let in.
async fn joiner(directory: &Path, member: &str) -> Arc<Cluster> {
    let joiner = open(directory, "joiner", "127.0.0.1:1").await;
    assert!(!joiner.is_joining());
    joiner.join(member, true).await.unwrap();
    assert!(joiner.is_joining());
    assert_eq!(joiner.awaits(), [member]);
    let again = joiner.join(member, true).await;
    assert!(matches!(again, Err(JoinError::AlreadyMember)), "{again:?}");
    joiner
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_answers_forgets_one_that_gives_up() {
    let directory = tempfile::tempdir().unwrap();
    let (member, address) = member(directory.path()).await;
    let joiner = joiner(directory.path(), &address).await;
    let status = |node: &str| {
        let map = member.map().unwrap();
        map.members().get(&name(node)).map(|member| member.status)
    };
    assert_eq!(status("joiner"), Some(MemberStatus::Joining));
    assert_eq!(joiner.give_up_joining().await, Some(true));
    assert_eq!(status("joiner"), None);
    assert_eq!(status("member"), Some(MemberStatus::Valid));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_was_let_in_and_did_not_hear_so_asks_again() {
    let directory = tempfile::tempdir().unwrap();
    // The first request is what its cluster is, the second to be let in.
    let (member, address) = member_unheard(directory.path(), 1).await;
    let joiner = open(directory.path(), "joiner", "127.0.0.1:1").await;
    let unheard = joiner.join(&address, true).await;
    assert!(
        matches!(unheard, Err(JoinError::Failed { .. })),
        "{unheard:?}"
    );
    commit(&member).await;
    joiner.join(&address, true).await.unwrap();
    // It is too late to take that back.
    assert_eq!(joiner.give_up_joining().await, None);
    let members = member.map().unwrap().members().clone();
    assert_eq!(members[&name("joiner")].status, MemberStatus::Valid);
}

#[test]
fn one_whose_cluster_is_gone_gives_up_alone_also_when_it_is_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let (theirs, ours) = (Runtime::new().unwrap(), Runtime::new().unwrap());
    let (_member, address) = theirs.block_on(member(directory.path()));
    let joiner = ours.block_on(joiner(directory.path(), &address));
    drop(theirs);
    assert_eq!(ours.block_on(joiner.give_up_joining()), Some(false));
    drop((joiner, ours));
    let path = directory.path().join("joiner");
    let recovered = recover(&path, &name("joiner"), 0).unwrap();
    assert_eq!(recovered, Recovered::Alone);
    let again = Runtime::new().unwrap();
    let alone = again.block_on(open(directory.path(), "joiner", "127.0.0.1:1"));
    assert!(!alone.is_joining());
    assert_eq!(alone.map().unwrap().members().len(), 1);
}

#[test]
fn one_that_knows_the_map_from_hearsay_alone_asks_for_it_again_at_each_start() {
    let directory = tempfile::tempdir().unwrap();
    let (theirs, ours) = (Runtime::new().unwrap(), Runtime::new().unwrap());
    let (_member, address) = theirs.block_on(member(directory.path()));
    drop((ours.block_on(joiner(directory.path(), &address)), ours));
    for _ in 0..2 {
        let again = Runtime::new().unwrap();
        let joiner = again.block_on(open(directory.path(), "joiner", "127.0.0.1:1"));
        assert_eq!(joiner.map().unwrap().members().len(), 2);
        let sight = watch::Sender::new(Sight {
            up: BTreeSet::new(),
            since: BTreeMap::new(),
        });
        let vnodes = Nothing::of(&joiner);
        let tended = driver::tend(Arc::clone(&joiner), Arc::clone(&vnodes), sight.subscribe());
        again.spawn(tended);
        again.block_on(vnodes.asked.notified());
        // Its log is empty: without anybody to ask it would begin a cluster of its own.
        assert_eq!(joiner.awaits(), [address.as_str()]);
        drop((joiner, vnodes, again));
    }
}
