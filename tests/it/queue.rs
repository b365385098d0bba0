//! Tests the Python example guest, `guests/queue`, on three nodes.

use std::collections::BTreeSet;

use tests::resp::{Reply, line};
use tests::{Cluster, arg};

use crate::strong::{await_in_sync, retry};

/// The number of queues, chosen so that every node is the primary for at least one queue.
const QUEUES: usize = 12;
/// A delay in milliseconds that is longer than any test.
const NEVER: u32 = 3_600_000;

fn job(id: i64, payload: &str, attempt: i64) -> Reply {
    Reply::Array(vec![id.into(), payload.into(), attempt.into()])
}

fn a_waiting_worker_gets_a_delayed_job(cluster: &Cluster) {
    let mut worker = cluster.node(2).client();
    assert_eq!(worker.run("POP mail 10"), Reply::Nil);
    worker.send(&line(&format!("POP mail {NEVER} {NEVER}")));
    let mut producer = cluster.node(3).client();
    assert_eq!(producer.run(&format!("PUSH mail late {NEVER}")), 1.into());
    assert_eq!(producer.run("PUSH mail soon 50"), 2.into());
    assert_eq!(worker.reply(), job(2, "soon", 1));
    assert_eq!(worker.run("ACK mail 2"), 1.into());
    assert_eq!(worker.run("POP mail"), Reply::Nil);
}

fn jobs_and_timers_survive_a_kill(cluster: &mut Cluster) {
    let queues: Vec<String> = (0..QUEUES).map(|n| format!("q{n}")).collect();
    let mut client = cluster.node(1).client();
    for queue in &queues {
        assert_eq!(client.run(&format!("PUSH {queue} taken")), 1.into());
        // These commands set timers that are still pending when node 1 is killed, unless the
        // machine is very slow.
        let taken = client.run(&format!("POP {queue} 0 2000"));
        assert_eq!(taken, job(1, "taken", 1));
        assert_eq!(client.run(&format!("PUSH {queue} delayed 2000")), 2.into());
    }
    cluster.kill(1);

    let node = cluster.node(2);
    for queue in &queues {
        let pop = |nth| {
            let command = format!("VNODE.WITH ID {queue}-{nth} -- POP {queue} {NEVER} {NEVER}");
            format!("{:?}", retry(node, &command))
        };
        let expected = [job(1, "taken", 2), job(2, "delayed", 1)].map(|job| format!("{job:?}"));
        assert_eq!(BTreeSet::from([pop(1), pop(2)]), expected.into(), "{queue}");
        retry(node, &format!("RELEASE {queue} 1"));
        retry(node, &format!("ACK {queue} 2"));
        let failed = Reply::Array(vec![Reply::Array(vec![1.into(), "taken".into()])]);
        assert_eq!(retry(node, &format!("FAILED {queue}")), failed);
        assert_eq!(retry(node, &format!("POP {queue}")), Reply::Nil);
    }
}

#[test]
fn the_python_queue_delays_and_retries_jobs_across_a_node_kill() {
    let file = tests::root().join("target/guests/queue.wasm");
    if !file.exists() {
        return tests::skip("guests/queue could not be built");
    }
    let mut cluster = Cluster::of(3, &["--ring-size", "8"]);
    cluster.seated();
    let deploy = ["service", "deploy", arg(&file), "--set", "attempts=2"];
    cluster.node(1).must(&deploy);
    await_in_sync(&cluster);
    a_waiting_worker_gets_a_delayed_job(&cluster);
    jobs_and_timers_survive_a_kill(&mut cluster);
}
