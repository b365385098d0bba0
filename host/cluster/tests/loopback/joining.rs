//! Joins that are interrupted or cancelled before the joining node has received the Raft log.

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
use vnode_cluster::peers::Handlers;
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
    // Give each node its own seed, or they would generate the same cluster id.
    let rng = SmallRng::seed_from_u64(u64::from(node.as_bytes()[0]));
    let (cluster, _) = Cluster::open(directory.join(node), founding, rng)
        .await
        .unwrap();
    cluster
}

/// Waits until the member's map has staged changes, and then commits the plan.
pub(super) async fn commit(member: &Cluster) {
    let staged = |map: &Option<Arc<ClusterMap>>| map.as_ref()?.plan().ok();
    let mut maps = member.maps();
    let known = maps.wait_for(|map| staged(map).is_some()).await.unwrap();
    let plan = staged(&known).unwrap();
    drop(known);
    member.propose(plan.commit()).await.unwrap();
}

/// Mock vnodes without rows.
struct EmptyVnodes {
    cluster: Arc<Cluster>,
    /// Signalled by `holds_hints`. The test uses it to learn that the driver has finished checking
    /// whether the Raft log has arrived.
    asked: Notify,
}

impl EmptyVnodes {
    fn of(cluster: &Arc<Cluster>) -> Arc<EmptyVnodes> {
        Arc::new(EmptyVnodes {
            cluster: Arc::clone(cluster),
            asked: Notify::new(),
        })
    }
}

impl Vnodes for EmptyVnodes {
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

/// Starts a member that admits nodes but never sends them the log, because its voter task does not
/// run. Also returns its address.
async fn member(directory: &Path) -> (Arc<Cluster>, String) {
    member_losing_response(directory, usize::MAX).await
}

/// Like `member`, but drops the response to the request with index `lost`.
async fn member_losing_response(directory: &Path, lost: usize) -> (Arc<Cluster>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let cluster = open(directory, "member", &address).await;
    let (answers, vnodes) = (Arc::clone(&cluster), EmptyVnodes::of(&cluster));
    let asked = AtomicUsize::new(0);
    let doors = Handlers {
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

/// Starts a node and stages its join to the cluster of `member`.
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
async fn cancelling_a_join_removes_the_node_from_the_cluster_map() {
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
async fn join_can_be_repeated_after_its_response_was_lost() {
    let directory = tempfile::tempdir().unwrap();
    // Drop the response to request 1, which is the join. Request 0 only fetches the cluster's
    // description.
    let (member, address) = member_losing_response(directory.path(), 1).await;
    let joiner = open(directory.path(), "joiner", "127.0.0.1:1").await;
    let unconfirmed = joiner.join(&address, true).await;
    assert!(
        matches!(unconfirmed, Err(JoinError::Failed { .. })),
        "{unconfirmed:?}"
    );
    commit(&member).await;
    joiner.join(&address, true).await.unwrap();
    // The join is committed, so it can no longer be cancelled.
    assert_eq!(joiner.give_up_joining().await, None);
    let members = member.map().unwrap().members().clone();
    assert_eq!(members[&name("joiner")].status, MemberStatus::Valid);
}

#[test]
fn running_or_stopped_node_can_cancel_its_join_to_an_unreachable_cluster() {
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
fn joining_node_with_an_empty_raft_log_fetches_the_cluster_map_at_each_start() {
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
        let vnodes = EmptyVnodes::of(&joiner);
        let tended = driver::tend(Arc::clone(&joiner), Arc::clone(&vnodes), sight.subscribe());
        again.spawn(tended);
        again.block_on(vnodes.asked.notified());
        // The Raft log is still empty, so the node must keep its contact addresses. Without them it
        // would create a cluster of its own.
        assert_eq!(joiner.awaits(), [address.as_str()]);
        drop((joiner, vnodes, again));
    }
}
