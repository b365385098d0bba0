//! Detects that this node's Raft log was restored from an older copy, and limits what the node may
//! do then.
//!
//! Raft is safe only while no voter loses its vote or its entries. A node detects a restore when
//! its [record](Record) is not the file that it wrote, or a peer has seen a later [`Mark`] of it.
//! It then stays out of Raft until it has heard from a voter of every possible majority. The
//! highest of their votes and logs is its *floor*, which covers anything that it may have promised.

pub(crate) mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use vnode_ring::NodeName;

use super::{LogId, Vote};

/// A voter's progress counter, which reveals restores. It is on the voter's disk before any peer
/// sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// Rises with every start, and every few seconds after it.
    count: u64,
    /// Random for each start.
    run: u64,
}

/// The state that a node stores to detect restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The member number that this record belongs to.
    pub(crate) number: u64,
    mark: Mark,
    /// The latest marks of other voters, by member number.
    seen: BTreeMap<u64, Mark>,
    /// The log was restored and has not reached its floor yet.
    log_is_restored: bool,
    /// The rows were restored, and the data plane has not caught up yet.
    rows_are_restored: bool,
}

impl Record {
    pub(crate) fn new(number: u64) -> Record {
        Record {
            number,
            ..Record::default()
        }
    }

    pub(crate) fn note_restored(&mut self) {
        (self.log_is_restored, self.rows_are_restored) = (true, true);
    }
}

/// A node's Raft vote and last log id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The term and the candidate of the vote.
    pub(crate) vote: (u64, u64),
    pub(crate) last: Option<LogId>,
}

/// The sort key of a vote, ignoring whether it is committed.
pub(crate) fn rank(vote: &Vote) -> (u64, u64) {
    (vote.leader_id.term, vote.leader_id.node_id)
}

/// A node's Raft state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RaftState {
    pub(crate) era: u64,
    pub(crate) progress: Progress,
    /// The voter sets: two during a joint configuration.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

/// The state that two nodes exchange before any Raft traffic, and that voters exchange
/// periodically.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    record: Record,
    raft: RaftState,
}

/// The restore detection state of one run of a node.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    record: Record,
    run: u64,
    /// The count of the mark on disk at the start. `None` if the membership began in this run.
    found: Option<u64>,
    /// The highest count that a peer has seen of this node.
    furthest: u64,
    /// The latest report of each peer; `None` for an old host that sends none.
    reports: BTreeMap<NodeName, (u64, Option<Report>)>,
    /// Peers that want this node's marks before they answer its Raft requests.
    refusing: BTreeSet<NodeName>,
    floor: Option<Progress>,
    /// The record has a change that should not wait for the next mark.
    is_dirty: bool,
}

impl Memory {
    /// The state for a member that has run before.
    pub(crate) fn resumed(record: Record, run: u64) -> Memory {
        Memory {
            found: Some(record.mark.count),
            is_dirty: record.log_is_restored,
            record,
            run,
            ..Memory::default()
        }
    }

    /// Resets the state for a new Raft log. A new member has no earlier state to lose.
    pub(crate) fn begin(&mut self, number: u64) {
        if number != self.record.number {
            (self.record, self.found) = (Record::new(number), None);
        }
        self.reports.clear();
        self.floor = None;
    }

    pub(crate) fn report(&self, raft: RaftState) -> Report {
        let record = self.record.clone();
        Report { record, raft }
    }

    /// Processes a peer's report. Returns whether it is the first evidence of a restore.
    pub(crate) fn hear(&mut self, peer: &NodeName, report: Report, own: &RaftState) -> bool {
        let (number, mark) = (report.record.number, report.record.mark);
        let mine = report.record.seen.get(&self.record.number).copied();
        let earlier = mine.filter(|mine| mine.run != self.run);
        let is_later = earlier
            .zip(self.found)
            .is_some_and(|(mine, found)| mine.count > found);
        let is_news = is_later && self.furthest <= self.found.unwrap_or(0);
        self.furthest = self.furthest.max(earlier.map_or(0, |mine| mine.count));
        if is_news {
            self.assume_restored();
        }
        if own.voters.iter().any(|set| set.contains(&number)) {
            let seen = self.record.seen.entry(number).or_default();
            if mark.count > seen.count {
                self.is_dirty |= mark.run != seen.run;
                *seen = mark;
            }
        }
        self.reports.insert(peer.clone(), (number, Some(report)));
        is_news
    }

