//! Runs a `MULTI` whose keys have several tags as a transaction across entities.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::resp::{Protocol, wire, write};

use super::{Command, Watch};
use crate::router::atomic::{Atomic, Located, Outcome, Ranges};
use crate::router::route;

/// Returns the reply that a single vnode would give.
pub(super) async fn execute(
    ranges: Ranges,
    commands: &[Command],
    watches: &[Watch],
) -> Result<Vec<u8>, Failure> {
    let service = &ranges.service;
    let own = watches
        .iter()
        .filter(|one| one.service == usize::from(service.index));
    let watched = Vec::from_iter(own.map(|one| {
        (
            service.placement.hash_of(&one.key),
            (one.row(service), one.stamp.clone()),
        )
    }));
    let (located, counts) = split(&ranges, commands)?;
    let mut transaction = Atomic::new(&ranges, located);
    (transaction.watched, transaction.is_lenient) = (watched, true);
    let mut out = Vec::new();
    match transaction.commit().await? {
        Outcome::Committed(replies) | Outcome::Earlier(_, replies) => {
            write::array(&mut out, counts.len());
            let mut replies = replies.iter();
            for count in counts {
                merge(&Vec::from_iter(replies.by_ref().take(count)), &mut out);
            }
        }
        Outcome::Refused(error) => out = error,
        Outcome::Changed => write::nil(&mut out, Protocol::Resp3),
    }
    Ok(out)
}

/// Divides the commands that run once for each key. Also returns how many each has become.
fn split(ranges: &Ranges, commands: &[Command]) -> Result<(Vec<Located>, Vec<usize>), Failure> {
    let table = ranges.runtime.registry.command_table();
    let mut keys = commands
        .iter()
        .filter_map(|(target, words)| table.keys(*target, table.spec(*target)?, words).next());
    let hash = ranges
        .service
        .placement
        .hash_of(keys.next().unwrap_or_default());
    let (mut located, mut counts) = (Vec::new(), Vec::new());
    for &(target, ref words) in commands {
        let (spec, before) = (
            table.spec(target).ok_or_else(route::no_such_command)?,
            located.len(),
        );
        match Located::new(ranges, target, words.clone()) {
            // A command without keys runs beside the first that has one.
            Err(_) if spec.kind == CommandKind::Any => {
                located.push(Located {
                    target,
                    words: words.clone(),
                    hash,
                    entity: hash,
                    writes: false,
                    ancestor: None,
                });
            }
            Err(_) if spec.runs_per_key(words.len()) => {
                for positions in spec.calls(words.len()) {
                    let call = CommandArgs::copy(positions.map(|at| words.get(at)));
                    located.push(Located::new(ranges, target, call.sent_by(words.caller()))?);
                }
            }
            whole => located.push(whole?),
        }
        counts.push(located.len() - before);
    }
    Ok((located, counts))
}

/// Appends the first error among the parts of a command, or else an array of all their calls.
fn merge(parts: &[&Vec<u8>], out: &mut Vec<u8>) {
    if let Some(error) = parts.iter().find(|one| one.starts_with(b"-")) {
        return out.extend_from_slice(error);
    }
    let calls = Vec::from_iter(parts.iter().flat_map(|one| wire::each_member(one)));
    write::array(out, calls.len());
    out.extend(calls.concat());
}
