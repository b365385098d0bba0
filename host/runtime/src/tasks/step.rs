//! Carries out one attempt of a workflow's step. The workflow decides whether there is another.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::{Trigger, result_of};
use vnode::service::Service;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::resp::write;
use vnode_replica::tasks::{Action, Cause, HttpRequest, Invocation};
use vnode_workflow::tasks::Attempt;
use vnode_workflow::{Call, error};

use super::attempt::{Failed, Taken, args_of, invoke, receiver};
use super::{http, stream_of};
use crate::Runtime;
use crate::router::{permissions, read, retry};

/// Runs a task if it is an attempt of a step, and returns the command that records its result. An
/// error means that the result is unknown, so that the same attempt must be made again.
pub(super) async fn run(
    runtime: &Runtime,
    service: &Service,
    taken: &Taken,
    is_repeat: bool,
) -> Result<Option<Invocation>, Failure> {
    let action = &taken.stored.task.action;
    let has_workflows = || {
        let mut versions = service.guest_versions().into_iter();
        versions.any(|version| !version.guest.manifest().workflows.is_empty())
    };
    let Some(attempt) = action
        .invocation()
        .and_then(Attempt::of)
        .filter(|_| has_workflows())
    else {
        return Ok(None);
    };
    let (result, retry_after_ms) = match action {
        Action::Http { request, .. } => {
            send(
                runtime,
                service,
                (request, attempt),
                is_repeat || !attempt.is_first(),
            )
            .await
        }
        _ => match call(runtime, service, taken, attempt.call()).await {
            Ok(result) => (result, 0),
            Err(Failed::Deferred(failure)) => return Err(failure),
            Err(Failed::Rejected(why) | Failed::Postponed(why, _)) => (error("ERR", &why), 0),
        },
    };
    Ok(Some(attempt.ended(result, retry_after_ms)))
}

async fn call(
    runtime: &Runtime,
    own: &Service,
    taken: &Taken,
    call: Option<Call>,
) -> Result<Vec<u8>, Failed> {
    let Call { service, run } =
        call.ok_or_else(|| Failed::Rejected("the call is damaged".into()))?;
    let receiver = service.map_or(Ok(own), |name| receiver(runtime, &name))?;
    if let Err(failure) = permissions::check_callable(runtime, own, receiver) {
        return Ok(error(failure.code(), &failure.to_string()));
    }
    let table = runtime.registry.command_table();
    let plain = CommandArgs::copy(std::iter::once(run.command.as_bytes()).chain(args_of(&run)));
    let target = table.find(receiver.index.into(), &run.command);
    let found = target.and_then(|target| Some((target, table.spec(target)?)));
    let found = found.filter(|(_, spec)| spec.takes(plain.len()));
    if let Some((target, _)) = found.filter(|(_, spec)| spec.kind == CommandKind::Read) {
        let reply = read::once(runtime, None, (target, plain), None).await;
        return match retry::is_unanswered(&reply) {
            true => Err(Failure::of_answer(&reply).into()),
            false => Ok(reply),
        };
    }
    let key = found.and_then(|(target, spec)| table.keys(target, spec, &plain).next());
    let (ticket, cause) = taken.ticket(runtime, own);
    let cause = cause.unwrap_or_else(|| Cause::of_message(ticket.stream, ticket.nonce));
    let words = Trigger::Step(ticket, cause).words(args_of(&run));
    let to = (words, receiver.placement.hash_of(key.unwrap_or_default()));
    let reply = invoke(
        runtime,
        receiver,
        &run,
        to,
        taken.sent_at(runtime, receiver)?,
    )
    .await?;
    Ok(result_of(&reply)?.to_vec())
}

/// Returns the result of a request, and the least delay before another attempt.
async fn send(
    runtime: &Runtime,
    service: &Service,
    (request, attempt): (&HttpRequest, Attempt<'_>),
    is_repeat: bool,
) -> (Vec<u8>, u64) {
    let stream = stream_of(runtime, service, (0, 0));
    let key = format!("{stream:016x}{}", attempt.key().escape_ascii());
    match http::send(runtime, service, request, key).await {
        Err(why) => (error("HTTPFAILED", &why), 0),
        Ok(response) if http::is_transient(response.status, is_repeat) => (
            error("HTTPFAILED", &response.failure()),
            response.retry_after_ms,
        ),
        Ok(response) => {
            let mut result = Vec::new();
            write::array(&mut result, 2);
            write::int(&mut result, response.status.into());
            write::bulk(&mut result, &response.body);
            (result, 0)
        }
    }
}
