//! Describes a procedure's differing steps for the author of the new version.

use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_ring::rollout::guard::Example;
use vnode_ring::rollout::shadow::{Difference, Side};
use vnode_wasm::app::{Call, Input, Progress, Step};

use crate::excerpt;
use crate::guard::Guard;
use crate::procedure::Log;

/// Adds the call and the words that differ to `difference`, which has no values.
pub(super) fn of(
    guard: &Guard,
    log: &Log,
    [old, new]: [&Progress; 2],
    difference: &Difference,
) -> Example {
    let mut example = Example {
        call: log.name.clone(),
        what: match old.is_waiting() && new.is_waiting() {
            true => Side::Effects,
            false => Side::Reply,
        },
        old: difference.shadow.clone(),
        new: difference.running.clone(),
    };
    if guard.sensitive().has(&log.name) {
        return example;
    }
    example.call = match &log.input {
        Input::Args(args) => excerpt::call(&log.name, b"", args),
        Input::Request(request) => excerpt::call(&request.method, b"", &[&request.path]),
    };
    let mut pairs = contents(guard, old).into_iter().zip(contents(guard, new));
    if let Some((old, new)) = pairs.find(|(old, new)| old != new) {
        let [old, new] = excerpt::changes([&old, &new]);
        example.old = format!("{}: {old}", example.old);
        example.new = format!("{}: {new}", example.new);
    }
    example
}

/// What a step sends, without headers and without what may be a password.
fn contents(guard: &Guard, progress: &Progress) -> Vec<Vec<u8>> {
    let mut contents = Vec::from_iter(progress.operations.iter().map(|one| one.data.clone()));
    match &progress.step {
        Step::Waiting(calls) => contents.extend(calls.iter().flat_map(|call| match call {
            // This node may not know which commands of another service are sensitive.
            Call::Command(one) if one.service.is_none() && !guard.sensitive().has(&one.command) => {
                one.args.clone()
            }
            _ => Vec::new(),
        })),
        Step::Replied(reply) => {
            let value = Value::parse(reply, &ReplyLimits::default());
            contents
                .push(value.map_or_else(|_| reply.clone(), |one| one.to_json().to_string().into()));
        }
        Step::Responded(response) => contents.push(response.body.clone()),
    }
    contents
}
