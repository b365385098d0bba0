//! Tracks the state of each simulated link. Several faults may affect one link at the same time.

use std::collections::BTreeMap;

use turmoil::Sim;

/// What happens to a message that one machine sends to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// The message is delivered.
    #[default]
    Open,
    /// The message is dropped, which breaks the connection.
    Lost,
    /// The link holds messages in both directions, and delivers them when it reopens, as TCP
    /// retransmission would.
    Held,
}

/// The state of every link, by sender and receiver.
#[derive(Default)]
pub(crate) struct Links {
    now: BTreeMap<(&'static str, &'static str), State>,
}

impl Links {
    /// Sets each link to the state that `wanted` returns for it.
    pub(crate) fn set(
        &mut self,
        sim: &Sim<'_>,
        machines: &[&'static str],
        wanted: impl Fn(&'static str, &'static str) -> State,
    ) {
        for (nth, one) in machines.iter().copied().enumerate() {
            for other in machines[..nth].iter().copied() {
                let (there, back) = (wanted(one, other), wanted(other, one));
                let held = there == State::Held || back == State::Held;
                self.set_pair(sim, (one, other), (there, back), held);
            }
        }
    }

    fn set_pair(
        &mut self,
        sim: &Sim<'_>,
        (one, other): (&'static str, &'static str),
        (there, back): (State, State),
        held: bool,
    ) {
        let is = |links: &Links, from, to| links.now.get(&(from, to)).copied().unwrap_or_default();
        let was_held = is(self, one, other) == State::Held;
        if held {
            if !was_held {
                sim.hold(one, other);
            }
            self.now.insert((one, other), State::Held);
            self.now.insert((other, one), State::Held);
            return;
        }
        if was_held {
            sim.release(one, other);
            self.now.insert((one, other), State::Open);
            self.now.insert((other, one), State::Open);
        }
        for (from, to, wanted) in [(one, other, there), (other, one, back)] {
            match (is(self, from, to), wanted) {
                (State::Open, State::Lost) => sim.partition_oneway(from, to),
                (State::Lost, State::Open) => sim.repair_oneway(from, to),
                _ => {}
            }
            self.now.insert((from, to), wanted);
        }
    }
}
