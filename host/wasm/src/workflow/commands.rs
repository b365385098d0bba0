//! Serves the commands that the host adds to a guest with workflows. Like a guest's command, each
//! leaves its writes and effects uncommitted.

use std::time::Duration;

use tracing::Level;
use vnode_protocol::fault::{Cause, Code, Fault};
use vnode_protocol::resp::{Protocol, write};
use vnode_ring::strong::encode;
use vnode_store::RowKey;
use vnode_workflow::commands::Command;
use vnode_workflow::{Attempts, Concern, Execution, Head, Log, Snapshot, State, tasks};

use super::Workflows;
use super::code::Run;
use super::suspensions::Suspended;
use crate::{CommandRef, CoveragePage, GuestError, GuestLog, Prepared, Refusal, VnodeState};

/// A page of a listing ends after this many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// A longer log is listed without its entries, so that its page can be sent to another node.
const LISTED_LOG_BYTES_MAX: usize = 4 << 20;

/// Why a command has no reply.
enum Stop {
    Refused(&'static str, String),
    Host(Refusal),
    /// It must run again on the blocking pool.
    Interrupted,
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Host(refusal)
    }
}

impl From<vnode_workflow::Refusal> for Stop {
    fn from(refusal: vnode_workflow::Refusal) -> Stop {
        Stop::Refused(refusal.code(), refusal.to_string())
    }
}

fn prepared<T>(state: &mut VnodeState, result: Result<T, Stop>) -> Result<Prepared<T>, GuestError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Refused(code, message)) => Ok(Err((code.into(), message))),
        Err(Stop::Host(refusal)) => Ok(Err(state.interference.refuse(refusal))),
        Err(Stop::Interrupted) => Err(GuestError::Deadline),
    }
}

/// One command on one workflow.
struct Serving<'a> {
    workflows: &'a mut Workflows,
    state: &'a mut VnodeState,
    now_ms: u64,
    budget: Duration,
}

