//! Searches for a linearization of a register's operations.
//!
//! This is Lowe's just-in-time graph search ("Testing for linearizability", 2017), which builds on
//! Wing and Gong's (1993). Events are processed in time order, and an operation must be linearized
//! only when it completes. The search state is a deduplicated set of configurations. A
//! configuration is the register's content plus the pending operations that are already linearized.
//! Five facts about registers keep the set small:
//!
//! - A read is linearized as soon as the register holds its result. A read does not change the
//!   register, so delaying it never helps.
//! - A write that was never read can be linearized just before any other write, which immediately
//!   overwrites it.
//! - If a value has only one source (a write or the initial state), the register must keep that
//!   value until all reads of it have been invoked.
//! - A write of unknown outcome that was never read can be omitted. If such a write is the only
//!   source of a value that was read, it took effect before the first read of that value completed.
//! - Writes of the same value that may take effect at any time or never are interchangeable.

use std::collections::{BTreeMap, BTreeSet};

/// A register's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    /// No value.
    Nothing,
    /// A value.
    Value(u64),
    /// A result that no register can produce, such as two values at once.
    Impossible,
}

/// An operation to be linearized.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) write: bool,
    /// The value that was written or read.
    pub(super) held: Content,
    pub(super) invoked: u64,
    /// The time by which the operation must be linearized or omitted; `u64::MAX` for no deadline.
    pub(super) completed: u64,
    /// Whether the operation must be linearized, rather than omitted.
    pub(super) needed: bool,
}

/// The result of searching for a linearization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    Explained,
    Contradiction,
    /// The search exceeded its step limit, or more than [`OPEN_MAX`] operations were open at once.
    GaveUp,
}

/// The maximum number of concurrent operations, one for each bit of a [`Configuration`]. A search
/// with more would exceed its step limit anyway.
const OPEN_MAX: usize = 128;

/// The register's content, and a bit set of the open operations that are already linearized.
type Configuration = (Content, u128);

/// Searches for a linearization of `calls`, starting from any value in `start`. Subtracts its steps
/// from `steps_left`.
pub(super) fn search(
    calls: &[Call],
    start: &BTreeSet<Content>,
    steps_left: &mut usize,
) -> SearchResult {
    let (calls, values) = prepared(calls, start);
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (number, call) in calls.iter().enumerate() {
        // At equal times, invocations sort first, so operations that might be concurrent are
        // treated as such.
        events.push((call.invoked, false, number));
        if call.completed != u64::MAX {
            events.push((call.completed, true, number));
        }
    }
    events.sort_unstable();
    let mut search = Search {
        values,
        open: [None; OPEN_MAX],
        configurations: start.iter().map(|held| (*held, 0)).collect(),
        steps_left,
    };
    let mut bits = vec![0; calls.len()];
    for (_, completes, number) in events {
        let (Some(call), Some(bit)) = (calls.get(number), bits.get_mut(number)) else {
            continue;
        };
        let end = match completes {
            false => search.invoke(*call, bit),
            true => search.complete(*bit, call.needed),
        };
        if end != SearchResult::Explained {
            return end;
        }
    }
    SearchResult::Explained
}

/// Statistics on the writes and reads of one value.
#[derive(Clone, Copy, Debug)]
struct ValueStats {
    /// The number of writes of this value. If the register may have had the value initially, that
    /// counts as one more write.
    sources: usize,
    /// The number of reads of the value.
    reads: usize,
    /// The number of reads of the value that have not been invoked yet.
    reads_to_come: usize,
    /// The completion time of the value's first read.
    first_read: u64,
}

/// Simplifies the writes of unknown outcome before the search. A write whose value was never read
/// is dropped. A write that is the only source of a value must take effect before the first read of
/// that value completes.
fn prepared(
    calls: &[Call],
    start: &BTreeSet<Content>,
) -> (Vec<Call>, BTreeMap<Content, ValueStats>) {
    let mut values: BTreeMap<Content, ValueStats> = BTreeMap::new();
    let none = ValueStats {
        sources: 0,
        reads: 0,
        reads_to_come: 0,
        first_read: u64::MAX,
    };
    for held in start {
        values.entry(*held).or_insert(none).sources += 1;
    }
    for call in calls {
        let value = values.entry(call.held).or_insert(none);
        if call.write {
            value.sources += 1;
        } else {
            value.reads += 1;
            value.reads_to_come += 1;
            value.first_read = value.first_read.min(call.completed);
        }
    }
    let bounded = calls.iter().filter_map(|call| {
        let value = values.get(&call.held)?;
        match call.needed {
            false if value.reads == 0 => None,
            // Narrow the write's time interval: it must take effect after it was invoked, and
            // before the first read of its value completes. If that read completed before the write
            // was invoked, the history is not linearizable, and the search fails at that read.
            false if value.sources == 1 => Some(Call {
                completed: value.first_read.min(call.completed).max(call.invoked),
                needed: true,
                ..*call
            }),
            _ => Some(*call),
        }
    });
    (bounded.collect(), values)
}

