//! Runs a guest's workflows in an instance without a store. A trap there leaves the vnode's own
//! instance alone, and only makes one workflow stuck.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vnode_protocol::app::atomic;
use vnode_protocol::app::renames::Callee;
use vnode_protocol::resp::wire;
use vnode_replica::tasks::{HttpRequest, Invocation};
use vnode_workflow::{Action, Call, Code, Fault, Head, Log, Moment, Progress, Retry, Step, error};
use wasmtime::Store;

use crate::app::{Context, failure, sanitized};
use crate::imports::Scratch;
use crate::optional_exports::{WorkflowsExport, workflow_types as wit};
use crate::state::deferred::{check_request, check_url, invocation_bytes, request_bytes};
use crate::{Guest, GuestError, GuestLog, budget};

/// The workflows of one guest version, with an instance that is created when it is needed.
pub struct Workflows {
    /// Whether a workflow has exceeded its time limit since this was last asked.
    pub(crate) has_timed_out: bool,
    pub(super) guest: Arc<Guest>,
    /// Replays the workflows that have no instance of their own.
    pub(super) shared: Option<WorkflowInstance>,
}

/// An instance, which runs one workflow at a time.
pub(super) struct WorkflowInstance {
    store: Store<Scratch>,
    exports: WorkflowsExport,
    /// The CPU time of the slowest recent call.
    pub(super) slowest: Duration,
    callees: Callees,
}

/// Where the results of a workflow's open steps come from, so that they can be translated. It stays
/// empty unless the guest has renamed fields.
#[derive(Default)]
struct Callees {
    by_step: BTreeMap<u32, Callee>,
    steps: u32,
}

impl Callees {
    fn note(&mut self, guest: &Guest, progress: &wit::Progress) {
        for step in &progress.begun {
            let callee = match &step.action {
                wit::Action::Call(call) => {
                    guest.callee(call.service.as_deref(), &call.command, &call.args)
                }
                wit::Action::Event(name) => Some(Callee::Event(name.clone())),
                _ => None,
            };
            self.by_step
                .extend(callee.map(|callee| (self.steps, callee)));
            self.steps = self.steps.saturating_add(1);
        }
        for step in &progress.abandoned {
            self.by_step.remove(step);
        }
    }
}

/// The code of one workflow during one command.
pub(super) struct Run<'a> {
    guest: &'a Guest,
    /// `None` before the first call, and after a failure.
    pub(super) instance: Option<WorkflowInstance>,
    /// The name and the arguments for the next start.
    prepared: (String, Vec<Vec<u8>>),
    context: Context,
    /// Whether the guest's log lines are dropped even if they are new.
    is_quiet: bool,
    budget: Duration,
    /// The thread's CPU time when the budget began to count, and after the last call.
    begun: Duration,
    reached: Duration,
    /// How the guest has failed, for the log.
    pub(super) failure: Option<GuestError>,
}

impl Workflows {
    /// The workflows of a guest with the configuration of its service.
    pub fn of(guest: Arc<Guest>) -> Workflows {
        let shared = None;
        Workflows {
            has_timed_out: false,
            guest,
            shared,
        }
    }

    /// Checks that the guest can continue a workflow. Each step may take as long as a command.
    pub fn check(&mut self, log: Log) -> Result<(), Fault> {
        let budget = self.guest.limits().command_budget;
        let mut run = Run::new((&self.guest, self.shared.take()), &log.head, None, budget);
        let checked = vnode_workflow::check(log, &mut run);
        self.shared = run.instance;
        checked
    }
}

impl WorkflowInstance {
    pub(super) fn memory_bytes(&self) -> usize {
        self.store.data().memory_bytes()
    }
}

impl<'a> Run<'a> {
    /// Without a `log`, the guest's log lines are dropped.
    pub(super) fn new(
        (guest, instance): (&'a Guest, Option<WorkflowInstance>),
        head: &Head,
        log: Option<Arc<GuestLog>>,
        budget: Duration,
    ) -> Run<'a> {
        let begun = budget::thread_cpu_time();
        Run {
            guest,
            instance,
            prepared: Default::default(),
            is_quiet: log.is_none(),
            context: Context {
                now_ms: head.started_ms,
                seed: head.seed,
                caller: head.caller.as_deref().map(Arc::from),
                log: log.unwrap_or_default(),
            },
            budget,
            begun,
            reached: begun,
            failure: None,
        }
    }

    /// Whether the budget is that of a whole command, and not an executor's share of it.
    fn has_whole_budget(&self) -> bool {
        self.budget >= self.guest.limits().command_budget
    }

    fn spent(&self) -> Duration {
        self.reached.saturating_sub(self.begun)
    }

    /// The time for the next call. A whole budget applies to each call, so that earlier steps
    /// cannot make a later one fail.
    fn allowance(&self) -> Result<Duration, GuestError> {
        match self.has_whole_budget() {
            true => Ok(self.budget),
            false => self
                .budget
                .checked_sub(self.spent())
                .ok_or(GuestError::Deadline),
        }
    }

