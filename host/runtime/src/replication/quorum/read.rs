//! The steps of a quorum read, in order.
//!
//! 1. The local vnode looks up the digests of the command's keys.
//! 2. [`Replicator::on_keys_looked_up`] sends them in a [`Work::Fetch`] to the replicas that
//!    `fanout` chooses. Each answers with the objects that differ, and with its digest of the [tag]
//!    if requested.
//! 3. Once the read quorum is met, the local vnode merges what it lacks (`catch_up`).
//! 4. The guest runs the command on the local vnode, as it would without replicas.
//!
//! Quorum reads therefore need no separate code for running commands or reconciling replicas.
//! `read_repair` runs after the client has its reply.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::replica::{DONE, Fetched, INCOMPLETE, fetch_header, fetched_tags, split_fetched};
use vnode::request::{Consistency, Held, Looked, Request, Work};
use vnode::tag::{self, TagDigest};
use vnode_replica::cursor;
use vnode_ring::{Holder, ObjectRef};
use vnode_store::{Batch, RowKey};

use super::catch_up::{CatchUp, Pull, Step};
use super::in_flight::RequestId;
use super::request::{AnswerBytes, Purpose, QuorumRequest};
use super::{Port, Replicator, in_flight, incomplete};

/// The maximum number of commands whose keys are fetched from a replica in one request. This limits
/// the size of the response, which may contain a value for each command.
const COMMANDS_PER_FETCH: usize = 32;

impl Replicator {
    /// Fetches the commands' keys from the other replicas. Consecutive commands with the same
    /// replicas and options share a fetch.
    pub(crate) fn on_keys_looked_up(
        port: &mut impl Port,
        commands: impl IntoIterator<Item = (Looked, Option<TagDigest>)>,
    ) {
        let group_of = |Looked { request, .. }: &Looked| {
            let vnode = (request.service, request.partition, request.range);
            (vnode, request.consistency, request.trace.is_some())
        };
        let (mut group, mut tags) = (Vec::new(), Vec::new());
        for (command, tag) in commands {
            let differs = |first: &Looked| group_of(first) != group_of(&command);
            if group.len() >= COMMANDS_PER_FETCH || group.first().is_some_and(differs) {
                fetch(port, std::mem::take(&mut group), std::mem::take(&mut tags));
            }
            group.push(command);
            tags.extend(tag.filter(|tag| !tags.contains(tag)));
        }
        fetch(port, group, tags);
    }
}

fn fetch(port: &mut impl Port, commands: Vec<Looked>, tags: Vec<TagDigest>) {
    let Some(first) = commands.first().map(|looked| &looked.request) else {
        return;
    };
    if !port.fits_ring(first) {
        // Retry the commands, because the ring was resized and their keys may have different
        // replicas.
        for Looked { request, .. } in commands {
            port.retry(request);
        }
        return;
    }
    let local = commands.iter().flat_map(|one| one.held.iter().copied());
    let local: Vec<Held> = local.collect();
    let fetch = Request {
        work: Work::Fetch,
        words: fetch_args(port, &commands, &tags),
        arrived: last_arrival(&commands),
        consistency: quorum_of(port, first),
        ..first.copy()
    };
    let version = first.trace.as_ref().and_then(|trace| trace.version.clone());
    let read = Read {
        local,
        tags,
        answers: vec![AnswerBytes::new(); fetch.consistency.n.into()],
        fetch: Box::new(fetch.copy()),
        commands,
        earlier_digests: None,
    };
    let (id, local) = Replicator::send_to_replicas(port, &fetch, Purpose::Read(read));
    if let Some(to) = local {
        // Reply for the local replica with only a header. Its objects are not needed, because the
        // other responses are compared with the local digests.
        let is_incomplete = incomplete::is_incomplete(port, &fetch);
        port.reply(to, &fetch_header(version.as_deref(), is_incomplete));
    }
    Replicator::decide(port, id);
}

