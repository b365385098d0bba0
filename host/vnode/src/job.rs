//! One call through the typed interface: a command, a transaction, or a page of a coverage command.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use vnode_protocol::app::renames::Callee;
use vnode_replica::history::{Call, Source};
use vnode_replica::tasks::Invocation;
use vnode_ring::Role;
use vnode_wasm::{
    CommandRef, CoveragePage, Done, GuestError, Instance, Prepared, Scope, VnodeState,
};

use crate::guard::{self, Guard};
use crate::guest_version::GuestVersion;
use crate::op::codec::EncodedTransaction;
use crate::origin::Trigger;
use crate::request::Request;
use crate::runner::{Culprit, GuestRunner};
use crate::seeds;
use crate::stored_reply::StoredReply;
use crate::transaction::{self, Step};

/// The arguments of a command, as the typed interface takes them.
pub(crate) type Args<'a> = SmallVec<&'a [u8], 8>;

/// Converts a request to a command for the guest's typed interface; `None` if `version` lacks the
/// command.
#[inline]
pub(crate) fn command_of<'a>(
    version: &'a GuestVersion,
    request: &Request,
    args: &'a [&'a [u8]],
) -> Option<CommandRef<'a>> {
    let spec = version.command(request.command)?;
    Some(CommandRef {
        name: &spec.name,
        position: version.position(request.command),
        args,
        request_id: request.id,
        fallback: request.role == Role::Fallback,
        scope: Scope {
            range: request.range,
            writes: spec.writes(),
            now_ms: request.now_ms,
            seed: seeds::of(request),
        },
    })
}

type TakeChanges<'a> = dyn Fn(&mut VnodeState, &[u8]) + 'a;

/// A unit of work for a guest: a command, a transaction or one page of a coverage command. So that
/// all three have the same result type, a command's reply is treated as a page with one item.
pub(crate) struct Job<'a> {
    /// The command's number in its service.
    pub(crate) number: u16,
    pub(crate) command: CommandRef<'a>,
    /// The user who sent the command.
    pub(crate) caller: Option<&'a Arc<str>>,
    /// The cursor, if the job is a page of a coverage command.
    pub(crate) page: Option<Option<&'a [u8]>>,
    /// For a command with an idempotency token, the row in which its reply is stored. That row is
    /// committed together with the command's writes.
    pub(crate) memo: Option<&'a StoredReply>,
    /// Why the host runs the command, and the hash of its first key. `None` for an ordinary
    /// command.
    pub(crate) origin: Option<(Trigger, u64)>,
    /// The commands to run, if the job is a transaction. In that case the `command` field was only
    /// used for routing, and is not run.
    pub(crate) steps: Option<&'a [Step]>,
    /// The transaction from which `steps` were made, for the history.
    pub(crate) transaction: Option<EncodedTransaction<'a>>,
    /// Takes the job's changes in place of a commit, and gets its reply.
    pub(crate) take_changes: Option<&'a TakeChanges<'a>>,
}

