//! Makes one attempt to run a task, and records its outcome.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::{Origin, receipt_of};
use vnode::request::Work;
use vnode::service::{Service, TaskOutcome};
use vnode::tasks::TaskRequest;
use vnode_protocol::descriptor::CommandKind;
use vnode_replica::tasks::{Action, Cause, Invocation, Settlement, StoredTask, Ticket};
use vnode_ring::strong::encode;

use super::secrets;
use super::{cleanup, http, is_paused, request, stream_of};
use crate::Runtime;
use crate::router::route::{self, Route};
use crate::router::submit::{Submission, submit_at};

/// The default number of failed attempts after which a task becomes a dead letter. With backoff,
/// these attempts take about three minutes.
const ATTEMPTS_DEFAULT: u32 = 12;
/// Maximum length of the error message that is stored with a task.
const ERROR_CHARS_MAX: usize = 512;

/// A task as its vnode has handed it out.
pub(super) struct Taken {
    pub(super) stored: StoredTask,
    /// The identity of a message, if the cluster's feature level supports sending it.
    pub(super) identity: Option<u64>,
    /// When the dispatcher asked for the task.
    pub(super) at_ms: u64,
}

/// Why an attempt has not succeeded.
enum Failed {
    /// The task itself, its command or its HTTP endpoint caused the failure.
    Rejected(String),
    /// The endpoint failed, and requested this many milliseconds of delay before the next attempt.
    Postponed(String, u64),
    /// The attempt failed because of a cluster problem, so it does not count against the task.
    Deferred(Failure),
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Failed {
        Failed::Deferred(failure)
    }
}

/// Makes one attempt to run a task. `is_repeat` means that an earlier attempt may have been made.
pub(super) async fn run(runtime: &Runtime, service: &Service, taken: &Taken, is_repeat: bool) {
    let StoredTask { version, task } = &taken.stored;
    let attempts_max = service.settings().limits.delivery_attempts;
    let attempts_max = attempts_max.map_or(ATTEMPTS_DEFAULT, |attempts_max| {
        attempts_max.try_into().unwrap_or(u32::MAX)
    });
    let is_last = task.rejections + 1 >= attempts_max;
    let reject = |why: String, delay_ms| {
        let why: String = why.chars().take(ERROR_CHARS_MAX).collect();
        if is_last {
            let (service, id, kind) = (service.name(), version.id, version.id.kind.name());
            tracing::warn!(service, kind, %id, why, "a task has become a dead letter");
        }
        let failed = Settlement::Failed(why, Some(attempts_max));
        (TaskOutcome::Rejected, Some(failed), delay_ms)
    };
    // On a repeat attempt, HTTP 409 may mean that an earlier attempt is still running, so it is
    // retried. On the last attempt, a 409 is final.
    let attempted = attempt(runtime, service, taken, is_repeat && !is_last).await;
    let (outcome, settlement, delay_ms) = match attempted {
        Ok(settlement) => (TaskOutcome::Done, settlement, 0),
        Err(Failed::Deferred(failure)) => {
            let failed = Settlement::Failed(failure.to_string(), None);
            (TaskOutcome::Deferred, Some(failed), 0)
        }
        Err(Failed::Rejected(why)) => reject(why, 0),
        Err(Failed::Postponed(why, delay_ms)) => reject(why, delay_ms),
    };
    service.tasks.count(version.id.kind, outcome);
    if let Some(settlement) = settlement {
        let range = runtime.ring_size().range_of(version.id.hash);
        let settle = encode(&TaskRequest::Settle(*version, settlement));
        // If this request is lost, the task is retried when its lease expires.
        drop(request(runtime, service, range, &[&settle, &encode(&delay_ms)]).await);
    }
}

