//! A worker generates the requests of one connection and verifies the replies. It does no I/O and
//! reads no clock.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::random::{Keys, SplitMix64};
use super::reply::{self, Malformed, Reply};
use super::values::{LOADER, Values, WriteId};
use super::verify::{self, History, Known, ReplyContext, Violation};
use super::windows::{Failures, Windows};
use super::workload::{Check, Substitutions, Workload};

/// Maximum number of keys in the write histories of all workers combined. The histories are used to
/// verify replies.
const REMEMBERED_MAX: usize = 2_000_000;

/// The read-only state that all workers share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) workload: Workload,
    pub(super) values: Values,
    pub(super) keys: Keys,
    /// Keys whose preload write had to be retried. The failed attempt may still take effect during
    /// the run.
    pub(super) refilled: HashSet<u64>,
    /// The random seed of the run.
    pub(super) seed: u64,
    /// The number of workers.
    pub(super) workers: u16,
}

impl Shared {
    /// Appends the request that preloads `key`.
    pub(super) fn load(&self, key: u64, out: &mut Vec<u8>) {
        let write_id = WriteId {
            worker: LOADER,
            seq: 0,
        };
        if let Some(template) = &self.workload.load {
            template.write(
                &Substitutions {
                    key,
                    write_id,
                    values: &self.values,
                    cursor: b"0",
                },
                out,
            );
        }
    }
}

/// The results and failures that one thread has counted.
pub(super) struct Tally {
    pub(super) windows: Windows,
    pub(super) failures: Failures,
}

impl Tally {
    fn fail(&mut self, operation: usize, kind: &str, message: impl FnOnce() -> String) {
        self.windows.fail(operation);
        self.failures.add(operation, kind, message);
    }
}

/// A request that is waiting for its reply.
struct InFlight {
    operation: usize,
    check: Check,
    key: u64,
    seq: u64,
    known: Known,
    /// The time from which the request's latency is measured. At a fixed request rate, this is the
    /// scheduled rather than the actual send time.
    since: Duration,
    /// The actual send time.
    at: Duration,
}

/// The state of one benchmark client.
pub(super) struct Worker {
    number: u16,
    rng: SplitMix64,
    seq: u64,
    history: Option<History>,
    cursor: Vec<u8>,
    in_flight: VecDeque<InFlight>,
    /// Encoded requests that have not been written yet.
    pub(super) output: Vec<u8>,
}

impl Worker {
    /// Creates the worker with this number.
    pub(super) fn new(number: u16, shared: &Shared) -> Self {
        let share = REMEMBERED_MAX / usize::from(shared.workers.max(1));
        Self {
            number,
            rng: SplitMix64::of(shared.seed, number.into()),
            seq: 0,
            history: shared.workload.remembers().then(|| History::new(share)),
            cursor: b"0".to_vec(),
            in_flight: VecDeque::new(),
            output: Vec::new(),
        }
    }

    /// The number of requests waiting for a reply.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// When the oldest request in flight was sent.
    pub(super) fn waits_since(&self) -> Option<Duration> {
        self.in_flight.front().map(|request| request.at)
    }

    /// Queues one randomly chosen operation. `now` is its send time, and its latency is measured
    /// from `since`.
    pub(super) fn enqueue(&mut self, shared: &Shared, since: Duration, now: Duration) {
        let (number, key) = self.draw(shared);
        let Some(operation) = shared.workload.operations.get(number) else {
            return;
        };
        self.seq += 1;
        let write_id = WriteId {
            worker: self.number,
            seq: self.seq,
        };
        let substitutions = Substitutions {
            key,
            write_id,
            values: &shared.values,
            cursor: &self.cursor,
        };
        operation.template.write(&substitutions, &mut self.output);
        let known = match self.history.as_ref().and_then(|history| history.of(key)) {
            Some(number) => Known::Seen(number),
            None if shared.workload.load.is_some() => Known::Loaded,
            None => Known::Nothing,
        };
        let check = operation.check;
        self.in_flight.push_back(InFlight {
            operation: number,
            check,
            key,
            seq: self.seq,
            known,
            since,
            at: now,
        });
    }

    /// Randomly picks an operation and its key. If it picks `get-own-puts` before the worker has
    /// any acknowledged put, it picks again.
    fn draw(&mut self, shared: &Shared) -> (usize, u64) {
        loop {
            let number = shared.workload.draw(&mut self.rng);
            let check = shared
                .workload
                .operations
                .get(number)
                .map(|operation| operation.check);
            if check != Some(Check::GetOwnPut) {
                return (number, shared.keys.draw(&mut self.rng));
            }
            if let Some(key) = self
                .history
                .as_ref()
                .and_then(|history| history.any(&mut self.rng))
            {
                return (number, key);
            }
        }
    }

