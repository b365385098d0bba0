//! One-way syncs between two vnodes that are interrupted by an error, a cancellation or a restart.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tests::nemesis::Fault;
use tests::resp::Reply;
use tokio::time::{sleep, timeout};
use vnode_ring::{NodeName, PartitionId, Role};
use vnode_runtime::Runtime;
use vnode_runtime::peer::restarts::without_restart;
use vnode_runtime::replication::anti_entropy::{Pair, Push};
use vnode_runtime::replication::replicas::{To, merge_durably};

use crate::client::Connection;
use crate::node::{COPIES, Served};
use crate::world::World;

/// The number of keys that are written to the synced range.
const KEYS: u64 = 40;
const RETRY_AFTER: Duration = Duration::from_millis(100);

type Flag = Rc<Cell<bool>>;

/// Forms a cluster, and starts a client that runs `test` on a pair of vnodes. The first, on n1, has
/// [`KEYS`] rows that the other, on n2, lacks. The returned flag is set when `test` has ended.
fn start(test: impl AsyncFnOnce(&Pair<'_>) + 'static) -> (World, Flag) {
    let mut world = World::formed(1, &Served::default(), &["n1", "n2", "n3"]);
    let node = Arc::clone(&world.board().live["n1"]);
    let has_ended = Flag::default();
    let ends = Rc::clone(&has_ended);
    world.start_client("syncer", async move {
        let runtime = node.runtime();
        let service = runtime.registry.service("kv").unwrap();
        let (range, target) = range_and_target(runtime);
        let size = runtime.view().ring().size();
        let range_of = |key: &str| size.range_of(service.placement.hash_of(key.as_bytes()));
        let keys = (0..).map(|number| format!("k{number}"));
        let mut connection = Connection::open("n1").await?;
        for key in keys
            .filter(|key| range_of(key) == range)
            .take(KEYS as usize)
        {
            assert_eq!(connection.call(&["SET", &key, "v"]).await?, Reply::ok());
        }
        let pair = Pair {
            runtime,
            service,
            range,
            first: To::Here(range),
            other: To::Vnode(&receiver(), target, Role::Primary),
        };
        test(&pair).await;
        ends.set(true);
        Ok(())
    });
    (world, has_ended)
}

fn receiver() -> NodeName {
    "n2".parse().unwrap()
}

fn await_flag(world: &mut World, what: &str, flag: &Flag) {
    world.until(what, Duration::from_secs(60), |_| flag.get());
}

/// Runs a push to its end, and retries after errors. Returns the number of rows sent.
async fn finish(push: &mut Push<'_>) -> u64 {
    let mut sent = 0;
    loop {
        match push.next().await {
            Ok(Some(amount)) => sent += amount.objects,
            Ok(None) => return sent,
            Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}

/// The number of rows that a new sync sends.
async fn missing_rows(pair: &Pair<'_>) -> u64 {
    finish(&mut pair.push().await.unwrap()).await
}

/// Calls `interrupt` after two steps of a sync, and checks that the rest sends every remaining row.
fn sync_survives(interrupt: impl AsyncFnOnce(&mut Push<'_>) + 'static) {
    let (mut world, has_ended) = start(async |pair| {
        let mut push = pair.push().await.unwrap();
        let mut sent = 0;
        for _ in 0..2 {
            sent += push.next().await.unwrap().unwrap().objects;
        }
        assert!(sent > 0 && sent < KEYS / 2, "{sent} rows were sent");
        interrupt(&mut push).await;
        assert_eq!(sent + finish(&mut push).await, KEYS);
        assert_eq!(missing_rows(pair).await, 0);
    });
    await_flag(&mut world, "the sync to end", &has_ended);
}

/// A range of n1, and a partition of n2 that is no replica of it. Neither writes nor
/// anti-entropy copy the range's rows there.
fn range_and_target(runtime: &Runtime) -> (PartitionId, PartitionId) {
    let (view, receiver) = (runtime.view(), receiver());
    let range = view.ring().partitions_of(view.me()).next().unwrap();
    let replicas = view.preflist(range, COPIES);
    let mut partitions = view.ring().partitions_of(&receiver);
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

#[test]
fn a_sync_fails_if_the_receiver_restarts_before_it_confirms_the_rows() {
    let is_sent = Flag::default();
    let sent = Rc::clone(&is_sent);
    let (mut world, has_ended) = start(async move |pair| {
        let await_disk = async || {
            while merge_durably(pair.runtime, pair.service, pair.range, pair.other, &[])
                .await
                .is_err()
            {
                sleep(RETRY_AFTER).await;
            }
            Ok(())
        };
        let copy = async {
            assert_eq!(missing_rows(pair).await, KEYS);
            sent.set(true);
            await_disk().await
        };
        assert!(
            without_restart(pair.runtime, &receiver(), copy)
                .await
                .is_err()
        );

        let copy_again = async {
            pair.push_all().await?;
            await_disk().await
        };
        without_restart(pair.runtime, &receiver(), copy_again)
            .await
            .unwrap();
    });
    await_flag(&mut world, "the rows to be sent", &is_sent);
    world.inject(Fault::Kill { node: 2 }, false);
    world.inject(Fault::Restart { node: 2 }, false);
    await_flag(&mut world, "the second sync to end", &has_ended);
}
