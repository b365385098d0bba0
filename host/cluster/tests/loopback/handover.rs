//! Tests a partition that is handed off to another node and back while the local vnodes still have
//! the view from before both handoffs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use vnode_cluster::damping::Sight;
use vnode_cluster::{Cluster, Vnodes, driver};
use vnode_ring::{
    Addresses, Card, Change, HashId, MapEvent, NodeName, PartitionId, RingSize, Staged, View,
};

use crate::joining::{commit, open};
use crate::nodes::{name, until};

/// Mock vnodes whose view changes only when the test sets it.
struct LaggingVnodes {
    view: Mutex<Arc<View>>,
    frozen: Mutex<BTreeSet<PartitionId>>,
    /// The number of iterations that the cluster's background loop has completed.
    rounds: AtomicUsize,
}

/// The cluster view of the first node, in which node b is up.
fn view(cluster: &Cluster) -> Arc<View> {
    let up = BTreeSet::from([name("b")]);
    Arc::new(cluster.view(&up, BTreeSet::new()).unwrap())
}

impl Vnodes for LaggingVnodes {
    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.lock().unwrap())
    }
    fn publish(&self, _: View) {}
    fn freeze(&self, partition: PartitionId) {
        self.frozen.lock().unwrap().insert(partition);
    }
    fn thaw(&self, partition: PartitionId) {
        self.frozen.lock().unwrap().remove(&partition);
    }
    fn is_carried(&self, _: PartitionId, _: &NodeName) -> bool {
        true
    }
    fn carried(&self) -> impl Future<Output = ()> + Send {
        // Count the call, not a poll: the driver's `select!` skips this future at random while
        // another branch is ready.
        self.rounds.fetch_add(1, Ordering::Relaxed);
        std::future::pending()
    }
    async fn carry_rest(&self, _: PartitionId, _: &NodeName) -> bool {
        true
    }
    fn holds_hints(&self) -> bool {
        false
    }
    async fn answer(&self, _: Vec<u8>) -> Vec<u8> {
        Vec::new()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_handed_off_and_returned_between_two_view_updates_is_served_again() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = open(directory.path(), "a", "127.0.0.1:1").await;
    let joins = MapEvent::JoinStaged {
        node: name("b"),
        card: Card {
            number: 1,
            addresses: Addresses::default(),
            guests: BTreeMap::new(),
        },
        size: RingSize::new(8).unwrap(),
        hash: HashId::V1,
        location: None,
    };
    cluster.propose(joins).await.unwrap();
    commit(&cluster).await;
    let vnodes = Arc::new(LaggingVnodes {
        view: Mutex::new(view(&cluster)),
        frozen: Mutex::default(),
        rounds: AtomicUsize::new(0),
    });
    let sight = watch::Sender::new(Sight {
        up: BTreeSet::new(),
        since: BTreeMap::new(),
    });
    tokio::spawn(driver::tend(
        Arc::clone(&cluster),
        Arc::clone(&vnodes),
        sight.subscribe(),
    ));
    until("b owns partitions", async || {
        let map = cluster.map().unwrap();
        map.ring().partitions_of(&name("b")).count() > 0
    })
    .await;
    let removed = Staged {
        node: name("b"),
        change: Change::ForceRemove,
    };
    let removed = MapEvent::ChangeStaged(removed);
    cluster.propose(removed).await.unwrap();
    commit(&cluster).await;
    until("b is removed", async || {
        cluster.map().unwrap().members().len() == 1
    })
    .await;
    assert!(!vnodes.frozen.lock().unwrap().is_empty());
    let rounds = vnodes.rounds.load(Ordering::Relaxed);
    until("the driver completes another round", async || {
        vnodes.rounds.load(Ordering::Relaxed) > rounds
    })
    .await;
    *vnodes.view.lock().unwrap() = view(&cluster);
    until("all partitions are unfrozen", async || {
        vnodes.frozen.lock().unwrap().is_empty()
    })
    .await;
}
