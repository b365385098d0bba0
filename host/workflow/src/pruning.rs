//! Removes a new version's [`Additions`] from the values inside a workflow's rows and tasks.

use vnode_protocol::app::additions::Additions;
use vnode_replica::tasks::Invocation;
use vnode_ring::strong::{decode, encode};

use crate::commands::Command;
use crate::{Call, Head, State};

/// Prunes the arguments and the result of a workflow, if the row is its head.
pub fn prune_head(additions: &Additions, key: &[u8], new: &mut Vec<u8>, old: &[u8]) {
    if new == old || !vnode_replica::is_workflow_head(key) {
        return;
    }
    let Some((mut head, old)) = decode::<Head>(new).zip(decode::<Head>(old)) else {
        return;
    };
    additions.prune_call((None, &head.name), &mut head.args, &old.args);
    if let (State::Finished { result, .. }, Some(old)) = (&mut head.state, old.value()) {
        additions.prune_result(result, old, |all, result| {
            all.workflow_result(&head.name, result)
        });
    }
    *new = encode(&head);
}

/// Prunes the arguments of a step's call, if the command is that of its attempt.
pub fn prune_attempt(additions: &Additions, new: &mut Invocation, old: &Invocation) {
    let call = |detail: &[u8]| decode::<(Call, Option<String>)>(detail);
    if new.command == Command::Step.name()
        && let Some((detail, old)) = new.args.last_mut().zip(old.args.last())
        && detail != old
        && let Some(((mut new, caller), (old, _))) = call(detail).zip(call(old))
    {
        let callee = (new.service.as_deref(), &*new.run.command);
        additions.prune_call(callee, &mut new.run.args, &old.run.args);
        *detail = encode(&(new, caller));
    }
}
