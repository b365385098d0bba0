//! The path of a quorum read, in order.
//!
//! 1. The local vnode looks up the digests of the command's keys.
//! 2. [`Replicator::on_keys_looked_up`] sends them to the other replicas in a [`Work::Fetch`]. Each
//!    answers with the objects that differ.
//! 3. Once the read quorum is met, the local vnode merges those objects.
//! 4. The guest runs the command on the local vnode, as it would without replicas.
//!
//! So there is one way to run a command and one way to reconcile replicas. `read_repair` follows
//! after the client has its reply.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::replica::{DONE, Fetched, INCOMPLETE, fetch_header, fetched, is_done};
use vnode::request::{Held, Looked, Request, Work};
use vnode::trace::first_word;
use vnode_ring::ObjectRef;
use vnode_store::{Batch, RowKey};

use super::in_flight::RequestId;
use super::request::{AnswerBytes, Purpose};
use super::{Port, Replicator, in_flight, incomplete, wait_for_one};

/// The most commands that share one fetch. Its answer may hold a value for each.
const COMMANDS_PER_FETCH: usize = 32;

impl Replicator {
    /// Fetches the commands' keys from the other replicas. Consecutive commands with the same
    /// replicas and options share a fetch.
    pub(crate) fn on_keys_looked_up(port: &mut impl Port, commands: Vec<Looked>) {
        let group_of = |Looked { request, .. }: &Looked| {
            let vnode = (request.service, request.partition, request.range);
            (vnode, request.consistency, request.trace.is_some())
        };
        let mut group: Vec<Looked> = Vec::new();
        for command in commands {
            let differs = |first: &Looked| group_of(first) != group_of(&command);
            if group.len() >= COMMANDS_PER_FETCH || group.first().is_some_and(differs) {
                fetch(port, std::mem::take(&mut group));
            }
            group.push(command);
        }
        fetch(port, group);
    }
}

fn fetch(port: &mut impl Port, commands: Vec<Looked>) {
    let Some(first) = commands.first().map(|looked| &looked.request) else {
        return;
    };
    if !port.fits_ring(first) {
        // The ring was resized, so the keys may have other replicas now.
        for Looked { request, .. } in commands {
            port.retry(request);
        }
        return;
    }
    let local = commands.iter().flat_map(|one| one.held.iter().copied());
    let local: Vec<Held> = local.collect();
    let fetch = Request {
        work: Work::Fetch,
        words: fetch_args(port, &commands),
        arrived: last_arrival(&commands),
        ..first.copy()
    };
    let version = first.trace.as_ref().and_then(|trace| trace.version.clone());
    let read = Read {
        local,
        answers: vec![AnswerBytes::new(); fetch.consistency.n.into()],
        fetch: Box::new(fetch.copy()),
        commands,
        earlier_digests: None,
    };
    let (id, local) = Replicator::send_to_replicas(port, &fetch, Purpose::Read(read));
    if let Some(to) = local {
        // The local replica cannot differ from itself, so its answer is only a header.
        let is_incomplete = incomplete::is_incomplete(port, &fetch);
        port.reply(to, &fetch_header(version.as_deref(), is_incomplete));
    }
    Replicator::decide(port, id);
}

/// Each key of the commands, followed by its hash and local digest.
fn fetch_args(port: &impl Port, commands: &[Looked]) -> CommandArgs {
    let mut pairs: SmallVec<[_; 16]> = SmallVec::with_capacity(commands.len());
    for Looked { request, held } in commands {
        let spec = port.command_spec(request);
        let positions = spec.map(|spec| spec.key_positions(request.words.len()));
        for (position, held) in positions.into_iter().flatten().zip(held) {
            pairs.push((request.words.get(position), held.to_bytes()));
        }
    }
    CommandArgs::copy(pairs.iter().flat_map(|(key, held)| [*key, held.as_slice()]))
}

/// The read quorum is met: merges what the replicas sent, then runs the commands.
pub(super) fn run_commands(port: &mut impl Port, id: RequestId) {
    let Some(Purpose::Read(read)) = in_flight(port).purpose_mut(id) else {
        return;
    };
    let mut commands = std::mem::take(&mut read.commands);
    let merges = read.merges();
    if read.has_incomplete_answer() {
        commands = incomplete::refuse_unproven(port, id, commands);
    }
    for looked in &mut commands {
        if let Some(trace) = &mut looked.request.trace
            && let Some(request) = port.replicator().requests.get(id)
        {
            trace.steps.extend(request.steps());
        }
    }
    merge_then_run(port, merges, commands);
}

/// Starts the next merge, or queues the commands if none is left.
fn merge_then_run(port: &mut impl Port, mut merges: Vec<Box<Request>>, commands: Vec<Looked>) {
    let Some(mut merge) = merges.pop() else {
        for Looked { mut request, .. } in commands {
            request.work = Work::Command;
            port.run_locally(request);
        }
        return;
    };
    let deadline = last_arrival(&commands) + merge.consistency.within();
    let rest = merges;
    merge.reply_to = wait_for_one(port, deadline, Purpose::Merge { rest, commands });
    port.run_locally(merge);
}

/// Continues after a merge. If it failed, no command runs here, because the local data is stale.
pub(super) fn on_merged(port: &mut impl Port, id: RequestId, answer: &[u8]) {
    let Some(Purpose::Merge { rest, commands }) = in_flight(port).take_purpose(id) else {
        return;
    };
    if is_done(answer).is_some() {
        return merge_then_run(port, rest, commands);
    }
    // Fail over only if the store refuses writes. After any other error this replica keeps running
    // commands on the same key, and a second coordinator would race with it.
    let store_refused = matches!(&*first_word(answer), "ERR" | "OOM");
    for Looked { mut request, .. } in commands {
        // A trace is about this replica, so it does not fail over.
        if store_refused && request.trace.is_none() {
            request.work = Work::Command;
            Replicator::on_store_refused(port, request, answer);
        } else {
            port.reply(request.reply_to, answer);
        }
    }
}

