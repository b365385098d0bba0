//! Requests that wait for several replicas, and what each of those has answered so far.
//!
//! A *flight* begins when a vnode here has run a write, or has looked at what a read will need, and ends when every replica
//! has answered or its time is over; its client hears as soon as the quorum is certain. Which answers are enough is decided
//! in the pure core ([`Collector`]). What is done with them stands in `replication`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;
use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::replica::{DONE, Fetched, INCOMPLETE, fetched, is_done};
use vnode::request::{Held, Looked, ReplyTo, Request, Written};
use vnode::trace::{Step, first_word, signed};
use vnode_ring::quorum::{Answer, Collector, Outcome, Quorum};
use vnode_ring::{Holder, NodeName, ObjectRef, Role, View};
use vnode_store::{Batch, RowKey};

/// What a replica answered. Most say that it is done, or that they have the same: few bytes.
pub(crate) type Said = SmallVec<[u8; 16]>;

/// What a flight is for.
pub(crate) enum Purpose {
    /// What was written here goes to the others.
    Write(Written),
    /// What the others hold is merged here before commands run.
    Read(Read),
    /// Some of that is being merged.
    Merge {
        /// What is to be merged after it.
        rest: Vec<Box<Request>>,
        /// They run when all is.
        commands: Vec<Looked>,
    },
    /// Every replica runs the command.
    Each {
        to: ReplyTo,
        /// By holder.
        replies: Vec<Vec<u8>>,
        traced: bool,
    },
    /// Somebody wants to hear what each vnode did, besides the reply.
    Trace(Traced),
    /// What replicas lack that have answered a read is sent to them.
    Repair(Repairing),
    /// The rows of one request go to several vnodes, because the ring has been resized.
    Parts {
        to: ReplyTo,
        /// Those that have not answered.
        left: usize,
    },
}

impl Purpose {
    /// Whether somebody wants to hear what each replica did.
    pub(crate) fn is_traced(&self) -> bool {
        match self {
            Purpose::Write(written) => written.trace.is_some(),
            Purpose::Read(read) => read.commands.iter().any(|one| one.request.trace.is_some()),
            Purpose::Each { traced, .. } => *traced,
            Purpose::Merge { .. }
            | Purpose::Trace(_)
            | Purpose::Repair(_)
            | Purpose::Parts { .. } => false,
        }
    }
}

/// Commands of one vnode that wait for what others hold under their keys.
pub(crate) struct Read {
    /// Until they run.
    pub(crate) commands: Vec<Looked>,
    /// What the others were asked: a [`Fetch`](vnode::request::Work::Fetch).
    pub(crate) asked: Box<Request>,
    /// What is held here under each of the keys.
    pub(crate) held: Vec<Held>,
    /// What each replica said; empty without an answer.
    pub(crate) answers: Vec<Said>,
    /// What each replica held a moment ago, when they differed: they are asked again.
    pub(crate) before: Option<Vec<Option<Vec<u64>>>>,
}

/// A read that found a difference. What was written just before may have been on its way, so it counts only if it is still there.
pub(crate) struct Doubt {
    pub(crate) since: Instant,
    pub(crate) read: Read,
}

impl Read {
    /// What a replica said about each key.
    pub(crate) fn said(&self, holder: usize) -> Option<SmallVec<[Fetched<'_>; 8]>> {
        fetched(self.answers.get(holder)?, self.held.len())
    }

    /// What a replica holds that is not here, as the rows of a batch. Empty when there is none.
    pub(crate) fn news(&self, holder: usize) -> Batch {
        let mut rows = RowsOnce::default();
        for (nth, said) in self.said(holder).into_iter().flatten().enumerate() {
            if let (Fetched::Object(object), Some(held)) = (said, self.held.get(nth)) {
                let row = RowKey {
                    hash: held.hash,
                    key: self.asked.words.get(2 * nth),
                };
                rows.add(row, object);
            }
        }
        rows.batch
    }

    /// Whether a replica that has answered holds nothing under at least one of the keys.
    pub(crate) fn lacks_some(&self, holder: usize) -> bool {
        let nothing = |(said, held): (&Fetched<'_>, &Held)| match said {
            Fetched::Same => held.digest == 0,
            Fetched::Nothing => true,
            Fetched::Object(_) => false,
        };
        match self.said(holder) {
            Some(said) => said.iter().zip(&self.held).any(nothing),
            None if self
                .answers
                .get(holder)
                .is_some_and(|answer| answer.as_slice() == DONE) =>
            {
                // It is the one here.
                self.held.iter().any(|held| held.digest == 0)
            }
            None => true,
        }
    }

