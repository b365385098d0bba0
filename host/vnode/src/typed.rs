//! Runs commands through the guest's typed interface (one command per call), each with its own
//! commit. Also runs coverage commands, a page at a time. Most commands use the faster path in
//! [`turn`](crate::turn).

use std::sync::Arc;
use std::time::Duration;

use vnode_protocol::trace_context::TraceContext;
use vnode_replica::tasks::Chain;
use vnode_store::{Commit, StoreError};
use vnode_wasm::{CoveragePage, Done, Refusal, usage};

use crate::failure::Failure;
use crate::job::{Args, Job, command_of};
use crate::op::codec::Annotated;
use crate::op::{Body, Invocation, Trigger};
use crate::request::Request;
use crate::runner::{Culprit, GuestRunner, Stopped};
use crate::stats::Ended;
use crate::stored_reply::StoredReply;
use crate::trial::Trial;
use crate::{serial, transaction};

/// Why a command must run again on the blocking pool. It has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The command needs a row from disk.
    Cold,
    /// The command exceeds the time limit for running on an executor thread.
    Slow,
}

/// A command's reply and commit.
type Reply = Result<(Vec<u8>, Option<Commit>), Failure>;

/// The result of [`invoke`].
pub(crate) type Invoked = Result<(Reply, Option<Ended>), Retry>;

/// Runs a command or transaction and commits its writes, unless it has already run. In that case,
/// returns the reply stored for its idempotency token, or its task's receipt. The second value is
/// the outcome to count in the metrics; `None` for a reply stored for a token.
pub(crate) fn invoke(
    (runner, trial): (&mut GuestRunner, &mut Trial),
    request: &Request,
    invocation: Invocation<'_>,
    budget: Duration,
) -> Invoked {
    let memo = StoredReply::of(runner, request);
    if let Some(first) = serial::recall(runner, memo.as_ref()).transpose() {
        return Ok((first.map(|reply| (reply, None)), None));
    }
    let trigger = invocation.origin.and_then(|origin| origin.decode());
    let version = Arc::clone(runner.version());
    let args: Args<'_> = request.words.args().collect();
    let is_of_task = trigger.is_some_and(Trigger::is_of_task);
    let is_timed = is_of_task && runner.service().timeline.era() != 0;
    set_trace(runner, request, true);
    if is_of_task && let Some(replica) = runner.replica() {
        let chain = invocation.origin.and_then(|origin| origin.chain());
        replica.tasks().lineage.chain = Some(chain.unwrap_or(Chain::new(request.now_ms)));
    }
    let run = || {
        if is_timed {
            let observed = runner.try_replica()?.history().observe_time(request.now_ms);
            observed.map_err(Refusal::from)?;
        }
        if let (Some(trigger), Some(replica)) = (trigger, runner.replica())
            && let Some(reply) = trigger.earlier_reply(replica, (request.hash, request.now_ms))?
        {
            return Ok(Ok((reply, None)));
        }
        if let Some(Trigger::Query(watcher)) = trigger {
            let watched = runner.service().placement.watched(request.hash);
            runner.try_replica()?.watch_for(watched, watcher);
        }
        let (steps, transaction) = match invocation.body {
            Body::Command | Body::Visit(_) => (None, None),
            Body::Transaction(encoded) => {
                match transaction::steps(runner, encoded.decode()?, request)? {
                    None => return Ok(Ok((transaction::aborted(), None))),
                    steps => (steps, Some(encoded)),
                }
            }
        };
        let command =
            command_of(&version, request, &args).ok_or_else(|| runner.missing_command())?;
        let job = Job {
            memo: memo.as_ref(),
            origin: trigger.map(|trigger| (trigger, request.hash)),
            steps: steps.as_deref(),
            transaction,
            ..Job::plain(request.command, command, request.words.caller())
        };
        match trial.execute(runner, &job, budget) {
            Ok(Done::Ok(reply, commit)) => Ok(Ok((reply.items, commit))),
            Ok(Done::Refused { code, message }) => {
                runner.serving().note_refusal(request.command, &code);
                let refusal = Failure::of_refusal((code, message), runner.try_state()?);
                if refusal.is_of_guest() {
                    let mut reply = Vec::new();
                    refusal.write(&mut reply);
                    serial::remember(runner, memo.as_ref(), &reply)?;
                }
                Err(refusal)
            }
            Ok(Done::Store(error)) => {
                // Stop the guest instance, because it may have cached writes that were not applied.
                runner.stop();
                Err(Failure::of_store(&error, runner.partition()))
            }
            Err(stopped) => {
                recover(runner, stopped, request, budget).map_or_else(|retry| Ok(Err(retry)), Err)
            }
        }
    };
    let (done, used) = usage::watch(run);
    set_trace(runner, request, false);
    if is_of_task && let Some(replica) = runner.replica() {
        replica.tasks().lineage.chain = None;
    }
    let (reply, ended) = match done {
        Ok(done) => (Ok(done?), Ended::Ok),
        Err(failure) => {
            let ended = failure.ended();
            (reject(runner, request, trigger, failure), ended)
        }
    };
    Ok(match trigger {
        Some(Trigger::Query(_)) if !used.is_personal => (share(reply), Some(ended)),
        _ if is_timed => {
            let time_ms = runner.service().timeline.time(request.now_ms);
            let timed =
                reply.map(|(reply, commit)| (Annotated::Timed(time_ms, &reply).encode(), commit));
            (timed, Some(ended))
        }
        _ => (reply, Some(ended)),
    })
}

