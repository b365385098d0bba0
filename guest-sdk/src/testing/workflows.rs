//! Runs the workflows of a [`TestVnode`]. Each result replays the workflow from its start, as a
//! host may. Attempts, sleeps and deadlines are timers, so they run in [`TestVnode::advance`].

mod usage;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use self::usage::{Usage, check_event, check_name};
use super::{TestVnode, atomic, wrong_arity};
use crate::app_bindings::exports::vnode::host::app::Invocation;
use crate::app_bindings::exports::vnode::host::workflows::{Action, Retry, State, Step};
use crate::bindings::vnode::host::request::User;
use crate::effects::{Call, Effect, Http, milliseconds};
use crate::memory::effects::{check_request, size_of_call};
use crate::memory::request::{DRAWN, as_user, signed_in_user};
use crate::memory::{Access, hash, within};
use crate::workflow::CONTINUE;
use crate::workflow::run::Run;
use crate::{Error, Reply, Result, Vnode, resp};

const ATTEMPT: &str = "WORKFLOW.ATTEMPT";
const EXPIRE: &str = "WORKFLOW.EXPIRE";
const RESPOND: &str = "WORKFLOW.RESPOND";
/// The commands with which the kit continues a step.
pub(super) const INTERNAL: [&str; 3] = [ATTEMPT, EXPIRE, RESPOND];

/// The workflows, by id.
pub(super) type Workflows = BTreeMap<Vec<u8>, Workflow>;

#[derive(Clone, Debug, Default)]
pub(super) struct Workflow {
    name: &'static str,
    args: Vec<Vec<u8>>,
    user: Option<User>,
    started_ms: u64,
    /// The number of steps in earlier runs. Timers and requests number steps across all runs, so
    /// one from an earlier run never matches a step of a later run.
    earlier_steps: u32,
    steps: Vec<Logged>,
    /// The number, result and time of each finished step, in the order in which they finished.
    results: Vec<(u32, Vec<u8>, u64)>,
    events: Vec<(Vec<u8>, Vec<u8>)>,
    /// `Some(true)` while a cancellation has not been raised, and `Some(false)` afterwards.
    cancellation: Option<bool>,
    outcome: Option<Result<Reply>>,
    /// Why the last replay has failed.
    stuck: Option<Error>,
    retention_ms: u64,
    removed_at_ms: Option<u64>,
}

#[derive(Clone, Debug)]
struct Logged {
    step: Step,
    attempts: u32,
    is_awaited: bool,
    is_cancelled: bool,
    /// The error with which the step fails before it begins.
    refusal: Option<Error>,
}

impl<T: Vnode> TestVnode<T> {
    /// The names of the steps that a workflow has begun since it last continued as new.
    pub fn steps(&self, id: &str) -> Vec<&str> {
        let workflow = self.workflows.get(id.as_bytes());
        let steps = workflow.into_iter().flat_map(|one| &one.steps);
        steps.map(|one| one.step.name.as_str()).collect()
    }

    pub(super) fn is_of_workflows(name: &str) -> bool {
        name.to_ascii_uppercase().starts_with("WORKFLOW.") || T::APP.workflow(name).is_some()
    }

    /// The numbers of arguments of a write command that the host adds for workflows.
    pub(super) fn workflow_args(name: &str) -> Option<RangeInclusive<usize>> {
        match name.to_ascii_uppercase().as_str() {
            "WORKFLOW.SIGNAL" => Some(3..=3),
            "WORKFLOW.CANCEL" | "WORKFLOW.RETRY" => Some(1..=1),
            _ => Some(T::APP.workflow(name)?.procedure.counts()),
        }
    }

