//! Runs a guest's workflows in an instance without a store. A trap there leaves the vnode's own
//! instance alone, and only makes one workflow stuck.

use std::sync::Arc;
use std::time::Duration;

use vnode_protocol::resp::wire;
use vnode_replica::tasks::{HttpRequest, Invocation};
use vnode_workflow::{Action, Call, Code, Fault, Head, Log, Moment, Progress, Retry, Step, error};
use wasmtime::Store;

use crate::app::{Context, failure, sanitized};
use crate::imports::Scratch;
use crate::optional_exports::{WorkflowsExport, workflow_types as wit};
use crate::state::deferred::{check_request, check_url, invocation_bytes, request_bytes};
use crate::{Budget, Guest, GuestError, GuestLog, budget};

/// The workflows of one guest version, with an instance that is created when it is needed.
pub struct Workflows {
    guest: Arc<Guest>,
    instance: Option<(Store<Scratch>, WorkflowsExport)>,
}

/// One replay.
pub(super) struct Run<'a> {
    workflows: &'a mut Workflows,
    name: String,
    args: Vec<Vec<u8>>,
    context: Arc<Context>,
    /// Whether the guest's log lines are dropped even if they are new.
    is_quiet: bool,
    budget: Budget,
    /// Whether that is the whole budget of a command.
    has_whole_budget: bool,
    /// How the guest has failed, for the log.
    pub(super) failure: Option<GuestError>,
}

impl Workflows {
    /// The workflows of a guest with the configuration of its service.
    pub fn of(guest: Arc<Guest>) -> Workflows {
        let instance = None;
        Workflows { guest, instance }
    }

    /// Checks that the guest can continue a workflow. It may take as long as a command.
    pub fn check(&mut self, log: Log) -> Result<(), Fault> {
        let budget = self.guest.limits().command_budget;
        let mut run = self.run(&log.head, None, budget);
        vnode_workflow::check(log, &mut run)
    }

    /// Prepares a replay within `budget`. Without a `log`, the guest's log lines are dropped.
    pub(super) fn run(
        &mut self,
        head: &Head,
        log: Option<Arc<GuestLog>>,
        budget: Duration,
    ) -> Run<'_> {
        Run {
            name: head.name.clone(),
            args: head.args.clone(),
            is_quiet: log.is_none(),
            context: Arc::new(Context {
                now_ms: head.started_ms,
                seed: head.seed,
                caller: head.caller.as_deref().map(Arc::from),
                log: log.unwrap_or_default(),
            }),
            budget: Budget::new(budget),
            has_whole_budget: budget >= self.guest.limits().command_budget,
            failure: None,
            workflows: self,
        }
    }
}

impl Run<'_> {
    /// Makes one guest call. The instance is discarded if it fails.
    fn call(
        &mut self,
        moment: Option<Moment>,
        call: impl FnOnce(&wit::Guest, &mut Store<Scratch>) -> wasmtime::Result<wit::Progress>,
    ) -> Result<Progress, Fault> {
        let called = self.instance().and_then(|(mut store, exports)| {
            let left = self.budget.left().ok_or(GuestError::Deadline)?;
            budget::check_at_next_tick(&mut store);
            store.data_mut().begin_call(left);
            if let Some(moment) = moment {
                let context = Context {
                    now_ms: moment.now_ms,
                    ..Context::clone(&self.context)
                };
                store.data_mut().enter(&Arc::new(context), left);
                store
                    .data_mut()
                    .begin_round(moment.stream, self.is_quiet || moment.is_replay);
            }
            let progress = call(exports.vnode_host_workflows(), &mut store);
            let progress = progress.map_err(|error| failure(&mut store, &error))?;
            store.data_mut().end_call();
            self.workflows.instance = Some((store, exports));
            Ok(progress)
        });
        match called {
            Ok(progress) => self.convert(progress),
            Err(GuestError::Deadline) if !self.has_whole_budget => Err(Fault::Interrupted),
            Err(error) => Err(Fault::Crashed(match self.failure.insert(error) {
                GuestError::Deadline => "its replay exceeds the time limit (command_budget)".into(),
                other => other.to_string(),
            })),
        }
    }

    fn instance(&mut self) -> Result<(Store<Scratch>, WorkflowsExport), GuestError> {
        if let Some(instance) = self.workflows.instance.take() {
            return Ok(instance);
        }
        let guest = &self.workflows.guest;
        let indices = guest.app().workflows.as_ref();
        let indices = indices.ok_or_else(|| GuestError::Contract("it has no workflows".into()))?;
        let budget = self.budget.left().ok_or(GuestError::Deadline)?;
        let mut store = Scratch::for_procedures(guest, 0, budget);
        let mut start = || {
            let instance = guest.scratch().instance_pre().instantiate(&mut store)?;
            let exports = indices.load(&mut store, &instance)?;
            // An interpreter loads its source in its first call.
            exports
                .vnode_host_workflows()
                .call_describe_workflows(&mut store)?;
            Ok(exports)
        };
        let exports = start().map_err(|error| failure(&mut store, &error))?;
        if self.has_whole_budget {
            self.budget = Budget::new(guest.limits().command_budget);
        }
        Ok((store, exports))
    }

    fn convert(&self, progress: wit::Progress) -> Result<Progress, Fault> {
        let mut limits = self.workflows.guest.reply_limits();
        limits.bytes_max = limits
            .bytes_max
            .min(self.workflows.guest.limits().value_bytes_max);
        let result = match progress.state {
            wit::State::Waiting => None,
            wit::State::Crashed(why) => return Err(Fault::Crashed(crate::one_line(&why))),
            wit::State::Finished(error) if error.starts_with(b"-") => Some(sanitized(&error)),
            wit::State::Finished(value) => match wire::check(&value, &limits) {
                Ok(()) => Some(value),
                Err(why) => return Err(Fault::Crashed(format!("its result is invalid: {why}"))),
            },
        };
        Ok(Progress {
            begun: progress.begun.into_iter().map(step).collect(),
            abandoned: progress.abandoned,
            result,
        })
    }
}