    /// How many incomplete replicas have answered.
    pub(crate) fn incomplete(&self) -> usize {
        self.answers
            .iter()
            .filter(|answer| answer.starts_with(INCOMPLETE))
            .count()
    }

    /// For each key, whether any replica that has answered holds something under it.
    pub(crate) fn found(&self) -> Vec<bool> {
        let mut found: Vec<bool> = self.held.iter().map(|held| held.digest != 0).collect();
        for said in (0..self.answers.len()).filter_map(|holder| self.said(holder)) {
            for (found, said) in found.iter_mut().zip(said) {
                *found |= matches!(said, Fetched::Object(_));
            }
        }
        found
    }

    /// Whether a replica holds something else than what is held here, and something that can be read.
    pub(crate) fn differs(&self, holder: usize) -> bool {
        let said = self.said(holder);
        said.is_some_and(|said| said.iter().any(|said| *said != Fetched::Same))
            && self.digests(holder).is_some()
    }

    /// The digests of what a replica holds under each key.
    pub(crate) fn digests(&self, holder: usize) -> Option<Vec<u64>> {
        let said = self.said(holder)?;
        let digests = said.iter().zip(&self.held).map(|(said, held)| match said {
            Fetched::Same => Some(held.digest),
            Fetched::Nothing => Some(0),
            Fetched::Object(object) => Some(ObjectRef::parse(object).ok()?.digest()),
        });
        digests.collect()
    }
}

/// A batch in which each row is once: several commands of a flight may want the same key.
#[derive(Default)]
pub(crate) struct RowsOnce<'a> {
    pub(crate) batch: Batch,
    added: BTreeSet<RowKey<'a>>,
}

impl<'a> RowsOnce<'a> {
    pub(crate) fn add(&mut self, row: RowKey<'a>, object: &[u8]) {
        if self.added.insert(row) {
            self.batch.pass_on(row, object);
        }
    }
}

/// A traced command.
pub(crate) struct Traced {
    pub(crate) to: ReplyTo,
    /// Its vnode, unless it says itself who had a part.
    pub(crate) own: Step,
}

/// What is held here after a read, on its way to replicas that lack some of it.
pub(crate) struct Repairing {
    /// Asked of the vnode here, with no digests.
    pub(crate) asked: Box<Request>,
    pub(crate) held: Vec<Held>,
    pub(crate) replicas: Vec<Repair>,
}

/// A replica that may lack something, and the digest of what it holds under each key of a read, unless that changes.
pub(crate) struct Repair {
    pub(crate) holder: Holder,
    pub(crate) digests: Vec<Option<u64>>,
}

/// One replica's part in a flight.
struct Part {
    holder: Holder,
    /// It has said that it may lack rows.
    incomplete: bool,
    /// When it answered, and what in one word.
    answered: Option<(Duration, Cow<'static, str>)>,
    /// Which version of the guest its vnode has, if it has said so.
    version: Option<Arc<str>>,
}

impl Part {
    /// The replica as a quorum counts it: an incomplete one is no better than a fallback.
    fn counts_as(&self) -> Holder {
        match self.incomplete {
            true => Holder {
                role: Role::Fallback,
                ..self.holder
            },
            false => self.holder,
        }
    }
}

/// A request that waits for several replicas.
pub(crate) struct Flight {
    /// Tells the users of one place apart.
    nth: u32,
    /// The cluster when it began.
    view: Arc<View>,
    parts: SmallVec<[Part; 3]>,
    pub(crate) collector: Collector,
    begun: Instant,
    deadline: Instant,
    /// The client has heard.
    pub(crate) decided: bool,
    /// What the first replica said that failed.
    pub(crate) refusal: Option<Said>,
    pub(crate) purpose: Purpose,
}

impl Flight {
    /// Takes an answer down.
    pub(crate) fn answer(
        &mut self,
        holder: usize,
        answer: Answer,
        word: Cow<'static, str>,
        version: Option<Arc<str>>,
    ) {
        // Only who has it traced hears of it, and to look at the clock takes longer than the rest.
        let took = match self.purpose.is_traced() {
            true => self.begun.elapsed(),
            false => Duration::ZERO,
        };
        if let Some(part) = self.parts.get_mut(holder) {
            part.answered.get_or_insert((took, word));
            part.version = part.version.take().or(version);
            self.collector.answer(holder, answer);
        }
    }

    /// Another vnode is asked in the stead of a replica, as the cluster is by now: it counts as what it is.
    pub(crate) fn ask_instead(&mut self, place: usize, holder: Holder, now: &View) {
        let Some(part) = self.parts.get_mut(place) else {
            return;
        };
        let name = now.nodes().get(usize::from(holder.node));
        let node = name.and_then(|name| self.view.nodes().binary_search(name).ok());
        let holder = Holder {
            // One that was no member yet has the place of the one before.
            node: node
                .and_then(|node| u16::try_from(node).ok())
                .unwrap_or(part.holder.node),
            ..holder
        };
        if std::mem::replace(&mut part.holder, holder) != holder {
            self.recount();
        }
    }