/// Runs the task, and returns the outcome that the caller must still record. Returns `None` if the
/// task ran a command on its own tag, since that command completes the task in the same commit.
async fn attempt(
    runtime: &Runtime,
    service: &Service,
    taken: &Taken,
    retries_conflict: bool,
) -> Result<Option<Settlement>, Failed> {
    if is_paused(runtime, service) {
        return Err(Failure::NotActive("the service's effects are paused".into()).into());
    }
    let StoredTask { version, task } = &taken.stored;
    let id = version.id;
    let complete = async |run: &Invocation| {
        let words = Origin::Task(*version).words(args_of(run));
        let invoked = invoke(
            runtime,
            service,
            run,
            (words, id.hash),
            runtime.clock.now_ms(),
        )
        .await;
        invoked.map(|()| None)
    };
    match &task.action {
        Action::Timer { run, .. } => complete(run).await,
        Action::Message { service: to, run } => {
            let receiver = receiver(runtime, to)?;
            let stream = stream_of(runtime, service, (id.hash, id.queue));
            let ticket = task.is_sequenced.then_some(Ticket {
                stream,
                seq: id.seq,
                nonce: id.nonce,
                attempt: task.attempts,
            });
            let key = run.args.first().map_or(&[][..], Vec::as_slice);
            let origin = Origin::Message(ticket);
            let words = match taken
                .identity
                .map(|identity| Cause::of_message(stream, identity))
            {
                Some(cause) => origin.caused_words(cause, args_of(run)),
                None => origin.words(args_of(run)),
            };
            let to = (words, receiver.placement.hash_of(key));
            let now_ms = runtime.clock.now_ms();
            if cleanup::is_stale(runtime, receiver, (taken.at_ms, now_ms)) {
                return Err(Failure::NotActive("the delivery attempt is too old".into()).into());
            }
            invoke(runtime, receiver, run, to, now_ms).await?;
            Ok(Some(Settlement::Succeeded))
        }
        Action::Http {
            request,
            on_response,
        } => {
            if !service.settings().endpoints.allows(&request.url) {
                return Err(Failed::Rejected(
                    "the URL is no longer on the service's HTTP allowlist".into(),
                ));
            }
            let stream = stream_of(runtime, service, (id.hash, id.queue));
            let key = format!("{stream:016x}{:016x}", id.nonce);
            let request = secrets::fill_in(runtime.view().map(), service.name(), request.clone());
            let request = request.map_err(Failed::Rejected)?;
            let response = http::send(request, key, runtime.clock.now_ms()).await;
            let response = response.map_err(Failed::Rejected)?;
            let status = response.status;
            let is_final = !(http::is_transient(status) || status == 409 && retries_conflict);
            match on_response {
                Some(run) if is_final => {
                    let mut run = run.clone();
                    run.args
                        .extend([status.to_string().into_bytes(), response.body]);
                    complete(&run).await
                }
                None if (200..300).contains(&status) => Ok(Some(Settlement::Succeeded)),
                _ => Err(Failed::Postponed(
                    format!("the endpoint returned HTTP {status}"),
                    response.retry_after_ms,
                )),
            }
        }
    }
}

fn args_of(run: &Invocation) -> impl Iterator<Item = &[u8]> {
    run.args.iter().map(Vec::as_slice)
}

fn receiver<'a>(runtime: &'a Runtime, name: &str) -> Result<&'a Service, Failed> {
    let view = runtime.view();
    let services = view.map().services();
    let mut hosted = services.hosted().into_iter().map(|(known, _)| known);
    if !hosted.any(|known| known.eq_ignore_ascii_case(name) && !services.is_removed(known)) {
        return Err(Failed::Rejected(format!("there is no service {name}")));
    }
    let service = runtime.registry.service(name).map(|service| &**service);
    service.ok_or_else(|| Failure::NotActive(format!("this node has not loaded {name} yet")).into())
}

/// Runs a task's command. The command is rejected unless it is a write and the tag of its key
/// hashes to `hash`.
async fn invoke(
    runtime: &Runtime,
    service: &Service,
    run: &Invocation,
    (words, hash): (CommandArgs, u64),
    now_ms: u64,
) -> Result<(), Failed> {
    let name = format!("{}.{}", service.name(), run.command);
    let reject = |why: &str| Failed::Rejected(format!("{name:.80} {why}"));
    let commands = runtime.registry.command_table();
    let Some(target) = commands.find(service.index.into(), &run.command) else {
        return Err(reject("does not exist"));
    };
    let spec = commands.spec(target);
    if !spec.is_some_and(|spec| spec.kind == CommandKind::Write && spec.takes(words.len())) {
        return Err(reject(
            "is not a write command, or has the wrong number of arguments",
        ));
    }
    let range = match route::locate(runtime, &commands, target, &words) {
        Ok(Route::One {
            partition,
            hash: found,
        }) if found == hash => partition,
        Err(failure) if !matches!(failure, Failure::Usage(_) | Failure::TooBig(_)) => {
            return Err(failure.into());
        }
        _ => return Err(reject("uses keys whose tag differs from the task's tag")),
    };
    let submission = Submission {
        service: target.service,
        command: target.command,
        work: Work::Command,
        id: runtime.router.next_id(),
        range,
        hash,
        words,
        consistency: runtime.registry.consistency(&commands, target),
        is_traced: false,
    };
    let reply = submit_at(runtime, (None, now_ms), submission, true).await?;
    receipt_of(&reply)?.map_err(Failed::Rejected)
}