    /// Runs a command that the host adds for workflows.
    pub(super) fn call_workflow(&mut self, words: &[Vec<u8>]) -> Result<Reply> {
        let name = Self::short_name(words).to_ascii_uppercase();
        let [_, id, args @ ..] = words else {
            return Err(wrong_arity(&name));
        };
        let is_internal = INTERNAL.contains(&name.as_str());
        match Self::workflow_args(&name).or((name == "WORKFLOW.STATUS").then_some(1..=1)) {
            None if !is_internal => return Err(format!("unknown command '{name}'").into()),
            Some(counts) if !counts.contains(&(args.len() + 1)) => return Err(wrong_arity(&name)),
            _ => self.memory.limits.check_key(id)?,
        }
        // Make the step's call before removing the workflow from the map, because it may call the
        // workflow itself.
        let serial = args.first().map_or(0, |digits| parse(digits));
        let called = (name == ATTEMPT).then(|| self.call_step(id, serial));
        let is_kept = |one: &Workflow| one.removed_at_ms.is_none_or(|ms| ms > self.memory.now_ms);
        let (mut workflow, is_new) = match self.workflows.remove(id).filter(is_kept) {
            Some(known) => (known, false),
            None if is_internal => return Ok(Reply::ok()),
            None => (self.new_workflow(&name, words)?, true),
        };
        let reply = match (name.as_str(), args) {
            _ if name == workflow.name => Ok(is_new.into()),
            ("WORKFLOW.STATUS", _) => Ok(workflow.status()),
            ("WORKFLOW.SIGNAL", [event, payload]) => workflow.signal(event, payload),
            ("WORKFLOW.CANCEL", _) => {
                workflow.cancellation.get_or_insert(true);
                Ok(workflow.outcome.is_none().into())
            }
            ("WORKFLOW.RETRY", _) => workflow.retry(),
            (_, [_, response @ ..]) if is_internal => {
                self.continue_step(&mut workflow, (&name, serial), called.flatten(), response);
                Ok(Reply::ok())
            }
            _ => Err(Error::conflict("another workflow has this id")),
        };
        let mut advanced = Ok(());
        if name != "WORKFLOW.STATUS" {
            advanced = self.advance_workflow(&mut workflow);
            workflow.stuck = advanced.clone().err();
        }
        self.workflows.insert(id.clone(), workflow);
        advanced.and(reply)
    }

    fn new_workflow(&self, name: &str, words: &[Vec<u8>]) -> Result<Workflow> {
        let declared = T::APP.workflow(name);
        let declared = declared.ok_or_else(|| Error::not_found("there is no such workflow"))?;
        let args = Vec::from_iter(words.iter().skip(1).cloned());
        let bytes = args.iter().map(Vec::len).sum();
        self.memory.limits.check_value(bytes)?;
        Ok(Workflow {
            name: declared.procedure.policy.name,
            args,
            user: signed_in_user(),
            started_ms: self.memory.now_ms,
            retention_ms: milliseconds(declared.retention),
            ..Workflow::default()
        })
    }

    /// Makes one attempt of a step, if that is an awaited call.
    fn call_step(&mut self, id: &[u8], serial: u32) -> Option<Result<Reply>> {
        let workflow = self.workflows.get_mut(id)?;
        let Action::Call(call) = workflow.awaited(serial)?.step.action.clone() else {
            return None;
        };
        let is_own = call
            .service
            .as_ref()
            .is_none_or(|name| name.eq_ignore_ascii_case(T::NAME));
        let mut procedures = T::APP.all_procedures().filter(|_| is_own);
        if let Some(procedure) =
            procedures.find(|one| one.policy.name.eq_ignore_ascii_case(&call.command))
        {
            let (attempt, user) = (
                workflow.awaited(serial)?.attempts + 1,
                workflow.user.clone(),
            );
            let outer = self
                .app
                .outside
                .step
                .replace((id.to_vec(), serial, attempt));
            let reply = as_user(user, || self.call_procedure(procedure, &call.args));
            self.app.outside.step = outer;
            return Some(reply);
        }
        let invocation = Invocation {
            service: call.service,
            command: call.command,
            args: call.args,
        };
        Some(as_user(workflow.user.clone(), || self.invoke(invocation)))
    }

    /// Fails if the running procedure is a step that its workflow no longer waits for.
    pub(super) fn check_step(&mut self) -> Result<()> {
        let Some((id, serial, _)) = &self.app.outside.step else {
            return Ok(());
        };
        let step = self
            .workflows
            .get_mut(id)
            .and_then(|one| one.awaited(*serial));
        step.map(|_| ())
            .ok_or_else(|| Error::new("CANCELLED", "the step was aborted"))
    }

