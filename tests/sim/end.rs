//! The end of a run: waits for convergence, reads every key, and checks the history.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tests::checkers::{History, Sessions};
use tests::resp::Reply;
use tests::workload::commands::{End, keys};
use tokio::time::sleep;

use crate::client::Connection;
use crate::judge;
use crate::world::World;

/// The time allowed for all replicas to converge after the last fault is healed.
const CONVERGE_WITHIN: Duration = Duration::from_secs(30);
/// The time allowed for the final reads.
const END_WITHIN: Duration = Duration::from_secs(30);

/// The trace and event counts of one run.
pub(crate) struct RunReport {
    pub(crate) trace: Vec<String>,
    pub(crate) counts: BTreeMap<String, u64>,
}

/// Finishes a run. Replicas must converge within [`CONVERGE_WITHIN`] of `healed`.
///
/// # Panics
/// If a write was lost, a command ran twice or the replicas did not converge.
pub(crate) fn end(mut world: World, healed: Duration) -> RunReport {
    world.stop_clients();
    let took = world.converge(healed, CONVERGE_WITHIN);
    world.note(&format!("converged in {took:?}"));
    let seed = world.seed;
    let history = world.run.recorder.history(format!("seed {seed}"));
    let end = read(&mut world, &history);
    let ledger = world.book.lock().unwrap().ledger();
    let verdicts = judge::judge(&history, &end, &ledger);
    let lost = world.rows_lost() as u64;
    let mut board = world.board();
    board
        .trace
        .extend(history.operations.iter().map(ToString::to_string));
    board.trace.extend(verdicts);
    let sessions = Sessions::check(&history);
    let (missing, back) = (&sessions.own_write_missing, &sessions.went_back);
    board.trace.push(sessions.to_string());
    board.add("reads", sessions.reads as u64);
    board.add("reads without the client's own write", missing.len() as u64);
    board.add("reads that went back", back.len() as u64);
    board.add("operations", history.operations.len() as u64);
    let unknown = history.operations.iter().filter(|one| one.is_unknown());
    board.add("operations of unknown outcome", unknown.count() as u64);
    let ok = history.operations.iter().filter(|one| one.is_ok()).count();
    board.add("operations acknowledged", ok as u64);
    board.add("unsynced rows lost in crashes", lost);
    board.add("convergence ms", took.as_millis() as u64);
    RunReport {
        trace: std::mem::take(&mut board.trace),
        counts: std::mem::take(&mut board.counts),
    }
}

/// Reads the final value of every key.
fn read(world: &mut World, history: &History) -> End {
    let end: Rc<RefCell<Option<End>>> = Rc::default();
    let (keys, read) = (keys(history), Rc::clone(&end));
    let entry_node = world.entry_node();
    world.start_client("reader", async move {
        let mut found = End::default();
        let mut connection = Connection::open(entry_node).await?;
        for (service, key) in keys {
            let words = End::command(service, &key);
            let reply = loop {
                match connection.call(&words).await? {
                    // Retry after an error, because nodes may need a moment to reconnect over a
                    // healed link.
                    Reply::Error(_) => sleep(Duration::from_millis(50)).await,
                    reply => break reply,
                }
            };
            found.take(service, &key, reply);
        }
        *read.borrow_mut() = Some(found);
        Ok(())
    });
    let read = Rc::clone(&end);
    world.until("the final reads", END_WITHIN, |_| read.borrow().is_some());
    end.take().unwrap()
}