/// The quorum settings for a command's read. If this node has just stalled, its replicas may be
/// stale and its links broken. The read then requires responses from distinct nodes, so that the
/// local replicas cannot form a quorum alone.
fn quorum_of(port: &impl Port, command: &Request) -> Consistency {
    let mut wanted = command.consistency;
    if port.replicator().has_stalled && wanted.node_confirms == 0 {
        let holders = port.view().holders(command.range, wanted.n.into());
        let nodes: BTreeSet<u16> = holders.iter().map(|one| one.node).collect();
        wanted.node_confirms = wanted.r.min(u8::try_from(nodes.len()).unwrap_or(u8::MAX));
    }
    wanted
}

/// Builds the arguments of the request that fetches keys from another replica. Each key is followed
/// by its hash and local digest. If `tags` is not empty, a query for their digests comes last.
fn fetch_args(port: &impl Port, commands: &[Looked], tags: &[TagDigest]) -> CommandArgs {
    let mut pairs: SmallVec<_, 16> = SmallVec::with_capacity(commands.len());
    for Looked { request, held, .. } in commands {
        let spec = port.command_spec(request);
        let positions = spec.map(|spec| spec.key_positions(request.words.len()));
        for (position, held) in positions.into_iter().flatten().zip(held) {
            pairs.push((request.words.get(position), held.to_bytes()));
        }
    }
    let query = (!tags.is_empty()).then(|| tag::query(tags));
    let words = pairs.iter().flat_map(|(key, held)| [*key, held.as_slice()]);
    CommandArgs::copy(words.chain(query.as_deref()))
}

/// Merges the rows that the replicas sent, then runs the commands. Called once the read quorum is
/// met.
pub(super) fn run_commands(port: &mut impl Port, id: RequestId) {
    let Some((read, holders)) = in_flight(port).get_mut(id).and_then(QuorumRequest::as_read) else {
        return;
    };
    let mut commands = std::mem::take(&mut read.commands);
    let mut steps = read.pulls(holders);
    steps.extend(read.merges().into_iter().map(Step::Merge));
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
    CatchUp { steps, commands }.advance(port);
}

/// The latest arrival time among `commands`. The timeout of their shared quorum read starts then.
pub(super) fn last_arrival(commands: &[Looked]) -> Instant {
    let arrivals = commands.iter().map(|looked| looked.request.arrived);
    arrivals.max().unwrap_or_else(Instant::now)
}

/// A quorum read for some commands of one vnode: the fetch request and the replicas' answers.
pub(super) struct Read {
    /// The commands that wait for the read; empty once the quorum is decided.
    pub(super) commands: Vec<Looked>,
    /// The request that was sent to the other replicas.
    pub(super) fetch: Box<Request>,
    /// The hash and local digest of each key. The digest of a missing object is 0.
    pub(super) local: Vec<Held>,
    /// The local digests of the tags that the read covers.
    pub(super) tags: Vec<TagDigest>,
    /// The answer of each replica; empty until that replica answers.
    pub(super) answers: Vec<AnswerBytes>,
    /// Each replica's digests from the first fetch. It is set only when read repair repeats the
    /// fetch.
    pub(super) earlier_digests: Option<Vec<Option<Vec<u64>>>>,
}