/// Makes the messages and requests of a traced command continue its trace, while it `is_running`.
#[inline]
fn set_trace(runner: &mut GuestRunner, request: &Request, is_running: bool) {
    let Some(parent) = request.words.trace() else {
        return;
    };
    let own = runner
        .service()
        .tracer()
        .map(|tracer| tracer.child(parent, request.id));
    if let Some(replica) = runner.replica() {
        replica.tasks().lineage.trace = own.filter(|_| is_running).map(TraceContext::to_bytes);
    }
}

/// Marks the guest's reply or error as the same for every user.
fn share(reply: Reply) -> Reply {
    match reply {
        Ok((reply, commit)) => Ok((Annotated::Shared(&reply).encode(), commit)),
        Err(failure) if failure.is_of_guest() => {
            let mut error = Vec::new();
            failure.write(&mut error);
            Ok((Annotated::Shared(&error).encode(), None))
        }
        Err(failure) => Err(failure),
    }
}

/// Stops the instance after a guest call that returned no result. Returns the command's failure,
/// unless the command can be retried.
pub(crate) fn recover(
    runner: &mut GuestRunner,
    stopped: Stopped,
    request: &Request,
    budget: Duration,
) -> Result<Failure, Retry> {
    match stopped {
        Stopped::Down(failure) => Ok(failure),
        Stopped::Cold => {
            discard(runner);
            Err(Retry::Cold)
        }
        Stopped::Damaged(error) => {
            discard(runner);
            Ok(Failure::of_store(&error, runner.partition()))
        }
        Stopped::Guest(error) => {
            let call = Culprit::of_request(runner, request);
            runner.drop_instance_after(&call, &error, budget);
            if runner.needs_more_time(&error, budget) {
                runner.last_overrun = Some((request.id, budget));
                return Err(Retry::Slow);
            }
            runner.serving().note_failure(request.command);
            let name = runner
                .version()
                .command(request.command)
                .map_or("", |spec| &spec.name);
            Ok(Failure::of_guest(
                error,
                runner.partition(),
                name,
                runner.budget(),
            ))
        }
    }
}

/// Drops the instance and the uncommitted writes of a guest that is not at fault.
fn discard(runner: &mut GuestRunner) {
    runner.rest();
    if let Some(state) = runner.state() {
        state.roll_back();
    }
}

/// Builds the reply to a failed command. If the command is a task and the guest caused the failure,
/// the reply is a task receipt that records the error. Otherwise returns the failure as `Err`.
fn reject(
    runner: &mut GuestRunner,
    request: &Request,
    trigger: Option<Trigger>,
    failure: Failure,
) -> Reply {
    let Some(trigger) = trigger.filter(|one| one.is_of_task() && failure.is_of_guest()) else {
        return Err(failure);
    };
    let (error, of) = (failure.fault().to_string(), (request.hash, request.now_ms));
    let staged =
        runner.commit_staged(|replica| Ok(trigger.stage_receipt(replica, of, Err(error))?));
    Ok((staged?.0, None))
}

/// Runs one page of a coverage command and commits its writes.
pub(crate) fn cover(
    (runner, trial): (&mut GuestRunner, &mut Trial),
    job: &Job<'_>,
    budget: Duration,
) -> Result<(CoveragePage, Option<Commit>), Failure> {
    let partition = runner.partition();
    match trial.execute(runner, job, budget) {
        Ok(Done::Ok(mut page, commit)) => {
            if runner.has_candidate() {
                page.version = runner.version().version().to_string();
            }
            Ok((page, commit))
        }
        Ok(Done::Refused { code, message }) => {
            runner.serving().note_refusal(job.number, &code);
            Err(Failure::Refused { code, message })
        }
        Ok(Done::Store(error)) => {
            // Stop the guest instance, because it may have cached writes that were not applied.
            runner.stop();
            Err(Failure::of_store(&error, partition))
        }
        Err(Stopped::Down(failure)) => Err(failure),
        Err(Stopped::Cold) => Err(Failure::of_store(&StoreError::WouldBlock, partition)),
        Err(Stopped::Damaged(error)) => {
            discard(runner);
            Err(Failure::of_store(&error, partition))
        }
        Err(Stopped::Guest(error)) => {
            runner.drop_instance_after(&Culprit::of_command(job.command.name), &error, budget);
            runner.serving().note_failure(job.number);
            Err(Failure::of_guest(
                error,
                partition,
                job.command.name,
                budget,
            ))
        }
    }
}