    /// Makes one guest call. The instance is discarded if it fails.
    fn call(
        &mut self,
        moment: Option<Moment>,
        call: impl FnOnce(&wit::Guest, &mut Store<Scratch>) -> wasmtime::Result<wit::Progress>,
    ) -> Result<Progress, Fault> {
        let instance = self.instance.take().map_or_else(|| self.instantiate(), Ok);
        let called = instance.and_then(|mut instance| {
            let (store, allowance) = (&mut instance.store, self.allowance()?);
            budget::check_at_next_tick(store);
            store.data_mut().begin_call(allowance);
            if let Some(moment) = moment {
                self.context.now_ms = moment.now_ms;
                let state = store.data_mut();
                state.enter(&Arc::new(self.context.clone()), allowance);
                state.begin_round(moment.stream, None, self.is_quiet || moment.is_replay);
            }
            let progress = call(instance.exports.vnode_host_workflows(), store);
            let progress = progress.map_err(|error| failure(store, &error))?;
            store.data_mut().end_call();
            if self.guest.renames().is_some() {
                instance.callees.note(self.guest, &progress);
            }
            let before = std::mem::replace(&mut self.reached, budget::thread_cpu_time());
            instance.slowest =
                (self.reached.saturating_sub(before)).max(instance.slowest * 15 / 16);
            self.instance = Some(instance);
            Ok(progress)
        });
        match called {
            Ok(progress) => self.convert(progress),
            Err(GuestError::Deadline) if !self.has_whole_budget() => Err(Fault::Interrupted),
            Err(error) => Err(Fault::Crashed(match self.failure.insert(error) {
                GuestError::Deadline => {
                    "it runs too long between two steps (command_budget); move long computations \
                     into a step"
                        .into()
                }
                other => other.to_string(),
            })),
        }
    }

    fn instantiate(&mut self) -> Result<WorkflowInstance, GuestError> {
        let guest = self.guest;
        let indices = guest.app().workflows.as_ref();
        let indices = indices.ok_or_else(|| GuestError::Contract("it has no workflows".into()))?;
        let mut store = Scratch::for_procedures(guest, 0, self.allowance()?);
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
        self.reached = budget::thread_cpu_time();
        if self.has_whole_budget() {
            self.begun = self.reached;
        }
        Ok(WorkflowInstance {
            store,
            exports,
            slowest: Duration::ZERO,
            callees: Callees::default(),
        })
    }

    fn convert(&self, progress: wit::Progress) -> Result<Progress, Fault> {
        let mut limits = self.guest.reply_limits();
        limits.bytes_max = limits.bytes_max.min(self.guest.limits().value_bytes_max);
        let secrets = self.guest.secrets();
        let result = match progress.state {
            wit::State::Waiting => None,
            wit::State::Crashed(why) => {
                return Err(Fault::Crashed(crate::one_line(&secrets.redact(&why))));
            }
            wit::State::Finished(error) if error.starts_with(b"-") => {
                Some(sanitized(&error, secrets))
            }
            wit::State::Finished(value) => match wire::check(&value, &limits) {
                Ok(()) => Some(value),
                Err(why) => return Err(Fault::Crashed(format!("its result is invalid: {why}"))),
            },
        };
        let mut begun = Vec::from_iter(progress.begun.into_iter().map(step));
        for step in &mut begun {
            if let Action::Http(request) = &mut step.action {
                secrets.refer_by_name(request);
            }
        }
        Ok(Progress {
            begun,
            abandoned: progress.abandoned,
            result,
        })
    }
}

impl Code for Run<'_> {
    fn prepare(&mut self, head: &Head) {
        (self.prepared, self.context.seed) = ((head.name.clone(), head.args.clone()), head.seed);
    }

    fn is_out_of_time(&self) -> bool {
        self.has_whole_budget() && self.spent() >= self.budget
    }

    fn start(&mut self, moment: Moment) -> Result<Progress, Fault> {
        let (name, args) = std::mem::take(&mut self.prepared);
        if !self.guest.manifest().workflows.contains_key(&name) {
            return Err(Fault::Crashed(format!("the guest has no workflow {name}")));
        }
        if let Some(instance) = &mut self.instance {
            instance.callees = Callees::default();
        }
        let translated = (self.guest.renames()).and_then(|all| all.arguments(&name, &args));
        let args = translated.unwrap_or(args);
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
        let callee = (self.instance.as_mut()).and_then(|one| one.callees.by_step.remove(&step));
        let translated = callee.and_then(|callee| self.guest.renames()?.reply(&callee, result));
        self.call(moment, |exports, store| {
            exports.call_resume(store, step, translated.as_deref().unwrap_or(result))
        })
    }

    fn validate(&self, action: &Action) -> Result<(), Vec<u8>> {
        let guest = self.guest;
        let bytes = match action {
            Action::Call(Call { service, run }) => {
                let is_sensitive = |name: &str| {
                    guest
                        .manifest()
                        .policy(&name.to_ascii_uppercase())
                        .is_sensitive
                };
                let parts = (run.command == atomic::ATOMIC).then(|| atomic::commands(&run.args));
                let names = parts.into_iter().flatten().flatten().map(|(name, _)| name);
                if service.is_none() && names.chain([&*run.command]).any(is_sensitive) {
                    return Err(error("ERR", vnode_workflow::SENSITIVE));
                }
                invocation_bytes(run) + service.as_ref().map_or(0, String::len)
            }
            Action::Http(request) => {
                let storable = guest.secrets().check_storable(request);
                storable.map_err(|why| error("ERR", &why))?;
                let checked =
                    check_url(&request.url).and_then(|()| check_request(request).map(drop));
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
                &format!(
                    "a step is limited to {max} bytes (value_bytes_max); store large data in an \
                     entity or a file, and pass its id"
                ),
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