    /// Notes that a replica is incomplete, before its answer is counted.
    pub(crate) fn mark_incomplete(&mut self, place: usize) {
        if let Some(part) = self.parts.get_mut(place) {
            part.incomplete = true;
            self.recount();
        }
    }

    /// Whether a read has heard neither a complete primary nor all `n` of them.
    pub(crate) fn is_inconclusive(&self, n: u16) -> bool {
        let is_evidence = |(place, part): (usize, &Part)| {
            part.counts_as().is_primary()
                && self.collector.answer_of(place) == Some(Answer::Durable)
        };
        let incomplete = self.parts.iter().filter(|part| part.incomplete).count();
        incomplete < usize::from(n) && !self.parts.iter().enumerate().any(is_evidence)
    }

    /// Counts the answers again after a replica's role has changed.
    fn recount(&mut self) {
        let holders: SmallVec<[Holder; 3]> = self.parts.iter().map(Part::counts_as).collect();
        let before = self.collector.clone();
        self.collector = Collector::new(before.quorum(), &holders);
        for other in 0..holders.len() {
            if let Some(answer) = before.answer_of(other) {
                self.collector.answer(other, answer);
            }
        }
    }

    /// What is certain.
    pub(crate) fn outcome(&self) -> Outcome {
        self.collector.outcome()
    }

    /// Waits for nobody any longer, and says what is certain now. Who has not answered keeps the time for it in what is told.
    pub(crate) fn give_up(&mut self) -> Outcome {
        let silent = (0..self.parts.len()).filter(|part| self.collector.answer_of(*part).is_none());
        for holder in silent.collect::<SmallVec<[usize; 3]>>() {
            self.collector.answer(holder, Answer::Failed);
        }
        self.collector.outcome()
    }

    /// Whether no answer is missing.
    pub(crate) fn is_complete(&self) -> bool {
        self.parts.iter().all(|part| part.answered.is_some())
    }

    /// How long it has been.
    pub(crate) fn took(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Whether a replica stands in for a primary.
    pub(crate) fn is_fallback(&self, holder: usize) -> bool {
        let part = self.parts.get(holder);
        part.is_some_and(|part| !part.holder.is_primary())
    }

    /// What a read has heard, and of whom, if it was one.
    pub(crate) fn into_read(self) -> Option<(Read, SmallVec<[Holder; 3]>)> {
        let Purpose::Read(read) = self.purpose else {
            return None;
        };
        Some((read, self.parts.iter().map(|part| part.holder).collect()))
    }

    fn node(&self, part: &Part) -> &NodeName {
        let node = self.view.nodes().get(usize::from(part.holder.node));
        node.unwrap_or(self.view.me())
    }

    /// What each replica did.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let step = |part: &Part| {
            let (took, outcome) = match &part.answered {
                Some((took, word)) => (*took, word.to_string()),
                None => (self.begun.elapsed(), "waiting".into()),
            };
            Step {
                node: self.node(part).clone(),
                partition: part.holder.partition.number(),
                role: part.holder.role,
                outcome,
                took,
                version: part.version.clone(),
                part: None,
            }
        };
        self.parts.iter().map(step).collect()
    }

    /// How many replicas have done what they were asked.
    pub(crate) fn done(&self) -> usize {
        let ok = |part: &&Part| matches!(&part.answered, Some((_, word)) if word == "ok");
        self.parts.iter().filter(ok).count()
    }

    /// How many replicas keep a write that did not meet its quorum, and how many may, which were not waited for.
    pub(crate) fn keepers(&self) -> String {
        let open = self.parts.iter().filter(|part| part.answered.is_none());
        let keep = match self.done() {
            1 => "1 replica keeps the write".to_owned(),
            count => format!("{count} replicas keep the write"),
        };
        match open.count() {
            0 => keep,
            open => format!("{keep}, {open} more may"),
        }
    }

    /// Why the quorum was not met: `wanted w=2, got 1 in 1000ms: p14 node1 ok, p15 node3 timeout`.
    pub(crate) fn shortfall(&self, quorum: &str) -> String {
        let got = self.done();
        let silent = match self.deadline <= Instant::now() {
            true => "timeout",
            false => "waiting",
        };
        let parts: Vec<String> = self
            .parts
            .iter()
            .map(|part| {
                let word = part.answered.as_ref().map_or(silent, |(_, word)| word);
                format!("{} {word}", described(&self.view, &part.holder))
            })
            .collect();
        let ms = self.begun.elapsed().as_millis();
        format!("wanted {quorum}, got {got} in {ms}ms: {}", parts.join(", "))
    }
}

