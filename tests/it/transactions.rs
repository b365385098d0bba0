//! Transactions and consistent reads across entities. Most tests use the guest `teller`.

mod anomalies;
mod contention;
mod faults;
mod in_doubt;
mod reruns;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use crate::examples::SetOnDrop;
use crate::strong::{SMALL, await_in_sync, deploy, is_failover};

/// Three nodes with failpoints that serve `teller`, deployed with these flags.
fn tellers(flags: &[&str]) -> Cluster {
    let cluster = Cluster::faulty(3, SMALL).joined();
    cluster.seated();
    deploy(cluster.node(1), "teller", flags);
    await_in_sync(&cluster);
    cluster
}

/// Runs a script, and returns the lists that it has read, or its error.
fn transact(node: &Node, script: &str) -> String {
    node.client().call(&["TRANSACT", script]).text()
}

fn is_interrupted(reply: &Reply) -> bool {
    is_failover(reply) || reply.is_error("BUSY") || reply.is_error("LOADING")
}

/// Repeats a command through a failover.
fn persist(node: &Node, words: &[&str]) -> Reply {
    eventually(&words.join(" "), || {
        Some(node.client().call(words)).filter(|reply| !is_interrupted(reply))
    })
}

/// The contents of lists at one moment.
fn items(node: &Node, lists: &[&str]) -> String {
    let reads = Vec::from_iter(lists.iter().map(|list| format!("ITEMS {list}")));
    persist(node, &["TRANSACT", &reads.join("; ")]).text()
}

/// Waits until a script has reached `AWAIT_ITEM gate`.
fn await_pause(node: &Node, gate: &str) {
    let line = format!("waiting at {gate}.");
    eventually(&line, || {
        node.must(&["logs", "gates"]).contains(&line).then_some(())
    });
}

/// Sends a command to a node that dies at this failpoint.
fn die_at(cluster: &mut Cluster, number: usize, point: &str, words: &[&str]) {
    cluster.end_at(number, point, 0);
    let mut client = cluster.node(number).client();
    // A node that has just restarted may refuse the command. Only a timeout can have had an effect.
    let is_refusal = |reply: &Reply| is_interrupted(reply) && !reply.is_error("TIMEOUT");
    let reply = eventually("the command to be accepted", || {
        Some(client.attempt(words)).filter(|reply| !reply.as_ref().is_ok_and(is_refusal))
    });
    eventually(&format!("a crash at {point}, after {reply:?}"), || {
        cluster.node_mut(number).has_ended().then_some(())
    });
    cluster.kill(number);
}

type Turn<'a> = Box<dyn FnMut() + Send + 'a>;

/// Runs `work` while one thread for each of `turns` repeats that.
fn during<'a, T>(turns: impl IntoIterator<Item = Turn<'a>>, work: impl FnOnce() -> T) -> T {
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(is_over);
        for mut turn in turns {
            scope.spawn(move || {
                while !is_over.load(Relaxed) {
                    turn();
                }
            });
        }
        work()
    })
}
