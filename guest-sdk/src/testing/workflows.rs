//! Runs the workflows of a [`TestVnode`]. Each result replays the workflow from its start, as a
//! host may. Attempts, sleeps and deadlines are timers, so they run in [`TestVnode::advance`].

use std::collections::BTreeMap;

use super::TestVnode;
use super::later::is_transient;
use crate::app_bindings::exports::vnode::host::app::Invocation;
use crate::app_bindings::exports::vnode::host::workflows::{Action, Retry, State, Step};
use crate::bindings::vnode::host::request::User;
use crate::effects::{Call, Effect, Http};
use crate::memory::request::{DRAWN, as_user, signed_in_user};
use crate::memory::{Access, hash, within};
use crate::workflow::CONTINUE;
use crate::workflow::run::Run;
use crate::{Error, Reply, Result, Vnode, resp};

const STEPS_MAX: usize = 2000;
const ATTEMPT: &str = "WORKFLOW.ATTEMPT";
const EXPIRE: &str = "WORKFLOW.EXPIRE";
const RESPOND: &str = "WORKFLOW.RESPOND";

/// The workflows, by id.
pub(super) type Workflows = BTreeMap<Vec<u8>, Workflow>;

#[derive(Debug)]
pub(super) struct Workflow {
    name: &'static str,
    args: Vec<Vec<u8>>,
    user: Option<User>,
    started_ms: u64,
    /// The steps of earlier runs. Timers and requests count them, so none reaches a later run.
    earlier_steps: u32,
    steps: Vec<Logged>,
    /// The number, result and time of each finished step, in the order in which they finished.
    results: Vec<(u32, Vec<u8>, u64)>,
    events: Vec<(Vec<u8>, Vec<u8>)>,
    /// `Some(true)` while a cancellation has not been raised, and `Some(false)` afterwards.
    cancellation: Option<bool>,
    outcome: Option<Result<Reply>>,
}

#[derive(Debug)]
struct Logged {
    step: Step,
    attempts: u32,
    is_awaited: bool,
    is_cancelled: bool,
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

    /// Runs a command that the host adds for workflows.
    pub(super) fn call_workflow(&mut self, words: &[Vec<u8>]) -> Result<Reply> {
        let name = Self::short_name(words).to_ascii_uppercase();
        let wrong_arity = || Error::err(format!("wrong number of arguments for '{name}' command"));
        let [_, id, args @ ..] = words else {
            return Err(wrong_arity());
        };
        let declared = T::APP.workflow(&name).map(|one| one.procedure);
        if declared.is_some_and(|one| one.parameters.len() != args.len() + 1) {
            return Err(wrong_arity());
        }
        let known = self.workflows.remove(id);
        let is_new = known.is_none();
        let new = declared.map(|one| Workflow {
            name: one.policy.name,
            args: words.iter().skip(1).cloned().collect(),
            user: signed_in_user(),
            started_ms: self.memory.now_ms,
            earlier_steps: 0,
            steps: Vec::new(),
            results: Vec::new(),
            events: Vec::new(),
            cancellation: None,
            outcome: None,
        });
        let workflow = known.or(new);
        let mut workflow = workflow.ok_or_else(|| Error::not_found("there is no such workflow"))?;
        let is_running = workflow.outcome.is_none();
        let reply = match (name.as_str(), args) {
            _ if name == workflow.name => Ok(is_new.into()),
            _ if declared.is_some() => Err(Error::conflict("another workflow has this id")),
            ("WORKFLOW.STATUS", []) => Ok(workflow.status()),
            ("WORKFLOW.SIGNAL", [event, payload]) => {
                workflow.events.push((event.clone(), payload.clone()));
                Ok(is_running.into())
            }
            ("WORKFLOW.CANCEL", []) => {
                workflow.cancellation.get_or_insert(true);
                Ok(is_running.into())
            }
            (ATTEMPT | EXPIRE | RESPOND, [number, response @ ..]) => {
                self.continue_step(&mut workflow, (&name, parse(number)), response);
                Ok(Reply::ok())
            }
            _ => Err(Error::err(format!("unknown command '{name}'"))),
        };
        let advanced = self.advance_workflow(&mut workflow);
        self.workflows.insert(id.clone(), workflow);
        advanced.and(reply)
    }

    fn continue_step(&mut self, workflow: &mut Workflow, of: (&str, u32), response: &[Vec<u8>]) {
        let (name, serial) = of;
        let Some(number) = serial.checked_sub(workflow.earlier_steps) else {
            return;
        };
        let id = workflow.id().to_vec();
        let logged = workflow.steps.get_mut(number as usize);
        let Some(logged) = logged.filter(|one| one.is_awaited && workflow.outcome.is_none()) else {
            return;
        };
        let (result, attempts) = match (name, logged.step.action.clone(), response) {
            (EXPIRE, ..) => (Err(Error::new("DEADLINE", "the step has timed out")), 0),
            (_, Action::Call(call), _) => {
                let invocation = Invocation {
                    service: call.service,
                    command: call.command,
                    args: call.args,
                };
                (
                    as_user(workflow.user.clone(), || self.invoke(invocation)),
                    1,
                )
            }
            (_, Action::Http(_), [status, _]) if is_transient(parse(status)) => {
                let why = format!("the endpoint returned HTTP {}", parse::<u16>(status));
                (Err(Error::new("HTTPFAILED", why)), 12)
            }
            (_, Action::Http(_), [status, body]) => {
                let parts = [Reply::int(parse::<i64>(status)), Reply::bulk(body.clone())];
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
            _ => (Ok(Reply::nil()), 0),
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
        workflow.finish(number, result, self.memory.now_ms);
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
            workflow.finish(number, result, now_ms);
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
        if begun.len() > STEPS_MAX {
            return Err(stuck(&format!(
                "has more than {STEPS_MAX} steps; let it continue as new"
            )));
        }
        workflow
            .steps
            .extend(begun.into_iter().skip(known).map(|step| Logged {
                step,
                attempts: 0,
                is_awaited: true,
                is_cancelled: false,
            }));
        for (number, logged) in (0..).zip(&mut workflow.steps) {
            logged.is_awaited &= !abandoned.contains(&number);
        }
        match state {
            State::Waiting if workflow.steps.iter().any(|one| one.is_awaited) => {}
            State::Waiting => return Err(stuck("can await only steps")),
            State::Crashed(why) => return Err(stuck(&why)),
            State::Finished(result) => {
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
            Action::Call(call) if call.command == CONTINUE => Some(&call.args),
            _ => None,
        }
    }
}

impl Workflow {
    fn id(&self) -> &[u8] {
        self.args.first().map_or(&[], Vec::as_slice)
    }

    fn finish(&mut self, number: u32, result: Result<Reply>, now_ms: u64) {
        if let Some(logged) = self.steps.get_mut(number as usize) {
            logged.is_awaited = false;
        }
        self.results.push((number, resp::encode(result), now_ms));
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