impl Workflows {
    /// Runs a command on one workflow, and appends its reply to `out`.
    pub(crate) fn serve(
        &mut self,
        (state, command): (&mut VnodeState, &CommandRef<'_>),
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        let mut serving = Serving {
            workflows: self,
            state,
            now_ms: command.scope.now_ms,
            budget,
        };
        let result = serving.run(command, out);
        prepared(serving.state, result)
    }

    /// Runs one page of a listing.
    pub(crate) fn list(
        (state, command): (&mut VnodeState, &CommandRef<'_>),
        cursor: Option<&[u8]>,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        let (mut items, mut count) = (Vec::new(), 0);
        let next = state
            .txn
            .scan_workflows(cursor.unwrap_or_default(), |txn, mut head| {
                let item = match Command::named(command.name) {
                    Some(Command::List) => {
                        head.args.truncate(1);
                        head.events.clear();
                        encode(&head)
                    }
                    _ if head.is_finished() => return Ok(true),
                    _ => listed(txn.workflow_log(head)?),
                };
                write::bulk(&mut items, &item);
                count += 1;
                Ok(items.len() < PAGE_BYTES)
            });
        let page = next.map_err(Stop::from).map(|next| CoveragePage {
            items,
            count,
            next,
            version: state.guest().descriptor().version.clone(),
        });
        prepared(state, page)
    }
}

impl Serving<'_> {
    fn run(&mut self, command: &CommandRef<'_>, out: &mut Vec<u8>) -> Result<(), Stop> {
        if self.state.replica().is_causal() {
            let why = "workflows need a strong service; see `host service set --consistency`";
            return Err(Stop::Refused("ERR", why.into()));
        }
        let (id, args) = command.args.split_first().ok_or(Refusal::BadRows)?;
        let head = self.state.txn.workflow_head(id)?;
        let is_true = match (Command::named(command.name), head) {
            (None, None) => self.start(command).map(|()| true)?,
            (None, Some(head)) if head.name == command.name => false,
            (None, Some(head)) => {
                let why = format!(
                    "the id belongs to a workflow {}; a different kind of workflow needs another \
                     id",
                    head.name
                );
                return Err(Stop::Refused("CONFLICT", why));
            }
            // The workflow has been removed while this task was under way.
            (Some(Command::Step | Command::Wake), None) => false,
            (Some(_), None) => {
                return Err(Stop::Refused(
                    "NOTFOUND",
                    format!("there is no workflow {:.80?}", String::from_utf8_lossy(id)),
                ));
            }
            (Some(Command::Status), Some(head)) => {
                write_status(&head, out);
                return Ok(());
            }
            (Some(Command::Show), Some(head)) => {
                let step = args
                    .first()
                    .and_then(|at| str::from_utf8(at).ok()?.parse().ok());
                let log = match step {
                    Some(at) => self.state.txn.workflow_excerpt(head, at)?,
                    None => self.state.txn.workflow_log(head)?,
                };
                write::bulk(out, &encode(&log));
                return Ok(());
            }
            (Some(shared), Some(head)) => self.change(head, shared, args)?,
        };
        write::boolean(out, is_true, Protocol::Resp3);
        Ok(())
    }

    fn start(&mut self, command: &CommandRef<'_>) -> Result<(), Stop> {
        // The arity check sets no upper bound if there are optional arguments, so check the count
        // here.
        let signature = self.state.guest().manifest().signatures.get(command.name);
        if signature.is_some_and(|one| command.args.len() > one.parameters.len()) {
            let why = format!("wrong number of arguments for {}", command.name);
            return Err(Stop::Refused("ERR", why));
        }
        let args = Vec::from_iter(command.args.iter().map(|arg| arg.to_vec()));
        let (bytes, max) = (
            args.iter().map(Vec::len).sum(),
            self.state.limits().value_bytes_max,
        );
        if bytes > max {
            return Err(Refusal::ValueTooBig { bytes, max }.into());
        }
        if !self
            .state
            .replica()
            .has_room(RowKey { hash: 0, key: b"" }, bytes)
        {
            let fault = Fault::new(Code::Oom, vnode_workflow::NO_ROOM).with_cause(Cause::NoRoom);
            return Err(Stop::Refused(fault.code.word(), fault.text().into()));
        }
        let mut seed = [0; 32];
        for part in seed.as_chunks_mut().0 {
            *part = self.state.random().to_le_bytes();
        }
        let retention_ms = self
            .state
            .guest()
            .manifest()
            .workflows
            .get(command.name)
            .copied();
        let log = Log::new(
            (command.name.into(), args),
            (self.state.caller.as_deref().map(str::to_owned), seed),
            (self.now_ms, retention_ms.unwrap_or(0)),
        );
        let workflow = Suspended::unstarted(log);
        let before = workflow.execution.snapshot();
        self.advance(workflow, &before, true)
    }

    fn change(&mut self, head: Head, command: Command, args: &[&[u8]]) -> Result<bool, Stop> {
        let mut workflow = self.open(head)?;
        let before = workflow.execution.snapshot();
        if command == Command::Wake && workflow.execution.log.is_expired(self.now_ms) {
            self.state.txn.remove_workflow(&before.head)?;
            return Ok(true);
        }
        // If the workflow is likely to exceed the executor's short budget, stop before running it.
        // Interrupting it later would discard its instance, and force a full replay.
        let is_hurried = self.budget < self.state.limits().command_budget;
        let applied = match is_hurried && workflow.may_exceed(self.budget) {
            true => Err(Stop::Interrupted),
            false => self.apply(&mut workflow.execution.log, command, args),
        };
        match applied {
            Ok(_) => self.advance(workflow, &before, command == Command::Wake)?,
            Err(_) => self.close(workflow),
        }
        applied
    }

    /// Makes a command's own change to the log, and returns its reply.
    fn apply(&mut self, log: &mut Log, command: Command, args: &[&[u8]]) -> Result<bool, Stop> {
        Ok(match (command, args) {
            (Command::Signal, [name, payload]) => log.signal(name, payload)?,
            (Command::Cancel, _) => log.cancel(),
            (Command::Retry, _) => log.retry(self.now_ms).map(|()| true)?,
            (Command::Terminate, _) if log.head.is_finished() => log.dismiss(self.now_ms),
            (Command::Terminate, [b"force"]) => log.cancel() && self.terminate(log)?,
            (Command::Terminate, _) => self.terminate(log)?,
            (Command::Step, _) => tasks::record_at(log, args, self.now_ms).is_some(),
            _ => true,
        })
    }

    fn terminate(&mut self, log: &mut Log) -> Result<bool, Stop> {
        let has_ended = log.terminate(self.now_ms)?;
        if has_ended {
            for at in log.abandon_steps() {
                self.state
                    .effects()
                    .defer(tasks::withdrawal(&log.head, at), 0)?;
            }
        }
        Ok(has_ended)
    }

    /// Resumes a suspended workflow, or else reads its log. The stored rows are authoritative: the
    /// command that suspended the workflow may never have committed, and another node or version
    /// may have advanced it since.
    fn open(&mut self, head: Head) -> Result<Suspended, Stop> {
        if let Some(kept) = self.workflows.guest.suspended.take(&head)
            && kept.execution.log.head == head
            && self
                .state
                .txn
                .has_entries(&kept.execution.log, &kept.touched)?
        {
            return Ok(kept);
        }
        Ok(Suspended::unstarted(self.state.txn.workflow_log(head)?))
    }

    fn close(&mut self, workflow: Suspended) {
        let spare = self.workflows.guest.suspended.offer(workflow, self.now_ms);
        self.workflows.shared = self.workflows.shared.take().or(spare);
    }

    /// Advances a workflow, and stores its changes and tasks. It `lacks_timer` when it starts, and
    /// when its timer has just fired.
    fn advance(
        &mut self,
        mut workflow: Suspended,
        before: &Snapshot,
        lacks_timer: bool,
    ) -> Result<(), Stop> {
        let is_quiet = self.state.quiet || self.state.replica().is_dry_run();
        let lines = self.state.log.clone().filter(|_| !is_quiet);
        let instance = (workflow.instance.take()).or_else(|| self.workflows.shared.take());
        let (guest, execution) = (&*self.workflows.guest, &mut workflow.execution);
        let mut run = Run::new((guest, instance), &before.head, lines.clone(), self.budget);
        let attempts = (execution.advance(&mut run, self.now_ms)).map_err(|_| Stop::Interrupted)?;
        if let Some(lines) =
            lines.filter(|_| before.head.state_name() != execution.log.head.state_name())
        {
            report_state(&execution.log.head, &lines);
            if execution.log.head.is_finished() {
                guest
                    .workflow_failures
                    .note(&execution.log.head, self.now_ms);
            }
            if let Some(failure) = &run.failure {
                lines.failure(None, &guest.descriptor().version, failure);
            }
        }
        self.workflows.has_timed_out |= run.failure == Some(GuestError::Deadline);
        (workflow.instance, workflow.touched) = (run.instance, before.touched(&execution.log));
        self.store((before, execution), attempts, lacks_timer)?;
        self.close(workflow);
        Ok(())
    }

    fn store(
        &mut self,
        (before, execution): (&Snapshot, &Execution),
        attempts: Attempts,
        lacks_timer: bool,
    ) -> Result<(), Refusal> {
        let log = &execution.log;
        if execution.is_paused() {
            self.state.interference.has_paused = true;
        }
        self.state.effects().note_workflow(log.head.is_cancelled());
        self.state.txn.put_workflow(before, log)?;
        for at in attempts.withdrawn {
            self.state
                .effects()
                .defer(tasks::withdrawal(&log.head, at), 0)?;
        }
        for attempt in attempts.begun {
            let task = tasks::of_attempt(log, &self.state.placement().service, attempt);
            task.into_iter()
                .try_for_each(|task| self.state.effects().defer(task, 0))?;
        }
        let concern = Concern::of(&log.head, &log.entries, self.now_ms);
        if log.head.wake_ms != before.head.wake_ms.filter(|_| !lacks_timer)
            || concern.is_some()
            || before.concern(self.now_ms).is_some()
        {
            let timer = tasks::timer_with(&log.head, concern, self.now_ms);
            self.state.effects().defer(timer, 0)?;
        }
        Ok(())
    }
}

/// Logs what an operator must know about the state that a workflow has entered.
fn report_state(head: &Head, lines: &GuestLog) {
    let say = |level, what: &str| {
        let (name, id) = (&head.name, head.id().escape_ascii());
        lines.line(None, level, &format!("{name} {id} {what}"));
    };
    if let State::Stuck { why, .. } = &head.state {
        say(Level::ERROR, &format!("is stuck: {why}"));
    }
    if let ("failed", Some(error)) = (head.state_name(), head.error()) {
        // The message may quote users' data, which could not be erased from the log.
        let code = error.split(' ').next().unwrap_or_default();
        say(Level::WARN, &format!("has failed with {code:.40}"));
    }
    if head.value().is_some() && head.is_cancelled() {
        say(Level::WARN, "has completed although it was cancelled");
    }
    if let (true, unread @ 1..) = (head.is_finished(), head.events.len()) {
        let advice = "to keep them for a next run, continue as new instead of returning";
        say(
            Level::WARN,
            &format!("has finished with unread events ({unread}); {advice}"),
        );
    }
}

fn listed(mut log: Log) -> Vec<u8> {
    let whole = encode(&log);
    if whole.len() <= LISTED_LOG_BYTES_MAX {
        return whole;
    }
    log.entries.clear();
    encode(&log)
}

fn write_status(head: &Head, out: &mut Vec<u8>) {
    write::map(out, 4, Protocol::Resp3);
    for text in ["workflow", &head.name, "state", head.state_name(), "result"] {
        write::bulk(out, text.as_bytes());
    }
    out.extend_from_slice(head.value().unwrap_or(b"_\r\n"));
    write::bulk(out, b"error");
    match head.error() {
        Some(error) => write::bulk(out, error.as_bytes()),
        None => write::nil(out, Protocol::Resp3),
    }
}