impl Code for Run<'_> {
    fn start(&mut self, moment: Moment) -> Result<Progress, Fault> {
        if !self
            .workflows
            .guest
            .manifest()
            .workflows
            .contains_key(&self.name)
        {
            return Err(Fault::Crashed(format!(
                "the guest has no workflow {}",
                self.name
            )));
        }
        let (name, args) = (self.name.clone(), std::mem::take(&mut self.args));
        self.call(Some(moment), |exports, store| {
            exports.call_start(store, &name, &args)
        })
    }

    fn resume(
        &mut self,
        step: u32,
        result: &[u8],
        moment: Option<Moment>,
    ) -> Result<Progress, Fault> {
        self.call(moment, |exports, store| {
            exports.call_resume(store, step, result)
        })
    }

    fn validate(&self, action: &Action) -> Result<(), Vec<u8>> {
        let guest = &self.workflows.guest;
        let bytes = match action {
            Action::Call(Call { service, run }) => {
                let policy = guest.manifest().policy(&run.command.to_ascii_uppercase());
                if service.is_none() && policy.is_sensitive {
                    return Err(error("ERR", vnode_workflow::SENSITIVE));
                }
                invocation_bytes(run) + service.as_ref().map_or(0, String::len)
            }
            Action::Http(request) => {
                let checked = check_url(&request.url).and_then(|()| check_request(request));
                checked.map_err(|why| error("ERR", &why.to_string()))?;
                request_bytes(request)
            }
            Action::Sleep(_) | Action::Event(_) | Action::Patch => 0,
        };
        let max = guest.limits().value_bytes_max;
        match bytes <= max {
            true => Ok(()),
            false => Err(error(
                "TOOBIG",
                &format!("a step is limited to {max} bytes (value_bytes_max)"),
            )),
        }
    }
}

fn step(step: wit::Step) -> Step {
    let action = match step.action {
        wit::Action::Call(wit::Invocation {
            service,
            command,
            args,
        }) => Action::Call(Call {
            service,
            run: Invocation { command, args },
        }),
        wit::Action::Http(request) => Action::Http(HttpRequest {
            method: request.method,
            url: request.url,
            headers: request.headers,
            body: request.body,
        }),
        wit::Action::Sleep(ms) => Action::Sleep(ms),
        wit::Action::Event(name) => Action::Event(name),
        wit::Action::Patch => Action::Patch,
    };
    let retry = step.retry.map(|retry| Retry {
        attempts: retry.attempts,
        first_delay_ms: retry.first_delay_ms,
        max_delay_ms: retry.max_delay_ms,
    });
    Step {
        name: step.name,
        action,
        retry,
        timeout_ms: step.timeout_ms,
        is_shielded: step.shielded,
    }
}
