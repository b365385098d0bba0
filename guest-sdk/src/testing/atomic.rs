//! Transactions. Nothing runs beside a procedure here, so none has a conflict.

use std::collections::BTreeSet;

use super::TestVnode;
use crate::app_bindings::exports::vnode::host::app::Call;
use crate::memory::{at_most, hash};
use crate::procedure::ATOMIC;
use crate::{Consistency, Error, Reply, Result, Vnode};

const ENTITIES_MAX: usize = 100;
const COMMANDS_MAX: usize = 1000;

/// What a procedure has read since its last transaction.
#[derive(Default)]
pub(super) struct Reads {
    tags: BTreeSet<u64>,
    /// Why a transaction cannot cover these reads.
    obstacle: Option<&'static str>,
}

/// The words of each command in the arguments of [`ATOMIC`].
fn commands_of(mut args: &[Vec<u8>]) -> Result<Vec<&[Vec<u8>]>> {
    let mut commands = Vec::new();
    while let Some(count) = args.split_off_first() {
        let count = String::from_utf8_lossy(count).parse::<usize>().ok();
        let words = count.and_then(|count| args.split_off(..=count));
        commands.push(words.ok_or("the arguments of a transaction are malformed")?);
    }
    Ok(commands)
}

/// Whether a call is of the command `name`, or of a transaction that has it.
pub(super) fn runs(command: &str, args: &[Vec<u8>], name: &str) -> bool {
    if command != ATOMIC {
        return command.eq_ignore_ascii_case(name);
    }
    let mut names = commands_of(args)
        .into_iter()
        .flatten()
        .filter_map(<[_]>::first);
    names.any(|one| one.eq_ignore_ascii_case(name.as_bytes()))
}

impl<T: Vnode> TestVnode<T> {
    /// Makes the calls of one round of a procedure.
    pub(super) fn carry_out_round(
        &mut self,
        calls: &[Call],
        reads: &mut Reads,
        is_concurrent: bool,
    ) -> Vec<Result<Reply>> {
        let (mut results, mut has_written) = (Vec::new(), false);
        for call in calls {
            let own = match call {
                Call::Command(own) if own.service.is_none() => own,
                _ => {
                    results.push(self.carry_out(call));
                    continue;
                }
            };
            if own.command == ATOMIC {
                let mut reads = std::mem::take(reads);
                if calls.len() > 1 {
                    reads.obstacle = Some("a transaction must be awaited alone");
                } else if is_concurrent && !reads.tags.is_empty() {
                    reads.obstacle =
                        Some("a transaction cannot cover reads after a fetch or sleep");
                }
                results.push(self.call_atomic(&own.args, reads));
                continue;
            }
            let words = [&[own.command.clone().into_bytes()], &own.args[..]].concat();
            match Self::footprint(&words) {
                Ok((_, true)) => has_written = true,
                Ok((tags, false)) if tags.len() == 1 => reads.tags.extend(tags),
                Ok(_) => reads.obstacle = Some("a transaction covers only reads of one entity"),
                Err(_) => {}
            }
            results.push(self.carry_out(call));
        }
        if has_written && !reads.tags.is_empty() {
            reads.obstacle = Some("a transaction cannot cover a read that a write has followed");
        }
        results
    }

    pub(super) fn call_atomic(&mut self, args: &[Vec<u8>], mut reads: Reads) -> Result<Reply> {
        if T::CONSISTENCY != Consistency::Strong {
            return Err("a transaction needs a strong service".into());
        }
        reads.obstacle.map_or(Ok(()), Err)?;
        let commands = commands_of(args)?;
        at_most(
            "the number of a transaction's commands",
            commands.len(),
            COMMANDS_MAX,
        )?;
        for words in &commands {
            self.memory.limits.check_words(words)?;
            match Self::footprint(words)?.0 {
                tags if tags.is_empty() => return Err("a transaction's command needs a key".into()),
                tags if tags.len() == 1 || self.memory.is_single => reads.tags.extend(tags),
                _ => {
                    return Err(Error::new(
                        "CROSSSLOT",
                        "a command's keys must share a {tag}",
                    ));
                }
            }
            at_most(
                "the number of a transaction's entities",
                reads.tags.len(),
                ENTITIES_MAX,
            )?;
        }
        let before = (
            self.memory.clone(),
            self.later.clone(),
            self.workflows.clone(),
            self.app.outside.files.clone(),
        );
        let replies = Result::from_iter(commands.iter().map(|words| self.call_command(words)));
        if replies.is_err() {
            (
                self.memory,
                self.later,
                self.workflows,
                self.app.outside.files,
            ) = before;
        }
        replies.map(Reply::Array)
    }

    /// The tags of a command, and whether it writes.
    fn footprint(words: &[Vec<u8>]) -> Result<(BTreeSet<u64>, bool)> {
        let name = Self::short_name(words);
        if Self::is_of_workflows(&name) {
            let tags = BTreeSet::from_iter(words.get(1).map(|id| hash(id)));
            return Ok((tags, Self::workflow_args(&name).is_some()));
        }
        let spec = Self::spec(words)?;
        Ok((BTreeSet::from_iter(Self::tags(spec, words)), spec.writes()))
    }
}