struct Search<'a> {
    values: BTreeMap<Content, ValueStats>,
    /// The operations that are invoked but not yet completed, indexed by their bit in a
    /// [`Configuration`].
    open: [Option<Call>; OPEN_MAX],
    configurations: BTreeSet<Configuration>,
    steps_left: &'a mut usize,
}

impl Search<'_> {
    fn invoke(&mut self, call: Call, bit: &mut usize) -> SearchResult {
        let free = self.open.iter_mut().enumerate();
        let Some((number, slot)) = free.into_iter().find(|(_, slot)| slot.is_none()) else {
            return SearchResult::GaveUp;
        };
        *slot = Some(call);
        *bit = number;
        if call.write {
            return SearchResult::Explained;
        }
        if let Some(value) = self.values.get_mut(&call.held) {
            value.reads_to_come -= 1;
        }
        let all = std::mem::take(&mut self.configurations);
        let placed = all
            .into_iter()
            .map(|(held, placed)| match held == call.held {
                true => (held, placed | 1 << number),
                false => (held, placed),
            });
        self.configurations = placed.collect();
        SearchResult::Explained
    }

    /// Handles the completion of the call with index `bit`. The search keeps a configuration only
    /// if the call is already linearized in it, can be linearized now, or may be omitted (`needed`
    /// is false).
    fn complete(&mut self, bit: usize, needed: bool) -> SearchResult {
        let this = 1 << bit;
        let mut kept = BTreeSet::new();
        let mut met = BTreeSet::new();
        let mut pending: Vec<Configuration> = Vec::new();
        for (held, placed) in std::mem::take(&mut self.configurations) {
            match placed & this {
                0 => pending.push((held, placed)),
                _ => drop(kept.insert((held, placed & !this))),
            }
        }
        if !needed {
            kept.extend(pending.iter().copied());
        }
        while let Some(configuration) = pending.pop() {
            for (held, placed) in self.successors(configuration) {
                if *self.steps_left == 0 {
                    return SearchResult::GaveUp;
                }
                *self.steps_left -= 1;
                if placed & this != 0 {
                    kept.insert((held, placed & !this));
                } else if met.insert((held, placed)) {
                    pending.push((held, placed));
                }
            }
        }
        if let Some(slot) = self.open.get_mut(bit) {
            *slot = None;
        }
        self.configurations = kept;
        match self.configurations.is_empty() {
            true => SearchResult::Contradiction,
            false => SearchResult::Explained,
        }
    }

    /// The configurations that can follow this one. Each linearizes one more write, together with
    /// the open reads of that write's value.
    fn successors(&self, (held, placed): Configuration) -> Vec<Configuration> {
        let value = self.values.get(&held);
        if value.is_some_and(|value| value.sources == 1 && value.reads_to_come > 0) {
            return Vec::new();
        }
        let open = || {
            let calls = self.open.iter().zip(0_u32..);
            let calls = calls.filter_map(|(call, bit)| Some((call.as_ref()?, 1_u128 << bit)));
            calls.filter(move |(_, bit)| placed & bit == 0)
        };
        let unread = |call: &Call| {
            call.write
                && self
                    .values
                    .get(&call.held)
                    .is_some_and(|value| value.reads == 0)
        };
        let hidden = open().filter(|(call, _)| unread(call));
        let hidden = hidden.fold(0, |bits, (_, bit)| bits | bit);
        let mut endless = BTreeSet::new();
        let writes = open().filter(|(call, _)| {
            let mut first = || endless.insert(call.held);
            call.write && (call.completed != u64::MAX || first())
        });
        let successor = |write: &Call, bit: u128| {
            let seen = open().filter(|(call, _)| !call.write && call.held == write.held);
            let seen = seen.fold(0, |bits, (_, bit)| bits | bit);
            (write.held, placed | bit | hidden | seen)
        };
        writes.map(|(write, bit)| successor(write, bit)).collect()
    }
}
