//! Commands for the courier guest, and the check that its timers and messages ran exactly once.

use crate::dice::Dice;
use crate::resp::Reply;

/// The keys between which the workload sends messages.
pub const KEYS: [&str; 5] = ["k0", "k1", "k2", "k3", "k4"];

/// A random command that sends a message, either immediately or through a timer.
pub fn command(dice: &mut Dice) -> Vec<String> {
    let [from, to] = [(); 2].map(|()| KEYS[dice.index(KEYS.len())].to_owned());
    match dice.percent(50) {
        true => vec!["SEND".into(), from, to],
        false => vec!["LATER".into(), from, to, dice.index(1500).to_string()],
    }
}

/// Whether all timers have fired and all messages have arrived. `states` has the `STATE` reply of
/// every key, read after the clients have stopped. `acknowledged` is the number of commands that
/// succeeded.
///
/// # Panics
/// If a message was lost, duplicated or reordered, or a timer has fired twice.
pub fn has_settled(states: Vec<Reply>, acknowledged: i64) -> bool {
    let mut total = [0; 5];
    for state in states {
        let Reply::Array(counters) = state else {
            return false;
        };
        let counters: Vec<_> = counters.iter().map(Reply::int).collect();
        assert!(
            counters[1] <= counters[0],
            "a timer has fired twice: {counters:?}"
        );
        assert_eq!(counters[4], 0, "messages were lost, doubled or reordered");
        total
            .iter_mut()
            .zip(counters)
            .for_each(|(sum, count)| *sum += count);
    }
    let [set, fired, sent, received, _] = total;
    set == fired && sent == received && sent >= acknowledged
}
