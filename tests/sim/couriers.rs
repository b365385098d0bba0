//! A client whose commands create timers and messages, which must run exactly once.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tests::dice::Dice;
use tests::resp::Reply;
use tests::workload::couriers;
use tokio::time::sleep;

use crate::client::Connection;

/// Sends commands until `stop` is set, and sets `settled` once all their timers and messages have
/// run.
pub(crate) async fn work(
    (nodes, mut dice): (Vec<&str>, Dice),
    stop: Rc<Cell<bool>>,
    settled: Rc<Cell<bool>>,
) -> turmoil::Result {
    let mut acknowledged = 0;
    while !settled.get() {
        sleep(Duration::from_millis(dice.within(&(20..=200)))).await;
        let Ok(mut connection) = Connection::open(nodes[dice.index(nodes.len())]).await else {
            continue;
        };
        if stop.get() {
            let mut states = Vec::new();
            for key in couriers::KEYS {
                states.push(connection.call(&["STATE", key]).await.unwrap_or(Reply::Nil));
            }
            settled.set(couriers::has_settled(states, acknowledged));
            continue;
        }
        for _ in 0..4 {
            let command = couriers::command(&mut dice);
            let words: Vec<_> = command.iter().map(String::as_str).collect();
            match connection.call(&words).await {
                Ok(reply) => acknowledged += i64::from(reply == Reply::ok()),
                Err(_) => break,
            }
        }
    }
    assert!(acknowledged > 0, "no courier command was acknowledged");
    Ok(())
}
