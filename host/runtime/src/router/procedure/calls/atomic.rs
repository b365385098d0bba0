//! A procedure's calls of `VNODE.ATOMIC`, and the reads that those cover.
//!
//! Reads get their entities' versions only once the procedure is known to need them, so other
//! procedures pay nothing. Its first call on a node finds that out, and runs again.

mod retries;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use vnode::atomic::Ending;
use vnode::failure::Failure;
use vnode::procedure::Round;
use vnode::runaways::digest;
use vnode_protocol::app::atomic::ATOMIC;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_replica::{ERASED_REPLY, Stamp};
use vnode_ring::strong::decode;
use vnode_wasm::app::{Call, Invocation};

use self::retries::Note;
use super::{Calls, Prepared};
use crate::observe::hot_keys;
use crate::registry::is_own_name;
use crate::router::atomic::{self, Atomic, Located, Outcome, Ranges, Reservation};
use crate::router::host_commands::{HostCommand, REVOKE};
use crate::router::once;
use crate::router::procedure::{CALLS_MAX, Liveness, query};
use crate::router::{reply, retry, route};

/// After this many conflicts, a procedure reserves its entities before it reads them.
const CONFLICTS_MAX: u32 = 2;

/// What a procedure has read since its last transaction.
#[derive(Default)]
pub(super) struct ReadSet {
    stamps: BTreeMap<u64, Stamp>,
    /// The reply to each read by its digest, if a client may retry.
    replies: BTreeMap<u64, Vec<u8>>,
    /// The hash beside which the transaction's anchor is, once that is agreed.
    home: Option<u64>,
    /// Whether the reads are already known to be inconsistent.
    is_stale: bool,
    /// Whether there were too many to record, which only a concurrent procedure can cause.
    is_partial: bool,
    /// Why the latest read without an answer has failed.
    failure: Option<Failure>,
    /// The entities of this run and of those that have met conflicts.
    entities: BTreeSet<u64>,
    conflicts: u32,
    reservation: Option<Reservation>,
    /// The note and the replies of a client's first attempt, whose course this run repeats.
    earlier: Option<(Note, Vec<Vec<u8>>)>,
    /// Whether that attempt has read an entity that is erased by now.
    is_erased: bool,
}

impl ReadSet {
    fn add(&mut self, entity: u64, stamp: Stamp, reply: Option<(u64, Vec<u8>)>) {
        self.is_partial |= self.stamps.len().max(self.replies.len()) >= CALLS_MAX;
        if !self.is_partial {
            self.entities.insert(entity);
            self.is_stale |= *self.stamps.entry(entity).or_insert(stamp) != stamp;
            self.replies.extend(reply);
        }
    }

    /// Takes the versions to check, unless some are missing.
    fn take_stamps(&mut self) -> Result<BTreeMap<u64, Stamp>, Failure> {
        match self.is_partial {
            true => Err(uncovered(&format!("they exceed {CALLS_MAX}; split it"))),
            false => Ok(mem::take(&mut self.stamps)),
        }
    }

    fn owner(&self) -> u64 {
        self.reservation.as_ref().map_or(0, |one| one.owner)
    }
}

/// What a call means for a later transaction.
#[derive(Clone, Copy, PartialEq)]
enum Bearing {
    None,
    Read,
    /// A read that may wait, or has several entities.
    WideRead,
    Write,
}

/// What follows a call of `VNODE.ATOMIC`.
pub(crate) enum Sequel {
    Resume(Vec<u8>),
    /// The procedure must run again from this one of the covered rounds.
    Rewind(usize),
}

fn uncovered(why: &str) -> Failure {
    Failure::Usage(format!(
        "the transaction cannot cover the procedure's reads, because {why}"
    ))
}

