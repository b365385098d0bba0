//! Carries out one attempt of a workflow's step. The workflow decides whether there is another.

use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::{Trigger, chained, result_of};
use vnode::service::Service;
use vnode_cluster::features::FeatureLevel;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::resp::write;
use vnode_replica::tasks::{Action, Cause, HttpRequest, Invocation};
use vnode_workflow::commands::Command;
use vnode_workflow::tasks::Attempt;
use vnode_workflow::{Call, SENSITIVE, error};

use super::attempt::{Failed, Taken, args_of, find, invoke, receiver};
use super::clearance::{Unanswered, check_receiver};
use super::{http, rights, stream_of, trouble, workflows};
use crate::Runtime;
use crate::router::{permissions, read, retry};

/// Runs a task if it is an attempt of a step, and returns the command that records its result. An
/// error means that the result is unknown, so that the same attempt must be made again.
pub(super) async fn run(
    runtime: &Runtime,
    service: &Service,
    taken: &Taken,
    is_repeat: bool,
) -> Result<Option<Invocation>, Failed> {
    let action = &taken.stored.task.action;
    let Some(attempt) = Attempt::of(taken.stored.version.id.queue, action) else {
        return Ok(None);
    };
    // The attempt is not made while no command could record it.
    workflows::target(runtime, service, Command::Step)?;
    let (result, retry_after_ms) = match action {
        Action::Http { request, .. } => {
            let is_repeat = is_repeat || !attempt.is_first();
            match send(runtime, service, (request, attempt), is_repeat).await {
                Ok(answer) => answer,
                Err(Unanswered::Failed(why)) => (error("HTTPFAILED", &why), 0),
                Err(Unanswered::Blocked(why, delay_ms)) if has_level_4(runtime) => {
                    return Ok(Some(attempt.unsent(&why, delay_ms)));
                }
                Err(Unanswered::Blocked(why, delay_ms)) => {
                    return Err(Failed::Blocked(why, delay_ms));
                }
            }
        }
        _ => match call(runtime, service, taken, attempt.call()).await {
            Ok(result) => (result, 0),
            Err(failed @ (Failed::Deferred(_) | Failed::Blocked(..))) => return Err(failed),
            Err(Failed::Rejected(why) | Failed::Postponed(why, _)) => (error("ERR", &why), 0),
        },
    };
    trouble::note_attempt(service, &taken.stored, result.starts_with(b"-"));
    Ok(Some(attempt.ended(result, retry_after_ms)))
}

async fn call(
    runtime: &Runtime,
    own: &Service,
    taken: &Taken,
    call: Option<(Call, Option<String>)>,
) -> Result<Vec<u8>, Failed> {
    if call
        .as_ref()
        .is_some_and(|(call, _)| call.is_continuation())
    {
        return Ok(approve_continuation(runtime));
    }
    let (Call { service, run }, caller) =
        call.ok_or_else(|| Failed::Rejected("the call is damaged".into()))?;
    let receiver = service.map_or(Ok(own), |name| {
        check_receiver(runtime, own, &name)?;
        receiver(runtime, own, &name)
    })?;
    let (table, caller) = (runtime.registry.command_table(), caller.map(Arc::from));
    let plain = CommandArgs::copy(std::iter::once(run.command.as_bytes()).chain(args_of(&run)));
    let plain = plain.sent_by(caller.as_ref());
    let target = table.find(receiver.index.into(), &run.command);
    let found = target.and_then(|target| Some((target, table.spec(target)?)));
    let found = found.filter(|(_, spec)| spec.takes(plain.len()));
    let permitted = match (permissions::check_callable(runtime, own, receiver), found) {
        (Ok(()), Some((target, _))) => rights::check(runtime, (own, taken), target, &plain).await?,
        (callable, _) => callable,
    };
    if let Err(failure) = permitted {
        return Ok(error(failure.code(), &failure.to_string()));
    }
    let version = found.zip(table.guest_version(receiver.index.into()));
    if version.is_some_and(|((_, spec), one)| one.guest.manifest().policy(&spec.name).is_sensitive)
    {
        return Ok(error("ERR", SENSITIVE));
    }
    if let Some((target, _)) = found.filter(|(_, spec)| spec.kind == CommandKind::Read) {
        let reply = read::once(runtime, None, (target, plain), None).await;
        return match retry::is_unanswered(&reply) {
            true => Err(Failure::of_answer(&reply).into()),
            false => Ok(reply),
        };
    }
    let key = found.and_then(|(target, spec)| table.keys(target, spec, &plain).next());
    let (ticket, cause) = taken.ticket(runtime, (own, receiver));
    let cause = cause.unwrap_or_else(|| Cause::of_message(ticket.stream, ticket.nonce));
    let words = Trigger::Step(ticket, cause)
        .words(args_of(&run))
        .sent_by(caller.as_ref());
    let words = chained(words, taken.chain);
    let to = (words, receiver.placement.hash_of(key.unwrap_or_default()));
    let target = target.map_or_else(|| find(runtime, receiver, &run), Ok)?;
    let sent_at = taken.sent_at(runtime, (own, receiver))?;
    let reply = invoke(runtime, (own, receiver, target), &run, to, sent_at).await?;
    Ok(result_of(&reply)?.to_vec())
}

/// Lets a workflow continue as new, once every member can read the head of a later run. Until then
/// the SDKs retry the step.
fn approve_continuation(runtime: &Runtime) -> Vec<u8> {
    let why = "a workflow can continue as new only from feature level 4 on";
    match has_level_4(runtime) {
        true => b"+OK\r\n".to_vec(),
        false => error("NOTACTIVE", why),
    }
}

fn has_level_4(runtime: &Runtime) -> bool {
    runtime.cluster.feature_level() >= FeatureLevel::V4
}

/// Returns the result of a request, and the least delay before another attempt.
async fn send(
    runtime: &Runtime,
    service: &Service,
    (request, attempt): (&HttpRequest, Attempt<'_>),
    is_repeat: bool,
) -> Result<(Vec<u8>, u64), Unanswered> {
    let stream = stream_of(runtime, service, (0, 0));
    let key = format!("{stream:016x}{}", attempt.key().escape_ascii());
    let response = http::send(runtime, service, request, key).await?;
    if http::is_transient(response.status, is_repeat) {
        let failure = error("HTTPFAILED", &response.failure());
        return Ok((failure, response.retry_after_ms));
    }
    let mut result = Vec::new();
    write::array(&mut result, 2);
    write::int(&mut result, response.status.into());
    write::bulk(&mut result, &response.body);
    Ok((result, 0))
}