    /// Fails if a host would not attempt the action.
    fn check_action(&self, action: &Action) -> Result<()> {
        self.memory.limits.check_value(match action {
            Action::Call(call) => {
                let mut sensitive = T::APP.all_policies().filter(|one| one.is_sensitive);
                if call.service.is_none()
                    && sensitive.any(|one| atomic::runs(&call.command, &call.args, one.name))
                {
                    return Err(
                        "a workflow cannot call a sensitive command, because its calls are stored"
                            .into(),
                    );
                }
                size_of_call(&call.command, &call.args)
            }
            Action::Http(http) => check_request(&Http {
                headers: http.headers.clone(),
                ..Http::new(&http.method, &http.url).body(&http.body)
            })?,
            _ => 0,
        })
    }

    fn continue_step(
        &mut self,
        workflow: &mut Workflow,
        (name, serial): (&str, u32),
        called: Option<Result<Reply>>,
        response: &[Vec<u8>],
    ) {
        let id = workflow.id().to_vec();
        let Some(logged) = workflow.awaited(serial) else {
            return;
        };
        let (result, attempts) = match (name, logged.step.action.clone(), response) {
            (EXPIRE, ..) => (Err(Error::new("DEADLINE", "the step has timed out")), 0),
            (_, Action::Http(_), [status]) => {
                let why = format!("the endpoint returned HTTP {}", parse::<u16>(status));
                (Err(Error::new("HTTPFAILED", why)), 12)
            }
            (_, Action::Http(_), [status, rest @ ..]) => {
                let rest = rest.iter().cloned().map(Reply::bulk);
                let parts = [Reply::int(parse::<i64>(status))].into_iter().chain(rest);
                (Ok(Reply::array(parts)), 0)
            }
            (_, Action::Http(http), _) => {
                return self.later.requests.push(Http {
                    method: http.method,
                    url: http.url,
                    headers: http.headers,
                    body: http.body,
                    on_response: Some(Call::new(RESPOND).arg(id).arg(serial.to_string())),
                });
            }
            _ => (called.unwrap_or(Ok(Reply::Nil)), 1),
        };
        let retry = logged.step.retry.unwrap_or(Retry {
            attempts,
            first_delay_ms: 100,
            max_delay_ms: 60_000,
        });
        logged.attempts += 1;
        if result.is_err() && name != EXPIRE && logged.attempts < retry.attempts {
            let delay_ms =
                (retry.first_delay_ms).saturating_mul(1 << (logged.attempts - 1).min(32));
            return self.schedule(ATTEMPT, (&id, serial), delay_ms.min(retry.max_delay_ms));
        }
        let stored = Usage::of(workflow).stored(resp::encode(result));
        workflow.finish(serial - workflow.earlier_steps, stored, self.memory.now_ms);
    }

    fn schedule(&mut self, command: &str, (id, number): (&[u8], u32), delay_ms: u64) {
        let (call, now_ms) = (Call::new(command).arg(id), self.memory.now_ms);
        let name = [command.as_bytes(), &number.to_be_bytes(), id].concat();
        let due_ms = now_ms.saturating_add(delay_ms);
        let timer = Effect::SetTimer(name, due_ms, None, call.arg(number.to_string()));
        self.later.commit((T::NAME, hash(id)), now_ms, timer);
    }

    /// Replays a workflow and finishes one of its steps, for as long as one can finish at once.
    fn advance_workflow(&mut self, workflow: &mut Workflow) -> Result<()> {
        while workflow.outcome.is_none() {
            let (known, now_ms, drawn) = (workflow.steps.len(), self.memory.now_ms, DRAWN.get());
            let replayed = as_user(workflow.user.clone(), || self.replay(workflow));
            DRAWN.set(drawn);
            self.memory.now_ms = now_ms;
            replayed?;
            if workflow.outcome.is_some() {
                workflow.removed_at_ms = Some(now_ms.saturating_add(workflow.retention_ms));
                break;
            }
            if workflow.continue_as_new(now_ms)? {
                continue;
            }
            for (number, Logged { step, .. }) in (0..).zip(&workflow.steps).skip(known) {
                let of = (workflow.id(), workflow.earlier_steps + number);
                match step.action {
                    Action::Call(_) | Action::Http(_) => self.schedule(ATTEMPT, of, 0),
                    Action::Sleep(ms) => self.schedule(ATTEMPT, of, ms),
                    Action::Event(_) | Action::Patch => {}
                }
                if let Some(ms) = step.timeout_ms {
                    self.schedule(EXPIRE, of, ms);
                }
            }
            let Some((number, result)) = workflow.take_ready() else {
                break;
            };
            workflow.finish(number, resp::encode(result), now_ms);
        }
        Ok(())
    }