impl<'a> Job<'a> {
    /// Creates a job for a single command that has no `Trigger` and no idempotency token.
    pub(crate) fn plain(
        number: u16,
        command: CommandRef<'a>,
        caller: Option<&'a Arc<str>>,
    ) -> Job<'a> {
        Job {
            number,
            command,
            caller,
            page: None,
            memo: None,
            origin: None,
            steps: None,
            transaction: None,
            take_changes: None,
        }
    }

    /// Runs the job without committing its writes.
    pub(crate) fn prepare(
        &self,
        instance: &mut Instance,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        instance.state().interference.clear();
        instance.with_caller(self.caller, |instance| self.run(instance, budget))
    }

    /// Commits what [`prepare`](Self::prepare) has left in the instance that serves the job.
    pub(crate) fn commit(
        &self,
        instance: &mut Instance,
        prepared: Prepared<CoveragePage>,
    ) -> Done<CoveragePage> {
        if let (Some(take), Ok(page)) = (self.take_changes, &prepared) {
            take(instance.state(), &page.items);
        }
        instance.commit(prepared)
    }

    fn run(
        &self,
        instance: &mut Instance,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        if let Some(cursor) = self.page {
            let prepared = instance.run_page(&self.command, cursor, budget)?;
            if prepared.is_ok() {
                self.record(instance, &[]);
            }
            return Ok(prepared);
        }
        let mut items = Vec::new();
        let prepared = match self.steps {
            Some(steps) => transaction::prepare(instance, steps, budget, &mut items)?,
            None => {
                instance.state().roll_back();
                instance.run(&self.command, budget, &mut items)?
            }
        };
        if prepared.is_ok() {
            self.record(instance, &items);
        }
        let is_final = match self.origin.filter(|_| prepared.is_ok()) {
            Some((trigger, hash)) => trigger
                .conclude(
                    instance.state(),
                    (hash, self.command.scope.now_ms),
                    self.command.args,
                    &mut items,
                )
                .map_err(|error| GuestError::TooBig(format!("cannot store a receipt: {error}")))?,
            None => prepared.is_ok(),
        };
        if let Some(memo) = self.memo.filter(|_| is_final) {
            let staged = memo.stage(instance.state().replica_mut(), &items);
            staged.map_err(|error| {
                GuestError::TooBig(format!(
                    "cannot store the reply for the idempotency token: {error}"
                ))
            })?;
        }
        Ok(prepared.map(|()| CoveragePage {
            items,
            count: 1,
            next: None,
            version: String::new(),
        }))
    }

    /// Tells the history, if there is one, that this job made the uncommitted changes.
    #[inline]
    pub(crate) fn record(&self, instance: &mut Instance, reply: &[u8]) {
        let may_write = self.command.scope.writes || self.steps.is_some();
        if may_write && instance.peek().replica().timeline().era() != 0 {
            instance.state().record(self.call(reply));
        }
    }

    #[inline(never)]
    fn call(&self, reply: &[u8]) -> Call {
        let transaction = self.transaction.and_then(|encoded| encoded.decode().ok());
        let (source, commands) = match transaction {
            Some(transaction) => (Source::Transaction, transaction.commands),
            None => {
                let source = match (self.page, self.origin) {
                    (Some(_), _) => Source::Coverage,
                    (_, Some((trigger, _))) => trigger.source(),
                    _ => Source::Client,
                };
                let args = self.command.args.iter().map(|arg| arg.to_vec());
                (source, vec![(self.command.name.into(), args.collect())])
            }
        };
        let commands = commands.into_iter();
        Call {
            source,
            commands: commands
                .map(|(command, args)| Invocation { command, args })
                .collect(),
            caller: self.caller.map(ToString::to_string),
            reply: reply.to_vec(),
            ..Call::default()
        }
    }

    /// What the job's reply comes from.
    pub(crate) fn callee(&self) -> Callee {
        let of_step = |step: &Step| {
            let calls = step.calls.iter();
            Callee::Several(calls.map(|call| Callee::One(call.name.clone())).collect())
        };
        let callee = match self.steps {
            None => Callee::One(self.command.name.into()),
            Some(steps) => Callee::Several(steps.iter().map(of_step).collect()),
        };
        match self
            .origin
            .is_some_and(|(trigger, _)| trigger.wraps_reply())
        {
            true => Callee::Several(vec![callee]),
            false => callee,
        }
    }

    /// The role of each of the job's calls under a guard. `version` is the new one.
    pub(crate) fn roles(&self, guard: &Guard, version: &GuestVersion) -> SmallVec<guard::Role, 8> {
        let command = |number| (number, version.command(number));
        let steps = self.steps.unwrap_or_default().iter().flat_map(|step| {
            (step.calls.iter()).map(|call| guard.role_of_call(command(step.number), &call.args))
        });
        let own = match self.steps {
            Some(_) => guard.role(self.number),
            None => guard.role_of_call(command(self.number), self.for_old(guard).command.args),
        };
        steps.chain([own]).collect()
    }

    /// The job as the old version of a guarded rollout takes it.
    pub(crate) fn for_old(&self, guard: &Guard) -> Job<'a> {
        let mut command = self.command;
        command.args = guard.additions().without_unused(command.name, command.args);
        Job { command, ..*self }
    }

    /// Reports that the assigned version has failed in this job, which another one may still run.
    pub(crate) fn report_failure(&self, runner: &GuestRunner, error: &GuestError) {
        let key = self
            .steps
            .is_none()
            .then(|| self.first_key(runner.version()));
        let call = Culprit::of_key(runner, self.command.name, key.filter(|key| !key.is_empty()));
        runner.report_failure_of(&call, runner.version(), error);
    }

    /// The job's first key; empty if it has none.
    pub(crate) fn first_key(&self, version: &GuestVersion) -> &'a [u8] {
        let (spec, args) = (version.command(self.number), self.command.args);
        let position = spec.and_then(|spec| spec.key_positions(args.len() + 1).next());
        let key = position.and_then(|position| args.get(position - 1));
        key.copied().unwrap_or_default()
    }
}
