//! C2: checks causal registers. A version may disappear only if a later write read it and
//! superseded it.
//!
//! Each write carries the ids of the versions that its client had read, like a causal context. An
//! acknowledged id may be missing from the final state only if a version in that state descends
//! from it. This check finds bugs that the set check (C1) misses: last-write-wins, a replica that
//! lost its data and reuses write counters (riak_kv 679), an old tombstone that deletes a new
//! value, and resurrected values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use super::ancestry::Ancestry;
use super::history::{Action, Answer, History, Operation};
use super::{Judgement, Lines, Verdict};

/// The result of checking all causal registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The number of keys checked.
    pub keys: usize,
    /// The number of acknowledged writes and deletions.
    pub acked: usize,
    /// The number of writes and deletions with an unknown outcome.
    pub unknown: usize,
    /// The number of writes and deletions that were rejected.
    pub failed: usize,
    /// The number of acknowledged writes that are absent from the final state because a later write
    /// superseded them.
    pub superseded: usize,
    /// The largest number of siblings that any key had in the final state.
    pub siblings_max: usize,
    /// Acknowledged writes that are absent although no surviving version or deletion descends from
    /// them.
    pub lost: Vec<Version>,
    /// Versions that are in the final state although they were superseded. Only a superseding write
    /// that was acknowledged or is itself in the final state counts.
    pub resurrected: Vec<Version>,
    /// Versions that no client wrote, but that appear in a read or in the final state.
    pub phantom: Vec<Version>,
    /// Versions whose write was rejected, but that appear in a read or in the final state.
    pub failed_present: Vec<Version>,
    /// Keys that were written but have no final read.
    pub unread: Vec<String>,
}

/// A version of one register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The register's key.
    pub key: String,
    /// The version's id.
    pub id: u64,
    /// The operation that wrote this version, if any.
    pub written: Option<Operation>,
}

impl Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.written {
            Some(operation) => write!(f, "{operation}"),
            None => write!(f, "{} of {:?}, which no client wrote", self.id, self.key),
        }
    }
}

impl Lineage {
    /// Checks a history's [`Action::Put`]s and [`Action::Delete`]s against each key's final
    /// siblings, read after the replicas converged.
    ///
    /// `end` must omit keys that could not be read and keys of other kinds, because an empty set
    /// means that every version is gone.
    pub fn check(history: &History, end: &BTreeMap<String, BTreeSet<u64>>) -> Lineage {
        let mut verdict = Lineage::default();
        let keys =
            history.with(|action| matches!(action, Action::Put { .. } | Action::Delete { .. }));
        let known = keys.keys().copied();
        let names: BTreeSet<&str> = known.chain(end.keys().map(String::as_str)).collect();
        for key in names {
            let operations = keys.get(key).map_or(&[][..], Vec::as_slice);
            verdict.keys += 1;
            match end.get(key) {
                Some(end) => verdict.judge(key, operations, end),
                None => verdict.unread.push(key.to_owned()),
            }
        }
        verdict
    }

    fn judge(&mut self, key: &str, operations: &[&Operation], end: &BTreeSet<u64>) {
        let writes = writes(operations);
        let ancestry = Ancestry::of(operations);
        let case = |id: u64| Version {
            key: key.to_owned(),
            id,
            written: writes.get(&id).map(|write| (*write).clone()),
        };
        self.siblings_max = self.siblings_max.max(end.len());

        // Deletions are invisible to reads, so assume that every deletion that did not fail took
        // effect.
        let deleted = writes
            .iter()
            .filter(|(_, write)| matches!(write.action, Action::Delete { .. }) && !write.is_fail());
        let roots = end.iter().copied().chain(deleted.map(|(id, _)| *id));
        let explained = ancestry.past(roots);
        for (id, write) in &writes {
            self.acked += usize::from(write.is_ok());
            self.unknown += usize::from(write.is_unknown());
            self.failed += usize::from(write.is_fail());
            let visible = matches!(write.action, Action::Put { .. });
            if !write.is_ok() || !visible || end.contains(id) {
                continue;
            }
            match explained.contains(*id) {
                true => self.superseded += 1,
                false => self.lost.push(case(*id)),
            }
        }

        let acked = writes.iter().filter(|(_, write)| write.is_ok());
        let effective = acked.map(|(id, _)| *id).chain(end.iter().copied());
        let over = ancestry.strict_past(effective);
        let back = end.iter().filter(|id| over.contains(**id));
        self.resurrected.extend(back.map(|id| case(*id)));

        let mut seen = end.clone();
        seen.extend(operations.iter().flat_map(|operation| shown(operation)));
        for id in seen {
            match writes.get(&id) {
                None => self.phantom.push(case(id)),
                Some(write) if write.is_fail() => self.failed_present.push(case(id)),
                Some(_) => {}
            }
        }
    }
}

/// Maps each version id to the operation that wrote it. If there were several attempts, prefers an
/// acknowledged attempt, and then one that was not rejected.
fn writes<'a>(operations: &[&'a Operation]) -> BTreeMap<u64, &'a Operation> {
    let mut writes: BTreeMap<u64, &Operation> = BTreeMap::new();
    for operation in operations {
        if let Action::Put { id, .. } | Action::Delete { id, .. } = operation.action {
            let best = writes.entry(id).or_insert(operation);
            if operation.is_ok() || (best.is_fail() && !operation.is_fail()) {
                *best = operation;
            }
        }
    }
    writes
}

/// The version ids that an operation's client had read.
fn shown(operation: &Operation) -> &[u64] {
    match (&operation.action, operation.answer()) {
        (Action::Read, Some(Answer::Values(values))) => values,
        (Action::Put { read, .. } | Action::Delete { read, .. }, _) => read,
        _ => &[],
    }
}

impl Verdict for Lineage {
    fn judgement(&self) -> Judgement {
        let wrong = self.lost.len()
            + self.resurrected.len()
            + self.phantom.len()
            + self.failed_present.len();
        match wrong {
            1.. => Judgement::Violated,
            0 if self.acked == 0 || !self.unread.is_empty() => Judgement::Undecided,
            0 => Judgement::Holds,
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        let text = |version: &Version| version.to_string();
        let lost = self.lost.iter().map(text);
        lines.cases("acknowledged, gone, and not superseded", lost);
        let back = self.resurrected.iter().map(text);
        lines.cases("present although superseded", back);
        let phantoms = self.phantom.iter().map(text);
        lines.cases("seen but never written", phantoms);
        let surfaced = self.failed_present.iter().map(text);
        lines.cases("seen although the write failed", surfaced);
        let unread = self.unread.iter().map(|key| format!("{key:?}"));
        lines.cases("not read at the end", unread);
        if self.acked == 0 {
            lines.line("nothing was acknowledged, so nothing could be lost");
        }
        lines.text()
    }
}

impl Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "C2 lineage       {:<9}  {} keys, {} acked ({} superseded), {} unknown, {} failed, at most {} siblings: \
             lost {}, resurrected {}, phantom {}, failed yet seen {}, keys not read {}",
            self.judgement(),
            self.keys,
            self.acked,
            self.superseded,
            self.unknown,
            self.failed,
            self.siblings_max,
            self.lost.len(),
            self.resurrected.len(),
            self.phantom.len(),
            self.failed_present.len(),
            self.unread.len(),
        )
    }
}

#[cfg(test)]
mod tests;