    /// Verifies the complete replies in `bytes`, and returns the number of bytes consumed.
    ///
    /// # Errors
    /// Fails on a malformed or unsolicited reply. The caller must then drop the connection and call
    /// [`Self::lose`].
    pub(super) fn receive(
        &mut self,
        bytes: &[u8],
        now: Duration,
        shared: &Shared,
        tally: &mut Tally,
    ) -> Result<usize, Malformed> {
        let mut at = 0;
        while let Some((reply, length)) = reply::parse(bytes.get(at..).unwrap_or_default())? {
            at += length;
            // A reply without a request means that the connection is out of sync.
            let request = self.in_flight.pop_front().ok_or(Malformed)?;
            self.check_reply(&request, reply, now, shared, tally);
        }
        Ok(at)
    }

    fn check_reply(
        &mut self,
        request: &InFlight,
        reply: Reply<'_>,
        now: Duration,
        shared: &Shared,
        tally: &mut Tally,
    ) {
        if reply != Reply::Simple(b"OK") {
            self.record_unacknowledged(request);
        }
        if let Reply::Error(message) = reply {
            let message = String::from_utf8_lossy(message);
            let code = message.split(' ').next().unwrap_or_default();
            return tally.fail(request.operation, code, || message.to_string());
        }
        if let (Check::Scan, Reply::Array(members)) = (request.check, reply) {
            match reply::parse(members) {
                Ok(Some((Reply::Bulk(cursor), _))) => cursor.clone_into(&mut self.cursor),
                _ => {
                    return tally.fail(request.operation, Violation::Unexpected.word(), || {
                        "the SCAN reply has no cursor".into()
                    });
                }
            }
        }
        let context = ReplyContext {
            worker: self.number,
            seq: request.seq,
            key: request.key,
            values: &shared.values,
            history: self.history.as_ref(),
            refilled: &shared.refilled,
        };
        match verify::check_reply(request.check, request.known, &context, reply) {
            Ok(number) => {
                tally
                    .windows
                    .succeed(request.operation, now.saturating_sub(request.since));
                if let (Some(number), Some(history)) = (number, &mut self.history) {
                    history.learn(request.key, number, &mut self.rng);
                }
            }
            Err(violation) => tally.fail(request.operation, violation.word(), || {
                explain(request, reply, violation)
            }),
        }
    }

    /// Fails all requests in flight, whose outcome is unknown, and discards unsent output.
    pub(super) fn lose(&mut self, kind: &str, message: &str, tally: &mut Tally) {
        for request in std::mem::take(&mut self.in_flight) {
            self.record_unacknowledged(&request);
            tally.fail(request.operation, kind, || message.to_owned());
        }
        self.output.clear();
    }

    /// Records a put that did not return OK, since it may still take effect at any time.
    fn record_unacknowledged(&mut self, request: &InFlight) {
        if let (Check::Put, Some(history)) = (request.check, &mut self.history) {
            history.fail(request.seq);
        }
    }
}

/// Describes an incorrect reply, with the key and what was known about it.
fn explain(request: &InFlight, reply: Reply<'_>, violation: Violation) -> String {
    let known = match request.known {
        Known::Nothing => "no earlier value of the key is known".into(),
        Known::Loaded => "the key was preloaded before the run".into(),
        Known::Seen(number) => format!("{number} was acknowledged"),
    };
    let shown = match reply {
        Reply::Bulk(value) | Reply::Simple(value) => {
            let start = value.get(..value.len().min(24)).unwrap_or_default();
            format!(
                "{:?} ({} bytes)",
                String::from_utf8_lossy(start),
                value.len()
            )
        }
        Reply::Nil => "nil".into(),
        Reply::Int(number) => number.to_string(),
        Reply::Array(_) => "an array".into(),
        Reply::Error(_) | Reply::Other => "something else".into(),
    };
    let next = match violation {
        Violation::Wrong => {
            "; if another benchmark run uses the same keys, give each run its own key range with \
             --first-key"
        }
        _ => "",
    };
    format!("key {}: {known}; the reply was {shown}{next}", request.key)
}

#[cfg(test)]
#[path = "worker_tests.rs"]
pub(super) mod tests;