impl Read {
    /// A replica's answer for each key, if it sent a valid one.
    fn parse(&self, replica: usize) -> Option<SmallVec<Fetched<'_>, 8>> {
        let (answers, _) = split_fetched(self.answers.get(replica)?, self.local.len())?;
        Some(answers)
    }

    /// The tags whose digest on `replica` differs from the local digest, as pairs of tag hash and
    /// remote digest.
    fn other_tags(&self, replica: usize) -> impl Iterator<Item = (u64, u64)> {
        let answer = self.answers.get(replica).filter(|_| !self.tags.is_empty());
        let theirs = answer.map(|answer| fetched_tags(answer, self.local.len()));
        let pairs = self.tags.iter().zip(theirs.into_iter().flatten());
        pairs
            .filter(|(local, theirs)| local.digest != *theirs)
            .map(|(local, theirs)| (local.hash, theirs))
    }

    /// Builds a `Step::Pull` for each tag in which a replica may have writes that the local vnode
    /// lacks. The step fetches that tag's rows.
    fn pulls(&self, holders: impl Iterator<Item = Holder>) -> Vec<Step> {
        let mut pulls = Vec::new();
        for (replica, from) in holders.enumerate() {
            for (hash, digest) in self.other_tags(replica).filter(|(_, digest)| *digest != 0) {
                pulls.push(Step::Pull(Box::new(Pull {
                    from,
                    hash,
                    digest,
                    cursor: cursor::encode(hash, b""),
                    fetch: self.fetch.copy(),
                })));
            }
        }
        pulls
    }

    /// Builds one local merge request for each replica that sent objects. Each merge gets a fresh
    /// timeout, because the read's timeout may have run out.
    pub(super) fn merges(&self) -> Vec<Box<Request>> {
        let batches = (0..self.answers.len()).map(|replica| self.objects_from(replica));
        let batches = batches.filter(|rows| !rows.is_empty());
        batches.map(|rows| merge_of(&rows, &self.fetch)).collect()
    }

    /// The objects that a replica returned because they differ from the local copies.
    fn objects_from(&self, replica: usize) -> Batch {
        let mut rows = UniqueRows::default();
        for (nth, answer) in self.parse(replica).into_iter().flatten().enumerate() {
            if let (Fetched::Object(object), Some(local)) = (answer, self.local.get(nth)) {
                rows.add(row_key(&self.fetch, nth, local), object);
            }
        }
        rows.batch
    }

    /// Whether a replica's response shows that the replica lacks one of the requested keys, or may
    /// lack rows of a requested tag.
    pub(super) fn lacks_a_key(&self, replica: usize) -> bool {
        let is_missing = |(answer, local): (&Fetched<'_>, &Held)| match answer {
            Fetched::Same => local.digest == 0,
            Fetched::Nothing => true,
            Fetched::Object(_) => false,
        };
        let is_header = |answer: &AnswerBytes| answer.as_slice() == DONE;
        match self.parse(replica) {
            Some(answers) => {
                answers.iter().zip(&self.local).any(is_missing)
                    || self.other_tags(replica).next().is_some()
            }
            // A response with only a header comes from the local replica, so use the local digests.
            None if self.answers.get(replica).is_some_and(is_header) => {
                self.local.iter().any(|local| local.digest == 0) || !self.tags.is_empty()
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

    /// Whether a replica's response differs from the local data. False if the response has an
    /// object that cannot be parsed.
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

/// The row key (hash and key) of the `nth` key in a fetch request.
pub(super) fn row_key<'a>(fetch: &'a Request, nth: usize, held: &Held) -> RowKey<'a> {
    RowKey {
        hash: held.hash,
        key: fetch.words.get(2 * nth),
    }
}

/// Builds a request that merges `rows` into the vnode that sent `fetch`. Its timeout starts now.
pub(super) fn merge_of(rows: &Batch, fetch: &Request) -> Box<Request> {
    Box::new(Request {
        work: Work::Merge,
        words: CommandArgs::copy([rows.as_bytes()]),
        arrived: Instant::now(),
        ..fetch.copy()
    })
}

/// A write batch that skips duplicate rows. Duplicates occur when several commands in one quorum
/// read name the same key.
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
    fn duplicate_rows_are_added_to_a_batch_only_once() {
        let mut rows = UniqueRows::default();
        for key in [b"k", b"l", b"k"] {
            rows.add(RowKey { hash: 1, key }, b"object");
        }
        assert_eq!(rows.batch.changes().count(), 2);
    }
}