/// A replica in words: `p14 node1@host (fallback, node3@host is down)`.
pub(crate) fn described(view: &View, holder: &Holder) -> String {
    let partition = holder.partition;
    let fallback = match holder.role {
        Role::Primary => String::new(),
        // It has the number of the next ring if that was resized meanwhile.
        Role::Fallback if !view.ring().size().contains(partition) => " (fallback)".into(),
        Role::Fallback => {
            let owner = view.ring().owner(partition);
            format!(" (fallback, {owner} is down)")
        }
    };
    let node = view.nodes().get(usize::from(holder.node));
    let node = node.map_or("?", NodeName::as_str);
    format!("p{partition} {node}{fallback}")
}

/// An answer of a replica that has not been looked at.
pub(crate) struct Answered {
    pub(crate) flight: u64,
    pub(crate) holder: u8,
    pub(crate) answer: Said,
    /// Which version of the guest it is from, if the replica was to say so.
    pub(crate) version: Option<Arc<str>>,
}

impl Answered {
    /// The answer as a quorum counts it, and in one word.
    pub(crate) fn verdict(&self) -> (Answer, Cow<'static, str>) {
        match is_done(&self.answer) {
            Some(_) if self.answer.starts_with(INCOMPLETE) => (Answer::Absent, "incomplete".into()),
            Some(_) => (Answer::Durable, "ok".into()),
            None => (Answer::Failed, first_word(&self.answer).into()),
        }
    }
}

/// The flights of one executor.
#[derive(Default)]
pub(crate) struct Flights {
    live: Slab<Flight>,
    begun: u32,
    /// In the order in which they came.
    pub(crate) answers: Vec<Answered>,
}

impl Flights {
    /// Begins to wait for these replicas. Returns the name of the flight.
    pub(crate) fn begin(
        &mut self,
        view: &Arc<View>,
        holders: &[Holder],
        quorum: Quorum,
        deadline: Instant,
        purpose: Purpose,
    ) -> u64 {
        self.begun = self.begun.wrapping_add(1);
        let entry = self.live.vacant_entry();
        let name = (u64::from(self.begun) << 32) | entry.key() as u64;
        let part = |holder: &Holder| Part {
            holder: *holder,
            incomplete: false,
            answered: None,
            version: None,
        };
        entry.insert(Flight {
            nth: self.begun,
            view: Arc::clone(view),
            parts: holders.iter().map(part).collect(),
            collector: Collector::new(quorum, holders),
            begun: Instant::now(),
            deadline,
            decided: false,
            refusal: None,
            purpose,
        });
        name
    }

    /// The flight of that name, if it has not ended.
    pub(crate) fn get(&mut self, name: u64) -> Option<&mut Flight> {
        let place = usize::try_from(name & 0xffff_ffff).ok()?;
        let flight = self.live.get_mut(place)?;
        (u64::from(flight.nth) == name >> 32).then_some(flight)
    }

    /// The flight of this executor that waits there for a replica, and the position of that.
    pub(crate) fn told_by(
        &mut self,
        reply_to: &ReplyTo,
        executor: usize,
    ) -> Option<(&mut Flight, usize)> {
        match reply_to {
            ReplyTo::Flight {
                executor: at,
                flight,
                holder,
            } if usize::from(*at) == executor => Some((self.get(*flight)?, usize::from(*holder))),
            _ => None,
        }
    }

    /// Takes an answer in.
    pub(crate) fn take(&mut self, flight: u64, holder: u8, answer: &[u8]) {
        let (version, answer) = signed(answer);
        self.answers.push(Answered {
            flight,
            holder,
            answer: Said::from_slice(answer),
            version: version.map(Arc::from),
        });
    }

    /// Ends a flight.
    pub(crate) fn end(&mut self, name: u64) -> Option<Flight> {
        self.get(name)?;
        let place = usize::try_from(name & 0xffff_ffff).ok()?;
        self.live.try_remove(place)
    }

    /// The flights for which the time is over.
    pub(crate) fn late(&self, now: Instant) -> Vec<u64> {
        let late = self
            .live
            .iter()
            .filter(|(_, flight)| flight.deadline <= now);
        late.map(|(place, flight)| (u64::from(flight.nth) << 32) | place as u64)
            .collect()
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.answers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_batch_has_a_row_twice() {
        let mut rows = RowsOnce::default();
        for key in [b"k", b"l", b"k"] {
            rows.add(RowKey { hash: 1, key }, b"object");
        }
        assert_eq!(rows.batch.changes().count(), 2);
    }
}
