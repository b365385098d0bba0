//! The shared code path from a commit to its replies. Batch calls, typed calls, coverage pages and
//! serial requests all use it.

use tokio::time::Instant;
use vnode_store::Commit;

use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::order::{Earlier, Order};
use crate::replication::{Answered, Replication};
use crate::request::{Replies, Request};
use crate::runner::GuestRunner;
use crate::spans::Moments;
use crate::stats::{CommandStats, Ended};

/// A request that has run, and whose writes are part of the next commit.
pub(crate) struct Finished<'a> {
    answer: Answered<'a>,
    /// The outcome under which a command is counted; `None` if it is not counted.
    ended: Option<Ended>,
}

impl<'a> Finished<'a> {
    #[inline]
    pub(crate) fn new(
        request: Box<Request>,
        result: Result<&'a [u8], Failure>,
        wrote: bool,
    ) -> Finished<'a> {
        let ended = Some(result.as_ref().map_or_else(Failure::ended, |_| Ended::Ok));
        Finished {
            answer: Answered {
                request,
                result,
                wrote,
            },
            ended,
        }
    }
}

/// The components that handle a vnode's requests once they leave its mailbox: ordering,
/// replication, replies and statistics.
pub(crate) struct Outbox<'a> {
    pub(crate) replication: &'a mut Replication,
    pub(crate) order: &'a mut Order,
    pub(crate) replies: &'a mut Replies,
    pub(crate) stats: &'a [CommandStats],
}

impl Outbox<'_> {
    /// Returns the request if it may run now. If it would overtake an earlier command, postpones it
    /// and returns `None`.
    #[inline]
    pub(crate) fn in_order(&mut self, mut request: Box<Request>) -> Option<Box<Request>> {
        match self.order.enter(&mut request) {
            Ok(()) => return Some(request),
            Err(Earlier::Away(token)) => self.replies.postponed.push(request, token),
            Err(Earlier::Unstored) => self.replies.behind_unstored.push(request),
        }
        None
    }

    /// Counts the requests of one commit in the statistics, and passes their replies on to
    /// replication. If the commit has failed, fails the requests that wrote.
    pub(crate) fn conclude<'a>(
        &mut self,
        runner: &mut GuestRunner,
        committed: Result<Option<Commit>, Failure>,
        finished: impl Iterator<Item = Finished<'a>>,
    ) {
        let (now, stats) = (Instant::now(), self.stats);
        let logs = tracing::enabled!(target: "guest", tracing::Level::DEBUG);
        let logged = logs.then(|| runner.version().clone());
        let moments = Moments::of(runner.begun(), now);
        let answers = finished.map(
            |Finished {
                 mut answer,
                 mut ended,
             }| {
                if let (Err(failure), Ok(_), true) = (&committed, &answer.result, answer.wrote) {
                    (answer.result, ended) = (Err(failure.clone()), Some(Ended::Error));
                }
                if let Some(ended) = ended {
                    count(stats, &answer.request, ended, now);
                }
                if let (Some(version), Err(failure)) = (&logged, &answer.result) {
                    log_refusal(version, &answer.request, failure);
                }
                answer
            },
        );
        let commit = committed.as_ref().ok().copied().flatten();
        self.replication.submit(
            (runner, self.order),
            (commit, moments),
            answers,
            self.replies,
        );
    }

    /// Like [`conclude`](Self::conclude), for a single request with its own commit. `ended` says
    /// whether the guest ran and how its call ended, which the reply does not always show.
    pub(crate) fn conclude_one(
        &mut self,
        runner: &mut GuestRunner,
        request: Box<Request>,
        done: Result<(Vec<u8>, Option<Commit>), Failure>,
        ended: Option<Ended>,
    ) {
        let commit = done.as_ref().ok().and_then(|(_, commit)| *commit);
        let result = done
            .as_ref()
            .map(|(reply, _)| &**reply)
            .map_err(Failure::clone);
        let finished = Finished {
            ended,
            ..Finished::new(request, result, true)
        };
        self.conclude(runner, Ok(commit), std::iter::once(finished));
    }

    /// Refuses a command that has not run. The error reply does not wait for any commit.
    pub(crate) fn refuse(
        &mut self,
        version: &GuestVersion,
        request: Box<Request>,
        failure: &Failure,
    ) {
        count(self.stats, &request, failure.ended(), Instant::now());
        log_refusal(version, &request, failure);
        self.replies.refuse(*request, failure);
    }
}

/// Refuses a command whose timeout expired while it was queued, without running it.
pub fn refuse_late(
    _: &GuestVersion,
    request: Box<Request>,
    replies: &mut Replies,
    stats: &[CommandStats],
) {
    let failure = Failure::Timeout {
        within: request.consistency.within(),
        limit: "request_timeout",
    };
    // The metrics count this timeout as `busy`, because the guest did not cause it.
    count(stats, &request, Ended::Busy, Instant::now());
    replies.refuse(*request, &failure);
}

/// Refuses a command that an overloaded vnode sheds before its timeout, without running it.
#[doc(hidden)]
pub fn refuse_shed(request: Box<Request>, replies: &mut Replies, stats: &[CommandStats]) {
    let failure = Failure::Full {
        partition: request.partition,
        why: "more commands arrive than it can run; retry with backoff".into(),
    };
    count(stats, &request, Ended::Busy, Instant::now());
    replies.refuse(*request, &failure);
}

#[inline]
fn count(stats: &[CommandStats], request: &Request, ended: Ended, now: Instant) {
    if request.work.is_named()
        && let Some(stats) = stats.get(usize::from(request.command))
    {
        stats.count(ended, now.saturating_duration_since(request.arrived));
    }
}

/// Logs a command that the guest refused. That is not a fault of the node, but the guest's author
/// may want to see it.
fn log_refusal(version: &GuestVersion, request: &Request, failure: &Failure) {
    if let (Failure::Refused { code, message }, true) = (failure, request.work.is_named()) {
        tracing::debug!(
            target: "guest",
            service = version.guest.descriptor().name,
            partition = %request.partition,
            version = &**version.version(),
            command = %version.command(request.command).map_or("", |spec| &spec.name),
            "refused: {code} {message}"
        );
    }
}
