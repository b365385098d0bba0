//! Sends this node's pub/sub messages and change notifications to the other members, in order. Each
//! member has its own queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::task::JoinSet;
use vnode_ring::NodeName;

use super::Notice;
use super::queue::Queue;
use crate::Runtime;
use crate::peer::rpc::{Rpc, call_optional};

/// Maintains one queue and one sender task for each other cluster member. Runs until the node
/// stops.
pub async fn run(runtime: Arc<Runtime>) {
    let (mut views, mut tasks) = (runtime.router.views(), JoinSet::new());
    let mut senders: BTreeMap<NodeName, tokio::task::AbortHandle> = BTreeMap::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let is_peer = |node: &NodeName| node != view.me() && view.nodes().contains(node);
        {
            let mut queues = runtime.pubsub.peers.write();
            queues.retain(|node, _| is_peer(node));
            let left = senders.extract_if(.., |node, _| !is_peer(node));
            left.for_each(|(_, sender)| sender.abort());
            for node in view.nodes().iter().filter(|node| is_peer(node)) {
                senders.entry(node.clone()).or_insert_with(|| {
                    let queue = Arc::new(Queue::new());
                    queues.insert(node.clone(), Arc::clone(&queue));
                    tasks.spawn(send(Arc::clone(&runtime), node.clone(), queue))
                });
            }
        }
        while tasks.try_join_next().is_some() {}
        if views.changed().await.is_err() {
            return;
        }
    }
}

async fn send(runtime: Arc<Runtime>, node: NodeName, queue: Arc<Queue<Notice>>) {
    loop {
        let notices = queue.next_batch().await;
        let (count, rpc) = (notices.len() as u64, Rpc::Notices(notices));
        if runtime.view().is_up(&node) && call_optional::<()>(&runtime, &node, &rpc).await.is_err()
        {
            runtime
                .pubsub
                .lost_notices
                .fetch_add(count, Ordering::Relaxed);
        }
    }
}
