//! One-way syncs between two vnodes that are interrupted and then continued.

use std::sync::Arc;
use std::time::Duration;

use tests::resp::Reply;
use tokio::time::{sleep, timeout};
use vnode_ring::{NodeName, PartitionId, Role};
use vnode_runtime::Runtime;
use vnode_runtime::replication::anti_entropy::{Pair, Push};
use vnode_runtime::replication::replicas::To;

use crate::client::Connection;
use crate::node::{COPIES, Served};
use crate::world::World;

/// The number of keys that are written to the synced range.
const KEYS: usize = 40;

/// Syncs a range from n1 to n2, calls `interrupt` after two steps, and checks that the rest of the
/// sync sends every remaining row.
fn sync_survives(interrupt: impl AsyncFnOnce(&mut Push<'_>) + 'static) {
    let mut world = World::formed(1, &Served::default(), &["n1", "n2", "n3"]);
    let node = Arc::clone(&world.board().live["n1"]);
    let (finish, finished) = tokio::sync::watch::channel(false);
    world.start_client("syncer", async move {
        let runtime = node.runtime();
        let service = runtime.registry.service("kv").unwrap();
        let receiver: NodeName = "n2".parse()?;
        let (range, target) = range_and_target(runtime, &receiver);
        let size = runtime.view().ring().size();
        let keys = (0..).map(|number| format!("k{number}"));
        let keys =
            keys.filter(|key| size.range_of(service.placement.hash_of(key.as_bytes())) == range);
        let mut connection = Connection::open("n1").await?;
        for key in keys.take(KEYS) {
            assert_eq!(connection.call(&["SET", &key, "v"]).await?, Reply::ok());
        }

        let pair = Pair {
            runtime,
            service,
            range,
            first: To::Here(range),
            other: To::Vnode(&receiver, target, Role::Primary),
        };
        let mut push = pair.push().await.unwrap();
        let mut sent = 0;
        for _ in 0..2 {
            sent += push.next().await.unwrap().unwrap().objects;
        }
        assert!(sent > 0 && sent < KEYS as u64 / 2, "{sent} rows were sent");
        interrupt(&mut push).await;
        loop {
            match push.next().await {
                Ok(Some(amount)) => sent += amount.objects,
                Ok(None) => break,
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
        assert_eq!(sent, KEYS as u64);
        let rest = pair.push().await.unwrap().next().await.unwrap();
        assert!(rest.is_none(), "the vnodes still differ");
        finish.send_replace(true);
        Ok(())
    });
    world.until("the sync to finish", Duration::from_secs(60), |_| {
        *finished.borrow()
    });
}

/// A range of n1, and a partition of `receiver` that is no replica of it. Neither writes nor
/// anti-entropy copy the range's rows there.
fn range_and_target(runtime: &Runtime, receiver: &NodeName) -> (PartitionId, PartitionId) {
    let view = runtime.view();
    let range = view.ring().partitions_of(view.me()).next().unwrap();
    let replicas = view.preflist(range, COPIES);
    let mut partitions = view.ring().partitions_of(receiver);
    let target = partitions.find(|one| replicas.iter().all(|replica| replica.partition != *one));
    (range, target.unwrap())
}

#[test]
fn a_sync_sends_its_unfinished_leaves_after_an_error() {
    sync_survives(async |push| {
        turmoil::partition("n1", "n2");
        // The step of several leaves only narrows the window. The next one reports the failure.
        assert_eq!(push.next().await.unwrap().unwrap().objects, 0);
        assert!(push.next().await.is_err());
        turmoil::repair("n1", "n2");
    });
}

#[test]
fn a_sync_sends_its_unfinished_leaves_after_a_cancellation() {
    sync_survives(async |push| {
        turmoil::hold("n1", "n2");
        assert!(
            timeout(Duration::from_millis(50), push.next())
                .await
                .is_err()
        );
        turmoil::release("n1", "n2");
    });
}
