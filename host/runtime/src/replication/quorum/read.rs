//! Reads that hear other replicas first, and repair what they find.
//!
//! A command that reads looks at what is held here under its keys and shows the others the digests (`Fetch`); whatever they
//! hold that is not here is merged here, and then the guest runs on its own vnode as if it were alone. So there is one way to
//! run a command, and one way to bring two replicas together. When all have answered, or the time is over, replicas that
//! differ are asked again a moment later, and those that still lack something are sent what is held here by then; the client has long
//! been answered.

use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::replica::{Fetched, done, fetch_header, fetched, is_done};
use vnode::request::{Held, Looked, Request, Work};
use vnode::trace::first_word;
use vnode_ring::{Holder, ObjectRef};
use vnode_store::{Batch, RowKey};

use crate::replication::quorum::request::{
    Doubt, Purpose, Read, Repair, Repairing, RowsOnce, Said,
};
use crate::scheduler::executor::Executor;

/// Commands that others are asked for in one go: an answer may hold the value of each.
const READS_AT_ONCE: usize = 32;
/// After so long, writes have reached all replicas that they can reach soon.
const SETTLE: Duration = Duration::from_millis(100);
/// Reads that are looked into again at a time. What the others found, replicas that are compared in turn will find, too.
const DOUBTS_MAX: usize = 1024;

impl Executor {
    /// Asks the other replicas what they hold under the keys of these commands, all that go to the same ones at once.
    pub(crate) fn look_around(&mut self, looked: Vec<Looked>) {
        let place = |looked: &Looked| {
            let request = &looked.request;
            let place = (request.service, request.partition, request.range);
            (place, request.consistency, request.trace.is_some())
        };
        let mut group: Vec<Looked> = Vec::new();
        for one in looked {
            let apart = |first: &Looked| place(first) != place(&one);
            if group.len() >= READS_AT_ONCE || group.first().is_some_and(apart) {
                self.ask_others(std::mem::take(&mut group));
            }
            group.push(one);
        }
        self.ask_others(group);
    }

    fn ask_others(&mut self, commands: Vec<Looked>) {
        let Some(first) = commands.first().map(|looked| &looked.request) else {
            return;
        };
        if !self.is_numbered(first) {
            // The others' numbers are different by now, and so may be the others.
            for Looked { request, .. } in commands {
                self.reroute(request);
            }
            return;
        }
        let held: Vec<Held> = commands
            .iter()
            .flat_map(|looked| looked.held.iter().copied())
            .collect();
        let asked = Request {
            work: Work::Fetch,
            words: self.words_of(&commands),
            arrived: last_arrived(&commands),
            ..first.copy()
        };
        let version = first.trace.as_ref().and_then(|trace| trace.version.clone());
        let read = Purpose::Read(Read {
            held,
            answers: vec![Said::new(); asked.consistency.n.into()],
            asked: Box::new(asked.copy()),
            commands,
            before: None,
        });
        let (me, flight) = self.fly(&asked, read);
        if let Some(to) = me {
            // It holds what it holds.
            self.deliver(
                to,
                &fetch_header(version.as_deref(), self.is_incomplete(&asked)),
            );
        }
        self.decide(flight);
    }

    /// Each key of the commands, followed by what is held under it.
    fn words_of(&self, commands: &[Looked]) -> CommandArgs {
        let mut pairs: SmallVec<[_; 16]> = SmallVec::with_capacity(commands.len());
        for Looked { request, held } in commands {
            let spec = self.spec_of(request);
            let positions = spec.map(|spec| spec.key_positions(request.words.len()));
            for (position, held) in positions.into_iter().flatten().zip(held) {
                pairs.push((request.words.get(position), held.to_bytes()));
            }
        }
        CommandArgs::copy(pairs.iter().flat_map(|(key, held)| [*key, held.as_slice()]))
    }

    /// Runs the commands of a read on what is held here and what enough others have said.
    pub(crate) fn run_commands(&mut self, name: u64) {
        let Some(Purpose::Read(read)) = self.flights.get(name).map(|flight| &mut flight.purpose)
        else {
            return;
        };
        let commands = std::mem::take(&mut read.commands);
        let (merges, saw_incomplete) = (merges(read), read.incomplete() > 0);
        let mut commands = match saw_incomplete {
            true => self.refuse_unproven(name, commands),
            false => commands,
        };
        for looked in &mut commands {
            if let Some(trace) = &mut looked.request.trace
                && let Some(flight) = self.flights.get(name)
            {
                trace.steps.extend(flight.steps());
            }
        }
        self.merge_and_run(merges, commands);
    }

    /// Merges one after the other, and then runs the commands.
    fn merge_and_run(&mut self, mut merges: Vec<Box<Request>>, commands: Vec<Looked>) {
        let Some(mut merge) = merges.pop() else {
            for Looked { mut request, .. } in commands {
                request.work = Work::Command;
                self.stage(request);
            }
            return;
        };
        let deadline = last_arrived(&commands) + merge.consistency.within();
        let rest = merges;
        let reply_to = self.wait_for_one(deadline, Purpose::Merge { rest, commands });
        merge.reply_to = reply_to;
        self.stage(merge);
    }

    /// Goes on after a merge. If it failed no command runs here: what is held is older than what others have said.
    pub(crate) fn merged(&mut self, name: u64, answer: &[u8]) {
        let Some(Purpose::Merge { rest, commands }) =
            self.flights.end(name).map(|ended| ended.purpose)
        else {
            return;
        };
        if is_done(answer).is_some() {
            return self.merge_and_run(rest, commands);
        }
        // Only a store that takes nothing sends commands elsewhere. For any other reason this replica goes on with others on the same
        // key, and two would run them at the same time.
        let store_refused = matches!(&*first_word(answer), "ERR" | "OOM");
        for Looked { mut request, .. } in commands {
            // Who traces wants to hear of this very replica.
            match store_refused && request.trace.is_none() {
                true => {
                    request.work = Work::Command;
                    self.run_elsewhere(request, answer);
                }
                false => self.deliver(request.reply_to, answer),
            }
        }
    }