    fn replay(&mut self, workflow: &mut Workflow) -> Result<()> {
        let stuck = |why: &str| Error::new("GUESTTRAP", format!("{} {why}", workflow.name));
        DRAWN.set((hash(workflow.id()) ^ (u64::from(workflow.earlier_steps) << 32)) >> 1);
        let (mut run, first) = self.without_rows(workflow.started_ms, || {
            Run::start(&T::APP, workflow.name, workflow.args.clone())
        });
        let later = workflow.results.iter().map(|(number, result, at_ms)| {
            self.without_rows(*at_ms, || run.resume(*number, result.clone()))
        });
        let (mut begun, mut abandoned, mut state) = (Vec::new(), Vec::new(), State::Waiting);
        for progress in std::iter::once(first).chain(later) {
            begun.extend(progress.begun);
            abandoned.extend(progress.abandoned);
            state = progress.state;
        }
        let known = workflow.steps.len();
        if !(workflow.steps.iter().map(|one| &one.step)).eq(begun.iter().take(known)) {
            return Err(stuck(
                "began other steps when it was replayed; a workflow must not depend on global \
                 variables or on the order of a hash map",
            ));
        }
        let over_limit = |error: Error| stuck(&format!("is stuck: {}", error.message()));
        let (usage, count) = (Usage::of(workflow), begun.len());
        let new = begun.into_iter().skip(known).map(|step| {
            let mut logged = Logged {
                step,
                attempts: 0,
                is_awaited: true,
                is_cancelled: false,
                refusal: None,
            };
            usage.admit(&logged, count).map_err(over_limit)?;
            let has_room = usage.check_room(&logged);
            logged.refusal = has_room.and(self.check_action(&logged.step.action)).err();
            Ok(logged)
        });
        workflow.steps.extend(new.collect::<Result<Vec<_>>>()?);
        for (number, logged) in (0..).zip(&mut workflow.steps) {
            logged.is_awaited &= !abandoned.contains(&number);
        }
        match state {
            State::Waiting if workflow.steps.iter().any(|one| one.is_awaited) => {}
            State::Waiting => return Err(stuck("can await only steps")),
            State::Crashed(why) => return Err(stuck(&format!("fails: {why}"))),
            State::Finished(result) => {
                self.memory
                    .limits
                    .check_value(result.len())
                    .map_err(over_limit)?;
                workflow.outcome = Some(crate::procedure::decode_result(&result, resp::read));
            }
        }
        Ok(())
    }

    fn without_rows<R>(&mut self, now_ms: u64, run: impl FnOnce() -> R) -> R {
        self.memory.now_ms = now_ms;
        self.memory.begin(Access::NONE);
        let result = within(&mut self.memory, run);
        self.memory.end(false);
        result
    }
}

impl Logged {
    /// The name and the arguments of the next run, if the step continues its workflow as new.
    fn continuation(&self) -> Option<&[Vec<u8>]> {
        match &self.step.action {
            Action::Call(call) if call.command == CONTINUE && self.refusal.is_none() => {
                Some(&call.args)
            }
            _ => None,
        }
    }
}

impl Workflow {
    fn id(&self) -> &[u8] {
        self.args.first().map_or(&[], Vec::as_slice)
    }

    /// A step that the code still waits for, by its number across all runs.
    fn awaited(&mut self, serial: u32) -> Option<&mut Logged> {
        let number = serial.checked_sub(self.earlier_steps)?;
        let logged = self.steps.get_mut(number as usize);
        logged.filter(|one| one.is_awaited && self.outcome.is_none())
    }

    fn signal(&mut self, name: &[u8], payload: &[u8]) -> Result<Reply> {
        check_name(name)?;
        if self.outcome.is_none() {
            check_event(self, name, payload)?;
            self.events.push((name.into(), payload.into()));
        }
        Ok(self.outcome.is_none().into())
    }

