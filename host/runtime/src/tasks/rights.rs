//! Decides whether a workflow may make a call for the cluster's user who started it.
//!
//! A call must be within the user's latest rights, or those at the workflow's start. So a change of
//! the user never stops a workflow between two steps.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::Caller;
use vnode_protocol::app::end_user::EndUser;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::map::former_grants::FormerGrant;

use super::attempt::{Failed, Taken};
use super::{clearance, workflows};
use crate::Runtime;
use crate::router::permissions::{check_command, check_not_reserved, not_permitted};

/// Checks the call of an attempt. The inner error is its refusal, and the outer one means that it
/// must wait.
pub(super) async fn check(
    runtime: &Runtime,
    (own, taken): (&Service, &Taken),
    target: GuestCommand,
    words: &CommandArgs,
) -> Result<Result<(), Failure>, Failed> {
    let (unreserved, view) = (check_not_reserved(runtime, target), runtime.view());
    let user = words
        .caller()
        .filter(|name| EndUser::decode(name).is_none());
    let Some(name) = user.filter(|_| unreserved.is_ok() && runtime.access.is_on()) else {
        return Ok(unreserved);
    };
    let former = || view.map().former_grants(name);
    let with = |one: &FormerGrant| Caller::former(name, one.grant.clone());
    // Only its own workflows can still start one for a removed user, so its last rights need no
    // time limit.
    let Some(latest) = runtime
        .access
        .caller(name)
        .or_else(|| former().next().map(with))
    else {
        return Err(clearance::await_user(runtime, own, name));
    };
    let Err(forbidden) = check_command(runtime, &latest, target, words) else {
        return Ok(Ok(()));
    };
    let allows = |one: &FormerGrant| check_command(runtime, &with(one), target, words).is_ok();
    let step = taken.stored.task.action.invocation();
    if former().any(allows)
        && let Some(id) = step.and_then(|step| step.args.first())
    {
        let started_ms = workflows::started_ms(runtime, own, id).await?;
        let at_start = former().take_while(|one| started_ms < one.until_ms).last();
        if at_start.is_some_and(allows) {
            return Ok(Ok(()));
        }
    }
    Ok(Err(not_permitted(forbidden.to_string())))
}
