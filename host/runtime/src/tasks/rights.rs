//! Decides whether a workflow may make a call for the cluster's user who started it.
//!
//! A call must be within the user's latest rights, or those at the start of the run. So a change of
//! the user never stops a run between two steps. A run that starts after its user's removal waits.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::Caller;
use vnode_protocol::app::end_user::EndUser;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_workflow::tasks::Attempt;

use super::attempt::Failed;
use super::{clearance, workflows};
use crate::Runtime;
use crate::router::permissions::{check_command, check_not_reserved, not_permitted};

/// Checks the call of an attempt. The inner error is its refusal, and the outer one means that it
/// must wait.
pub(super) async fn check(
    runtime: &Runtime,
    of: (&Service, Attempt<'_>),
    target: GuestCommand,
    words: &CommandArgs,
) -> Result<Result<(), Failure>, Failed> {
    if let Err(reserved) = check_not_reserved(runtime, target) {
        return Ok(Err(reserved));
    }
    let caller = words.caller().map(|name| &**name);
    authorize(runtime, of, caller, Some((target, words))).await
}

/// Makes the attempt to continue as new wait, unless the run may start another.
pub(super) async fn check_continuation(
    runtime: &Runtime,
    of: (&Service, Attempt<'_>),
    caller: Option<&str>,
) -> Result<(), Failed> {
    Ok(authorize(runtime, of, caller, None).await??)
}

/// Like [`check`]. Without a `command`, the attempt continues as new.
async fn authorize(
    runtime: &Runtime,
    (own, attempt): (&Service, Attempt<'_>),
    caller: Option<&str>,
    command: Option<(GuestCommand, &CommandArgs)>,
) -> Result<Result<(), Failure>, Failed> {
    let user = caller.filter(|name| EndUser::decode(name).is_none());
    let Some(name) = user.filter(|_| runtime.access.is_on()) else {
        return Ok(Ok(()));
    };
    let check = |caller: Caller| match command {
        Some((target, words)) => check_command(runtime, &caller, target, words)
            .map_err(|forbidden| not_permitted(forbidden.to_string())),
        None => Ok(()),
    };
    let (current, view) = (runtime.access.caller(name).map(check), runtime.view());
    let lost = view.map().former_grants();
    let former = || lost.of(name);
    if former().next().is_none() {
        return current.ok_or_else(|| clearance::await_user(runtime, own, name));
    }
    // Unless the name has had another user, the start of the run only matters for a refusal.
    if matches!(current, Some(Ok(()))) && former().all(|one| one.grant.is_some()) {
        return Ok(Ok(()));
    }
    let head = workflows::excerpt(runtime, own, attempt).await?.head;
    let starts_run = command.is_none_or(|(target, _)| is_workflow(runtime, target));
    let grant = view.map().users().get(name).map(|one| &one.grant);
    let rights = (lost.rights(name, grant, head.started_ms))
        .filter(|rights| rights.may_start_runs || !starts_run)
        .ok_or_else(|| clearance::await_removed_user(runtime, own, name))?;
    let [at_start, latest] = rights.grants.map(|one| Caller::former(name, one.clone()));
    Ok(check(at_start).or_else(|_| check(latest)))
}

fn is_workflow(runtime: &Runtime, target: GuestCommand) -> bool {
    let table = runtime.registry.command_table();
    let found = table.guest_version(target.service).zip(table.spec(target));
    found.is_some_and(|(version, spec)| version.guest.manifest().workflows.contains_key(&spec.name))
}