    /// After a read: takes in what came late, and begins to repair the replicas that still differ when they are asked again.
    pub(crate) fn mend(&mut self, mut read: Read, holders: &[Holder]) {
        if !(0..holders.len()).any(|nth| read.differs(nth)) {
            return;
        }
        for merge in merges(&read) {
            self.stage(merge);
        }
        let now = (0..holders.len()).map(|nth| read.digests(nth)).collect();
        let Some(before) = read.before.replace(now) else {
            if self.doubts.len() < DOUBTS_MAX {
                let since = Instant::now();
                self.doubts.push_back(Doubt { since, read });
            }
            return;
        };
        let both = before.iter().zip(read.before.iter().flatten());
        let replicas = holders
            .iter()
            .zip(both)
            .filter_map(|(holder, (before, now))| {
                let pairs = before.as_ref()?.iter().zip(now.as_ref()?);
                let digests = pairs.map(|(before, now)| (before == now).then_some(*now));
                // What a fallback lacks goes to the primary that it stands for.
                holder.is_primary().then(|| Repair {
                    holder: *holder,
                    digests: digests.collect(),
                })
            });
        let replicas = replicas.collect();
        let nothing = |hash| Held { hash, digest: 0 };
        let held = read.held.iter().map(|held| nothing(held.hash).to_bytes());
        let words: Vec<Vec<u8>> = held
            .enumerate()
            .flat_map(|(nth, held)| [read.asked.words.get(2 * nth).to_vec(), held.to_vec()])
            .collect();
        let mut asked = Box::new(Request {
            words: CommandArgs::copy(words.iter().map(Vec::as_slice)),
            arrived: Instant::now(),
            ..read.asked.copy()
        });
        let copy = Box::new(Request {
            words: asked.words.clone(),
            ..asked.copy()
        });
        let repairing = Repairing {
            asked: copy,
            held: read.held,
            replicas,
        };
        if !self.is_numbered(&asked) {
            return;
        }
        let deadline = asked.arrived + asked.consistency.within();
        asked.reply_to = self.wait_for_one(deadline, Purpose::Repair(repairing));
        self.stage(asked);
    }

    /// Asks the replicas again that differed a moment ago.
    pub(crate) fn look_again(&mut self, now: Instant) {
        let due = |doubt: &mut Doubt| now.saturating_duration_since(doubt.since) >= SETTLE;
        while let Some(Doubt { mut read, .. }) = self.doubts.pop_front_if(due) {
            let asked = Box::new(Request {
                arrived: now,
                ..read.asked.copy()
            });
            if !self.is_numbered(&asked) {
                continue;
            }
            read.answers.iter_mut().for_each(Said::clear);
            let (me, flight) = self.fly(&asked, Purpose::Read(read));
            if let Some(to) = me {
                self.deliver(to, &done(None));
            }
            self.decide(flight);
        }
    }

    /// Sends what is held here to the replicas that hold something else.
    pub(crate) fn repair(&mut self, name: u64, answer: &[u8]) {
        let Some(Purpose::Repair(repairing)) = self.flights.end(name).map(|ended| ended.purpose)
        else {
            return;
        };
        let Some(all) = fetched(answer, repairing.held.len()) else {
            return;
        };
        for Repair { holder, digests } in &repairing.replicas {
            let rows = lacking(&repairing, &all, digests);
            if rows.is_empty() {
                continue;
            }
            if !self.is_numbered(&repairing.asked) {
                return;
            }
            self.runtime.repairs.read_repaired(rows.len());
            let merge = Box::new(Request {
                work: Work::Merge,
                partition: holder.partition,
                role: holder.role,
                words: CommandArgs::copy([rows.as_bytes()]),
                arrived: Instant::now(),
                ..repairing.asked.copy()
            });
            self.send_to(holder, merge);
        }
    }
}

/// When the last of these commands arrived: what is done for all of them has as much time as that one.
fn last_arrived(commands: &[Looked]) -> Instant {
    let arrived = commands.iter().map(|looked| looked.request.arrived);
    arrived.max().unwrap_or_else(Instant::now)
}

/// What each replica holds that is not here, to be merged here. It has its own time: the reader's may be over.
fn merges(read: &Read) -> Vec<Box<Request>> {
    let news = (0..read.answers.len()).map(|holder| read.news(holder));
    news.filter(|rows| !rows.is_empty())
        .map(|rows| {
            Box::new(Request {
                work: Work::Merge,
                words: CommandArgs::copy([rows.as_bytes()]),
                arrived: Instant::now(),
                ..read.asked.copy()
            })
        })
        .collect()
}

/// The objects held here of which a replica with these digests holds something else.
fn lacking(repairing: &Repairing, all: &[Fetched<'_>], digests: &[Option<u64>]) -> Batch {
    let mut rows = RowsOnce::default();
    let known = repairing.held.iter().zip(digests);
    for (nth, (said, (held, theirs))) in all.iter().zip(known).enumerate() {
        let Fetched::Object(object) = said else {
            continue;
        };
        let row = RowKey {
            hash: held.hash,
            key: repairing.asked.words.get(2 * nth),
        };
        let Ok(digest) = ObjectRef::parse(object).map(|object| object.digest()) else {
            continue;
        };
        if theirs.is_some_and(|theirs| theirs != digest) {
            rows.add(row, object);
        }
    }
    rows.batch
}
