//! A coverage write with a strict quorum, whose range is restarted or moved between two pages.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tests::nemesis::Fault;
use tests::resp::Reply;
use tokio::sync::{mpsc, oneshot};
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_config::{Demands, ServiceSettings};
use vnode_ring::PartitionId;
use vnode_runtime::Runtime;
use vnode_runtime::router::coverage;

use crate::client::Connection;
use crate::node::Served;
use crate::world::World;

/// `CLEAR` deletes 1000 keys in a page, and a stream runs at most four pages ahead of its receiver.
const KEYS: usize = 7000;
const WITHIN: Duration = Duration::from_secs(60);

fn cluster() -> World {
    let demands = Demands {
        pw: 2,
        ..Demands::default()
    };
    let served = Served::new(ServiceSettings {
        demands,
        ..ServiceSettings::default()
    });
    World::formed(1, &served, &["n1", "n2", "n3"])
}

fn settle(world: &mut World) {
    world.until(
        "the cluster to settle",
        WITHIN,
        World::is_settled_as_desired,
    );
}

fn restart_n2(world: &mut World) {
    world.inject(Fault::Kill { node: 2 }, false);
    world.inject(Fault::Restart { node: 2 }, false);
    settle(world);
}

fn join_n4(world: &mut World) {
    world.set_members(&["n1", "n2", "n3", "n4"]);
    settle(world);
}

/// A range whose first replica moves from n2 to n4 when n4 joins.
fn moving_range() -> PartitionId {
    let mut world = cluster();
    let before = world.board().map("n1").unwrap();
    join_n4(&mut world);
    let after = world.board().map("n1").unwrap();
    let moves = |range: &PartitionId| {
        [&before, &after].map(|map| map.ring().owner(*range).as_str()) == ["n2", "n4"]
    };
    before.ring().size().partitions().find(moves).unwrap()
}

async fn fill(runtime: &Runtime, connection: &mut Connection, range: PartitionId) {
    let (service, size) = (runtime.registry.service("kv").unwrap(), runtime.ring_size());
    let keys: Vec<String> = (0..)
        .map(|number| format!("k{number}"))
        .filter(|key| size.range_of(service.placement.hash_of(key.as_bytes())) == range)
        .take(KEYS)
        .collect();
    for keys in keys.chunks(250) {
        let pairs = keys.iter().flat_map(|key| [key, "v"]);
        let words: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
        assert_eq!(connection.call(&words).await.unwrap(), Reply::ok());
    }
}

/// Streams `CLEAR` from n1, and calls `interrupt` between two pages of a range of n2. Returns the
/// reply of `DBSIZE` afterwards, or the failure of `CLEAR`.
fn clear_with(interrupt: impl FnOnce(&mut World)) -> Result<Reply, Failure> {
    let range = moving_range();
    let mut world = cluster();
    let node = Arc::clone(&world.board().live["n1"]);
    let (is_paused, outcome) = (Rc::new(Cell::new(false)), Rc::new(RefCell::new(None)));
    let (pauses, ends) = (Rc::clone(&is_paused), Rc::clone(&outcome));
    let (resume, resumed) = oneshot::channel();
    world.start_client("clearer", async move {
        let runtime = node.runtime();
        let mut connection = Connection::open("n1").await?;
        fill(runtime, &mut connection, range).await;

        let kv = runtime.registry.service("kv").unwrap().index.into();
        let clear = runtime.registry.command_table().find(kv, "CLEAR").unwrap();
        let words = CommandArgs::copy([b"CLEAR".as_slice()]);
        let (sender, mut parts) = mpsc::channel::<Result<coverage::Part, Failure>>(1);
        let receive = async {
            while parts.recv().await.unwrap()?.range != range {}
            pauses.set(true);
            resumed.await.unwrap();
            while parts.recv().await.transpose()?.is_some() {}
            Ok(connection.call(&["DBSIZE"]).await.unwrap())
        };
        let ((), received) =
            tokio::join!(coverage::stream(runtime, clear, &words, sender), receive);
        ends.replace(Some(received));
        Ok(())
    });
    world.until("the range's first page", WITHIN, |_| is_paused.get());
    // Let the stream fill its buffers, so that no page is in flight.
    world.run_for(Duration::from_secs(1));
    interrupt(&mut world);
    resume.send(()).unwrap();
    world.until("CLEAR to end", WITHIN, |_| outcome.borrow().is_some());
    outcome.take().unwrap()
}

fn assert_reports_n2(outcome: Result<Reply, Failure>) {
    let failure = outcome.unwrap_err();
    assert_eq!(failure.code(), "TIMEOUT");
    assert!(failure.to_string().contains("n2 disconnected"), "{failure}");
}

#[test]
fn a_strict_coverage_write_continues_after_a_handoff() {
    assert_eq!(clear_with(join_n4).unwrap(), Reply::Int(0));
}

#[test]
fn a_strict_coverage_write_fails_after_a_restart_of_its_source() {
    assert_reports_n2(clear_with(restart_n2));
}

#[test]
fn a_strict_coverage_write_fails_if_its_source_restarts_and_then_hands_off() {
    assert_reports_n2(clear_with(|world| {
        restart_n2(world);
        join_n4(world);
    }));
}