    /// Notes that member `number` runs a host which keeps no marks.
    pub(crate) fn hear_nothing(&mut self, peer: &NodeName, number: u64) {
        self.reports.insert(peer.clone(), (number, None));
    }

    pub(crate) fn note_refusal(&mut self, peer: NodeName) {
        self.refusing.insert(peer);
    }

    pub(crate) fn take_refusing(&mut self) -> BTreeSet<NodeName> {
        std::mem::take(&mut self.refusing)
    }

    pub(crate) fn assume_restored(&mut self) {
        self.record.note_restored();
        self.is_dirty = true;
    }

    /// Whether marks have been compared with the peer, so that it could have revealed a restore.
    pub(crate) fn has_compared_with(&self, peer: &NodeName) -> bool {
        self.reports.contains_key(peer) || self.found.is_none()
    }

    /// Whether the node is known to be restored and has had no report from any peer since.
    pub(crate) fn is_restored_and_alone(&self) -> bool {
        self.record.log_is_restored && self.reports.is_empty()
    }

    /// Whether the node stays out of Raft until more voters answer.
    pub(crate) fn awaits_voters(&self) -> bool {
        self.record.log_is_restored && self.floor.is_none()
    }

    /// Sets the floor once enough voters have answered, and drops it once the log has reached it.
    pub(crate) fn settle(&mut self, own: &RaftState) {
        if self.awaits_voters() {
            self.floor = self.find_floor(own);
        }
        let Progress { vote, last } = own.progress;
        if self
            .floor
            .take_if(|floor| vote >= floor.vote && last >= floor.last)
            .is_some()
        {
            (self.record.log_is_restored, self.is_dirty) = (false, true);
        }
    }

    fn find_floor(&self, own: &RaftState) -> Option<Progress> {
        let (mut answered, mut intact) = (BTreeSet::from([self.record.number]), BTreeSet::new());
        let mut states = vec![own];
        for (number, report) in self.reports.values() {
            if report
                .as_ref()
                .is_none_or(|report| report.raft.era == own.era)
            {
                answered.insert(*number);
                let is_restored = report
                    .as_ref()
                    .is_some_and(|one| one.record.log_is_restored);
                intact.extend((!is_restored).then_some(*number));
                states.extend(report.as_ref().map(|report| &report.raft));
            }
        }
        // If the voters had changed after the longest log, one of these nodes would have a longer
        // one.
        let furthest = states.iter().max_by_key(|state| state.progress.last)?;
        let is_covered = |set: &BTreeSet<u64>| {
            set.is_subset(&answered) || set.difference(&intact).count() <= set.len() / 2
        };
        let has_voters = furthest.voters.iter().any(|set| !set.is_empty());
        (has_voters && furthest.voters.iter().all(is_covered)).then_some(Progress {
            vote: states.iter().map(|state| state.progress.vote).max()?,
            last: furthest.progress.last,
        })
    }

    /// A vote that this node may have cast and that outranks `vote`.
    pub(crate) fn higher_vote(&self, vote: &Vote) -> Option<Vote> {
        let (term, candidate) = self.floor.filter(|floor| floor.vote > rank(vote))?.vote;
        Some(Vote::new(term, candidate))
    }

    /// Whether a candidate whose log ends at `last` has every entry that this node may have
    /// acknowledged.
    pub(crate) fn is_long_enough(&self, last: Option<LogId>) -> bool {
        self.floor.is_none_or(|floor| last >= floor.last)
    }

    pub(crate) fn rows_are_restored(&self) -> bool {
        self.record.rows_are_restored
    }

    pub(crate) fn note_rows_current(&mut self) {
        self.is_dirty |= std::mem::take(&mut self.record.rows_are_restored);
    }

    /// The record to store, if it has changed. With `advance` it has the next mark, unless that
    /// would hide a restore from the peers.
    pub(crate) fn take_due(&mut self, advance: bool, members: &BTreeSet<u64>) -> Option<Record> {
        self.record
            .seen
            .retain(|number, _| members.contains(number));
        let mut record = self.record.clone();
        let advance = (advance || self.furthest > record.mark.count) && !record.log_is_restored;
        if advance {
            let count = record.mark.count.max(self.furthest) + 1;
            record.mark = Mark {
                count,
                run: self.run,
            };
        }
        (std::mem::take(&mut self.is_dirty) || advance).then_some(record)
    }

    /// Records that `record` is on disk, so that its mark may be sent to peers.
    pub(crate) fn note_stored(&mut self, record: &Record) {
        if record.number == self.record.number {
            self.record.mark = record.mark;
        }
    }
}