    /// Forgets the last step of a failed workflow, so that the next replay begins it again.
    fn retry(&mut self) -> Result<Reply> {
        if let Some(outcome) = &self.outcome {
            let has_failed = matches!(outcome, Err(error) if error.code() != "CANCELLED");
            let last = self.results.pop_if(|(number, result, _)| {
                has_failed && result.starts_with(b"-") && *number as usize + 1 == self.steps.len()
            });
            let why = "a finished workflow can be retried only if it failed at its last step";
            last.ok_or_else(|| Error::conflict(why))?;
            self.steps.pop();
            (self.outcome, self.removed_at_ms) = (None, None);
        }
        Ok(true.into())
    }

    fn finish(&mut self, number: u32, result: Vec<u8>, now_ms: u64) {
        if let Some(logged) = self.steps.get_mut(number as usize) {
            logged.is_awaited = false;
        }
        self.results.push((number, result, now_ms));
    }

    /// Begins the next run, if the code waits for that. Returns whether it has.
    fn continue_as_new(&mut self, now_ms: u64) -> Result<bool> {
        let mut awaited = self.steps.iter().filter(|one| one.is_awaited);
        let next = awaited.find_map(Logged::continuation);
        let Some(next) = next.filter(|_| self.cancellation.is_none() && self.outcome.is_none())
        else {
            return Ok(false);
        };
        if !matches!(next, [name, id, ..] if name.eq_ignore_ascii_case(self.name.as_bytes()) && id == self.id())
        {
            let why = "can continue as new only as the same workflow, with the same id";
            return Err(Error::new("GUESTTRAP", format!("{} {why}", self.name)));
        }
        self.args = next.iter().skip(1).cloned().collect();
        self.earlier_steps += u32::try_from(self.steps.len()).map_err(|_| "too many steps")?;
        (self.started_ms, self.steps, self.results) = (now_ms, Vec::new(), Vec::new());
        Ok(true)
    }

    /// A step that can finish at once, and its result.
    fn take_ready(&mut self) -> Option<(u32, Result<Reply>)> {
        let is_cancellable =
            |one: &Logged| one.is_awaited && !one.step.shielded && one.step.action != Action::Patch;
        if self.cancellation == Some(true) && self.steps.iter().any(is_cancellable) {
            self.cancellation = Some(false);
            for logged in &mut self.steps {
                logged.is_cancelled = is_cancellable(logged);
            }
        }
        let mut awaited = (0..).zip(&self.steps).filter(|(_, one)| one.is_awaited);
        awaited.find_map(|(number, logged)| {
            let result = match &logged.step.action {
                // Only a cancelled workflow still waits for its continuation here.
                _ if logged.is_cancelled || logged.continuation().is_some() => {
                    Err(Error::new("CANCELLED", "the workflow was cancelled"))
                }
                _ if logged.refusal.is_some() => Err(logged.refusal.clone()?),
                Action::Patch => Ok(true.into()),
                Action::Event(name) => {
                    let at = self
                        .events
                        .iter()
                        .position(|one| one.0 == name.as_bytes())?;
                    Ok(Reply::bulk(self.events.remove(at).1))
                }
                _ => return None,
            };
            Some((number, result))
        })
    }

    fn status(&self) -> Reply {
        let (state, result, error) = match &self.outcome {
            None if self.stuck.is_some() => ("stuck", None, self.stuck.as_ref()),
            None => ("running", None, None),
            Some(Ok(result)) => ("completed", Some(result.clone()), None),
            Some(Err(error)) if error.code() == "CANCELLED" => ("cancelled", None, Some(error)),
            Some(Err(error)) => ("failed", None, Some(error)),
        };
        let error = error.map(|error| Reply::bulk(format!("{} {}", error.code(), error.message())));
        Reply::map([
            ("workflow", Reply::bulk(self.name)),
            ("state", Reply::bulk(state)),
            ("result", result.unwrap_or(Reply::Nil)),
            ("error", error.unwrap_or(Reply::Nil)),
        ])
    }
}

fn parse<N: std::str::FromStr + Default>(digits: &[u8]) -> N {
    String::from_utf8_lossy(digits).parse().unwrap_or_default()
}
