//! Finds a new version's additions in a procedure's input, and removes them from its steps.

use vnode_protocol::app::additions::Additions;
use vnode_protocol::app::renames::Callee;
use vnode_wasm::app::{Call, HttpResponse, Input, Progress, Step};

/// Whether the input has an argument, a field or a parameter that the old version does not know.
pub(super) fn uses(additions: &Additions, procedure: &str, input: &Input) -> bool {
    match input {
        Input::Args(args) => {
            (additions.old_counts(procedure)).is_some_and(|old| !old.contains(&args.len()))
                || args
                    .iter()
                    .any(|arg| additions.are_passed_to(procedure, arg))
        }
        Input::Request(request) => {
            let mut parameters = request
                .query
                .split('&')
                .filter_map(|one| one.split_once('='));
            parameters.any(|(name, _)| additions.is_new_input(procedure, name))
                || additions.are_passed_to(procedure, &request.body)
        }
    }
}

/// `procedure` is the name of the procedure whose steps these are.
pub(super) fn prune(additions: &Additions, procedure: &str, new: &mut Progress, old: &Progress) {
    if additions.is_empty() {
        return;
    }
    for (new, old) in new.operations.iter_mut().zip(&old.operations) {
        additions.prune(&mut new.data, &old.data);
    }
    match (&mut new.step, &old.step) {
        (Step::Waiting(new), Step::Waiting(old)) => {
            (new.iter_mut().zip(old)).for_each(|(new, old)| prune_call(additions, new, old));
        }
        (Step::Replied(new), Step::Replied(old)) => {
            let callee = || Callee::One(procedure.into());
            additions.prune_result(new, old, |renames, reply| renames.reply(&callee(), reply));
        }
        (Step::Responded(new), Step::Responded(old)) => {
            prune_response(additions, procedure, new, old);
        }
        _ => {}
    }
}

fn prune_call(additions: &Additions, new: &mut Call, old: &Call) {
    match (new, old) {
        (Call::Command(new), Call::Command(old)) => {
            let callee = (new.service.as_deref(), &*new.command);
            additions.prune_call(callee, &mut new.args, &old.args);
        }
        (Call::SignToken(new), Call::SignToken(old)) => {
            additions.prune_text(&mut new.claims, &old.claims);
        }
        _ => {}
    }
}

fn prune_response(additions: &Additions, route: &str, new: &mut HttpResponse, old: &HttpResponse) {
    if new.body == old.body {
        return;
    }
    if let Some(body) = additions
        .renames()
        .and_then(|all| all.response(route, &new.body))
    {
        new.body = body.into_bytes();
    }
    additions.prune(&mut new.body, &old.body);
    for ((name, value), (_, old)) in new.headers.iter_mut().zip(&old.headers) {
        // These are derived from the body.
        if ["content-length", "etag"].contains(&name.to_ascii_lowercase().as_str()) {
            value.clone_from(old);
        }
    }
}