/// Work that several commands share gets the deadline of the one that arrived last.
fn last_arrival(commands: &[Looked]) -> Instant {
    let arrivals = commands.iter().map(|looked| looked.request.arrived);
    arrivals.max().unwrap_or_else(Instant::now)
}

/// A fetch for some commands of one vnode, and the answers to it.
pub(super) struct Read {
    /// Empty once the quorum is decided.
    pub(super) commands: Vec<Looked>,
    /// The request that the other replicas got.
    pub(super) fetch: Box<Request>,
    /// The hash and local digest of each key. The digest of a missing object is 0.
    pub(super) local: Vec<Held>,
    /// By replica; empty until it answers.
    pub(super) answers: Vec<AnswerBytes>,
    /// When read repair repeats the fetch: each replica's digests from the first round.
    pub(super) earlier_digests: Option<Vec<Option<Vec<u64>>>>,
}

impl Read {
    /// A replica's answer for each key, if it sent a valid one.
    fn parse(&self, replica: usize) -> Option<SmallVec<[Fetched<'_>; 8]>> {
        fetched(self.answers.get(replica)?, self.local.len())
    }

    /// One local merge for each replica that sent objects. Each has a full timeout of its own,
    /// because the read's may have run out.
    pub(super) fn merges(&self) -> Vec<Box<Request>> {
        let batches = (0..self.answers.len()).map(|replica| self.objects_from(replica));
        let batches = batches.filter(|rows| !rows.is_empty());
        batches.map(|rows| merge_of(&rows, &self.fetch)).collect()
    }

    /// The objects of a replica that differ from the local ones.
    fn objects_from(&self, replica: usize) -> Batch {
        let mut rows = UniqueRows::default();
        for (nth, answer) in self.parse(replica).into_iter().flatten().enumerate() {
            if let (Fetched::Object(object), Some(local)) = (answer, self.local.get(nth)) {
                rows.add(row_key(&self.fetch, nth, local), object);
            }
        }
        rows.batch
    }

    /// Whether a replica that has answered has no object for at least one key.
    pub(super) fn lacks_a_key(&self, replica: usize) -> bool {
        let is_missing = |(answer, local): (&Fetched<'_>, &Held)| match answer {
            Fetched::Same => local.digest == 0,
            Fetched::Nothing => true,
            Fetched::Object(_) => false,
        };
        let is_header = |answer: &AnswerBytes| answer.as_slice() == DONE;
        match self.parse(replica) {
            Some(answers) => answers.iter().zip(&self.local).any(is_missing),
            // Only the local replica answers with a bare header.
            None if self.answers.get(replica).is_some_and(is_header) => {
                self.local.iter().any(|local| local.digest == 0)
            }
            None => true,
        }
    }

    fn has_incomplete_answer(&self) -> bool {
        self.answers.iter().any(|one| one.starts_with(INCOMPLETE))
    }

    /// For each key, whether any replica that has answered has an object.
    pub(super) fn found(&self) -> Vec<bool> {
        let mut found: Vec<bool> = self.local.iter().map(|local| local.digest != 0).collect();
        for answers in (0..self.answers.len()).filter_map(|replica| self.parse(replica)) {
            for (found, answer) in found.iter_mut().zip(answers) {
                *found |= matches!(answer, Fetched::Object(_));
            }
        }
        found
    }

    /// Whether a replica differs from the local one, and all its objects are readable.
    pub(super) fn differs(&self, replica: usize) -> bool {
        let answers = self.parse(replica);
        answers.is_some_and(|answers| answers.iter().any(|answer| *answer != Fetched::Same))
            && self.digests(replica).is_some()
    }

    /// A replica's digest for each key.
    pub(super) fn digests(&self, replica: usize) -> Option<Vec<u64>> {
        let digest = |(answer, local): (&Fetched<'_>, &Held)| match answer {
            Fetched::Same => Some(local.digest),
            Fetched::Nothing => Some(0),
            Fetched::Object(object) => Some(ObjectRef::parse(object).ok()?.digest()),
        };
        let answers = self.parse(replica)?;
        answers.iter().zip(&self.local).map(digest).collect()
    }
}

/// The row of the `nth` key of a fetch.
pub(super) fn row_key<'a>(fetch: &'a Request, nth: usize, held: &Held) -> RowKey<'a> {
    RowKey {
        hash: held.hash,
        key: fetch.words.get(2 * nth),
    }
}

/// A request that merges `rows` into the vnode that made `fetch`. Its timeout starts now.
pub(super) fn merge_of(rows: &Batch, fetch: &Request) -> Box<Request> {
    Box::new(Request {
        work: Work::Merge,
        words: CommandArgs::copy([rows.as_bytes()]),
        arrived: Instant::now(),
        ..fetch.copy()
    })
}

/// A batch without duplicate rows. Several commands of a fetch may name the same key.
#[derive(Default)]
pub(super) struct UniqueRows<'a> {
    pub(super) batch: Batch,
    added: BTreeSet<RowKey<'a>>,
}

impl<'a> UniqueRows<'a> {
    pub(super) fn add(&mut self, row: RowKey<'a>, object: &[u8]) {
        if self.added.insert(row) {
            self.batch.pass_on(row, object);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_batch_has_a_row_twice() {
        let mut rows = UniqueRows::default();
        for key in [b"k", b"l", b"k"] {
            rows.add(RowKey { hash: 1, key }, b"object");
        }
        assert_eq!(rows.batch.changes().count(), 2);
    }
}