impl Calls<'_> {
    /// Makes later reads record their versions.
    pub(crate) fn track_reads(&self) {
        self.reads.get_or_init(Box::default);
    }

    /// Ends the procedure's reservation, before it does something that could wait for that.
    #[inline]
    pub(crate) fn release_entities(&self) {
        if let Some(reads) = self.reads.get() {
            reads.lock().reservation = None;
        }
    }

    /// Whether a round is one transaction, which must cover reads.
    #[inline]
    pub(crate) fn must_cover(&self, calls: &[Call]) -> bool {
        matches!(calls, [Call::Command(call)] if call.command == ATOMIC)
            && self.has_read.load(Relaxed)
    }

    /// Returns whether these calls have the first read since the last transaction.
    pub(crate) fn note_reads(&self, calls: &[Call]) -> bool {
        let reads = |call| matches!(self.bearing_of(call), Bearing::Read | Bearing::WideRead);
        calls.iter().any(reads) && !self.has_read.swap(true, Relaxed)
    }

    fn own_ranges(&self) -> Result<Ranges, Failure> {
        Ranges::of(self.runtime, self.service.index.into(), self.executor)
    }

    fn is_own(&self, call: &Invocation) -> bool {
        call.service
            .as_ref()
            .is_none_or(|name| is_own_name(self.service, name))
    }

    fn bearing(&self, target: GuestCommand, words: usize) -> Bearing {
        let table = self.runtime.registry.command_table();
        match table.spec(target).filter(|_| !table.is_procedure(target)) {
            Some(spec) if spec.writes() => Bearing::Write,
            Some(spec)
                if target.service == usize::from(self.service.index)
                    && spec.kind != CommandKind::Any =>
            {
                match spec.covers() || table.may_wait(target) || spec.calls(words).nth(1).is_some()
                {
                    true => Bearing::WideRead,
                    false => Bearing::Read,
                }
            }
            _ => Bearing::None,
        }
    }

    fn bearing_of(&self, call: &Call) -> Bearing {
        let Call::Command(call) = call else {
            return Bearing::None;
        };
        if call.command == ATOMIC && !call.args.is_empty()
            || call.command == REVOKE
            || HostCommand::named(&call.command) == Some(HostCommand::StartJob)
        {
            return Bearing::Write;
        }
        let table = self.runtime.registry.command_table();
        let service = self.service_of(call).ok();
        let target = service.and_then(|one| table.find(one.index.into(), &call.command));
        target.map_or(Bearing::None, |target| {
            self.bearing(target, call.args.len() + 1)
        })
    }

    /// The first of these rounds that reads, provided that all from there on can run again.
    fn first_read(&self, rounds: &[Round]) -> Result<Option<usize>, Failure> {
        let mut first = None;
        for (at, round) in rounds.iter().enumerate() {
            let bearings = Vec::from_iter(round.calls.iter().map(|call| self.bearing_of(call)));
            first = first.or(bearings.contains(&Bearing::Read).then_some(at));
            if bearings.contains(&Bearing::WideRead) {
                return Err(uncovered(
                    "one of them may wait or has several keys; read each entity by itself",
                ));
            }
            if first.is_some() && bearings.contains(&Bearing::Write) {
                return Err(uncovered(
                    "it has written since; make that write first, or a part of the transaction",
                ));
            }
        }
        Ok(first)
    }

    /// Runs a command of a procedure that tracks its reads. `None` if it is no such read.
    pub(super) async fn run_tracked(&self, command: &Prepared) -> Option<Vec<u8>> {
        match self.bearing(command.target, command.words.len()) {
            Bearing::Read => {}
            Bearing::None => return None,
            Bearing::WideRead | Bearing::Write => {
                self.release_entities();
                return None;
            }
        }
        let (ranges, reads) = (self.own_ranges().ok()?, self.reads.get()?);
        let reply = self.read(&ranges, reads, command).await;
        let reply =
            reply.unwrap_or_else(|failure| reply::encode(reads.lock().failure.insert(failure)));
        Some(match self.liveness {
            Liveness::Query(query) => query.interpret(reply),
            _ => reply,
        })
    }

    async fn read(
        &self,
        ranges: &Ranges,
        reads: &parking_lot::Mutex<ReadSet>,
        command: &Prepared,
    ) -> Result<Vec<u8>, Failure> {
        let mut read = Located::new(ranges, command.target, command.words.clone())?;
        let name = digest(read.words.iter());
        let kept =
            (reads.lock().earlier.as_ref()).and_then(|(note, _)| note.reads.get(&name).cloned());
        if let Some(reply) = kept {
            if self.is_erased(ranges, &read) {
                reads.lock().is_erased = true;
                return Ok(ERASED_REPLY.to_vec());
            }
            return Ok(reply);
        }
        self.refuse_at_failpoint()?;
        route::admit(self.runtime, self.service, 1)?;
        if let Liveness::Query(query) = self.liveness {
            read.words = query.watch((self.runtime, self.service), read.hash, &read.words);
        }
        let (reply, stamp) = loop {
            let owner = reads.lock().owner();
            match ranges.read(&read, owner).await? {
                Some(answer) => break answer,
                None => self.release_entities(),
            }
        };
        let kept = self.may_run_again.then(|| (name, reply.clone()));
        reads.lock().add(read.entity, stamp, kept);
        Ok(reply)
    }

    /// Numbers a transaction that covers no read. An empty one does nothing, and uses no number.
    pub(super) fn ready_blind(&self, call: &Invocation) -> Result<u32, Failure> {
        match self.has_read.load(Relaxed) {
            true => Err(uncovered(
                "it runs beside other calls, in a long stream, or after a fetch or a sleep that \
                 followed them; put those reads in `consistent`, and read again before it",
            )),
            false => Ok(self
                .transactions
                .fetch_add((!call.args.is_empty()).into(), Relaxed)),
        }
    }

    /// Runs the procedure's `nth` transaction, which covers no read.
    pub(super) async fn run_blind(&self, call: &Invocation, nth: u32) -> Result<Vec<u8>, Failure> {
        self.release_entities();
        let ranges = Ranges::of(
            self.runtime,
            self.service_of(call)?.index.into(),
            self.executor,
        )?;
        let result = self
            .commit(&ranges, (call, nth), &mut ReadSet::default())
            .await
            .inspect_err(|failure| self.note_failed(&ranges, nth, failure))?;
        result.ok_or_else(|| {
            // Gives the number back, for the same reason as `run_covering`.
            let _ = (self.transactions).compare_exchange(nth + 1, nth, Relaxed, Relaxed);
            once::reused()
        })
    }

    /// Runs a transaction that covers the reads of these rounds.
    pub(crate) async fn run_covering(&self, calls: &[Call], rounds: &[Round]) -> Sequel {
        let tried = self.try_covering(calls, rounds).await;
        // An earlier attempt has made another transaction under this number. The guest may catch
        // the error and go on to that one, which must not apply again under the next number.
        let is_taken = matches!(&tried, Err(failure) if failure.code() == "IDREUSED");
        let sequel = tried.unwrap_or_else(|failure| {
            let error = reply::encode(&failure);
            if let Liveness::Query(query) = self.liveness {
                query.note_failure(&error);
            }
            Sequel::Resume(error)
        });
        self.has_read.store(false, Relaxed);
        if let Sequel::Resume(_) = sequel {
            self.transactions.fetch_add((!is_taken).into(), Relaxed);
            drop(self.reads.get().map(|reads| mem::take(&mut *reads.lock())));
        }
        sequel
    }

    async fn try_covering(&self, calls: &[Call], rounds: &[Round]) -> Result<Sequel, Failure> {
        let [Call::Command(call)] = calls else {
            return Err(route::no_such_command());
        };
        let nth = self.transactions.load(Relaxed);
        let Some(first) = self.first_read(rounds)? else {
            return Box::pin(self.run_blind(call, nth))
                .await
                .map(Sequel::Resume);
        };
        if !self.is_own(call) {
            return Err(uncovered("it belongs to another service"));
        }
        let ranges = self.own_ranges()?;
        let Some(shared) = self.reads.get() else {
            self.track_reads();
            return Ok(Sequel::Rewind(first));
        };
        let mut reads = mem::take(&mut *shared.lock());
        let committed = self.commit(&ranges, (call, nth), &mut reads).await;
        if let Some(result) =
            committed.inspect_err(|failure| self.note_failed(&ranges, nth, failure))?
        {
            return Ok(Sequel::Resume(result));
        }
        (reads.reservation, reads.is_stale) = (None, false);
        reads.conflicts += 1;
        if reads.conflicts >= CONFLICTS_MAX && reads.earlier.is_none() {
            // Further conflicts come from a failover or a backup, which take time.
            let pause_ms = u64::from(reads.conflicts - CONFLICTS_MAX).min(100);
            if pause_ms > 0 {
                tokio::time::sleep(std::time::Duration::from_millis(pause_ms)).await;
            }
            let entities = Vec::from_iter(reads.entities.iter().copied());
            reads.reservation = Reservation::take(&ranges, entities, !call.args.is_empty()).await;
        }
        *shared.lock() = reads;
        Ok(Sequel::Rewind(first))
    }

    /// Checks the commands of a transaction like calls of their own.
    fn locate(&self, ranges: &Ranges, call: &Invocation) -> Result<Vec<Located>, Failure> {
        if matches!(self.liveness, Liveness::Query(_)) && !call.args.is_empty() {
            return Err(query::refusal("it makes a transaction"));
        }
        let (table, mut located) = (self.runtime.registry.command_table(), Vec::new());
        for command in atomic::commands(&call.args)? {
            let (target, _, words) = self.check(&table, &ranges.service, command)?;
            let one = Located::new(ranges, target, words)?;
            hot_keys::offer_call(self.runtime, &table, (target, &one.words));
            located.push(one);
        }
        if !located.is_empty() {
            self.refuse_at_failpoint()?;
            route::admit(self.runtime, &ranges.service, located.len())?;
        }
        Ok(located)
    }

    /// Returns the result of the procedure's `nth` transaction; `None` if it must read again.
    async fn commit(
        &self,
        ranges: &Ranges,
        (call, nth): (&Invocation, u32),
        reads: &mut ReadSet,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut transaction = Atomic::new(ranges, self.locate(ranges, call)?);
        (transaction.reads, transaction.owner) = (reads.take_stamps()?, reads.owner());
        if self.may_run_again && !call.args.is_empty() {
            Box::pin(self.record_failures()).await?;
        }
        let is_empty = call.args.is_empty() && transaction.reads.is_empty();
        let note = match self.may_run_again && (!is_empty || reads.earlier.is_some()) {
            true => Box::pin(self.anchor(&mut transaction, nth, reads)).await?,
            false => {
                // If all its reads have failed, it uses up its number and stores nothing.
                if let Some(failure) = &reads.failure {
                    self.note_failed(ranges, nth, failure);
                }
                Note::default()
            }
        };
        let writes = transaction.commands.iter().any(|one| one.writes);
        let mut is_retry = reads.earlier.is_some();
        let mut outcome = match reads.earlier.take() {
            Some(_) if reads.is_erased => return Ok(Some(ERASED_REPLY.to_vec())),
            // That attempt has only read, and has stopped short of this one, for example at a call
            // that failed. Its reads are outdated, so this one starts over under the next number.
            Some((_, replies)) if replies.is_empty() && !is_empty => {
                self.transactions.fetch_add(1, Relaxed);
                reads.home = None;
                return Ok(None);
            }
            Some((first, replies)) if first.commands == note.commands => {
                Outcome::Committed(replies)
            }
            Some(_) => return Err(once::reused()),
            None if reads.is_stale => {
                ranges.service.transactions.count(Ending::Conflict);
                Outcome::Changed
            }
            None => {
                let committed = match self.liveness {
                    Liveness::Step(step) if writes => step.writer.commit(&mut transaction).await,
                    _ => transaction.commit().await,
                };
                committed.inspect_err(|failure| {
                    let is_uncertain = retry::is_lost(&reply::encode(failure));
                    self.has_written.fetch_or(writes && is_uncertain, Relaxed);
                })?
            }
        };
        if let Outcome::Refused(error) = outcome {
            outcome = transaction.refuse(error).await?;
        }
        let replies = match outcome {
            Outcome::Committed(replies) => replies,
            Outcome::Earlier(first, replies) => {
                let first: Note = decode(&first).ok_or_else(once::reused)?;
                if first != note {
                    reads.earlier = Some((first, replies));
                    return Ok(None);
                }
                is_retry = true;
                replies
            }
            Outcome::Refused(error) => return Ok(Some(error)),
            Outcome::Changed => {
                reads
                    .entities
                    .extend(transaction.commands.iter().map(|one| one.entity));
                return Ok(None);
            }
        };
        self.has_written.fetch_or(writes, Relaxed);
        if is_retry
            && transaction
                .commands
                .iter()
                .any(|one| self.is_erased(ranges, one))
        {
            return Ok(Some(ERASED_REPLY.to_vec()));
        }
        if let Liveness::Watched = self.liveness {
            for one in transaction.commands.iter().filter(|one| one.writes) {
                self.runtime
                    .pubsub
                    .note_written(ranges.service.placement.watched(one.hash));
            }
        }
        Ok(Some(transaction.result(&replies)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_transaction_covers_more_reads_than_were_recorded() {
        let stamp: Stamp = decode(&[0; 3]).unwrap();
        for count in [CALLS_MAX, CALLS_MAX + 1] {
            let (mut wide, mut deep) = (ReadSet::default(), ReadSet::default());
            for nth in 0..count as u64 {
                wide.add(nth, stamp, None);
                deep.add(0, stamp, Some((nth, Vec::new())));
            }
            assert_eq!(wide.take_stamps().is_ok(), count == CALLS_MAX);
            assert_eq!(deep.take_stamps().is_ok(), count == CALLS_MAX);
        }
    }
}
