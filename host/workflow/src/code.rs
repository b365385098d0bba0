//! The guest's side of a workflow; see wit/workflows.wit.

use bincode::{Decode, Encode};
use vnode_replica::tasks::{HttpRequest, Invocation};
use vnode_ring::backoff::Backoff;

use crate::{Head, Kind};

/// The command of the call with which a workflow continues as new.
const CONTINUE: &str = "WORKFLOW.CONTINUE";

/// The code of one workflow, which is started again for each replay.
pub trait Code {
    /// Selects the run that the next [`start`](Self::start) begins.
    fn prepare(&mut self, _head: &Head) {}

    /// Whether the code has run for so long that a later command must go on with it.
    fn is_out_of_time(&self) -> bool {
        false
    }

    /// Runs the code up to its first steps.
    fn start(&mut self, moment: Moment) -> Result<Progress, Fault>;

    /// Hands the code the result of a step. Without a `moment`, its time and its random numbers
    /// continue as if there had been no step.
    fn resume(
        &mut self,
        step: u32,
        result: &[u8],
        moment: Option<Moment>,
    ) -> Result<Progress, Fault>;

    /// Refuses an action that can never be carried out, with the error that its step gets.
    fn validate(&self, action: &Action) -> Result<(), Vec<u8>>;
}

/// What the code sees of the host until its next result. It is the same in every replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The time.
    pub now_ms: u64,
    /// Selects the random numbers.
    pub stream: u64,
    /// Whether the code has been here before, and so has written its log lines.
    pub is_replay: bool,
}

/// What the code has done in one call.
#[derive(Debug, Default)]
pub struct Progress {
    /// The steps that it has begun. They are numbered from 0.
    pub begun: Vec<Step>,
    /// The numbers of the steps that it no longer waits for.
    pub abandoned: Vec<u32>,
    /// Its result, if it has finished.
    pub result: Option<Vec<u8>>,
}

/// Why a workflow cannot continue with this code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The code's steps differ from those in the log.
    #[error("it diverges at step {step}: {why}")]
    Diverged {
        /// The logged step, as [`Entry::label`](crate::Entry::label) shows it.
        step: String,
        /// What the code does instead.
        why: String,
    },
    /// The code has trapped, or has broken a rule.
    #[error("its code fails: {0}")]
    Crashed(String),
    /// The replay needs more time than this thread may give it.
    #[error("its replay was interrupted")]
    Interrupted,
}

/// Something that the code waits for.
#[derive(Clone, Debug)]
pub struct Step {
    /// Matches the step with the log.
    pub name: String,
    /// What it does.
    pub action: Action,
    /// Replaces the action's default retry policy.
    pub retry: Option<Retry>,
    /// How long after its beginning it fails.
    pub timeout_ms: Option<u64>,
    /// Whether it is exempt from cancellation.
    pub is_shielded: bool,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Runs a command.
    Call(Call),
    /// Sends a request.
    Http(HttpRequest),
    /// Waits for this many milliseconds.
    Sleep(u64),
    /// Takes an event of this name.
    Event(String),
    /// Answers false if the workflow had passed this point in older code, and true otherwise.
    Patch,
}

/// A call of a command. The order of the fields is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Call {
    /// The command's service, unless it is the workflow's own.
    pub service: Option<String>,
    /// The command and its arguments.
    pub run: Invocation,
}

/// When a call or a request is tried again.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    /// The number of attempts, including the first.
    pub attempts: u32,
    /// The delay after the first attempt. It doubles after each further one.
    pub first_delay_ms: u64,
    /// The longest delay.
    pub max_delay_ms: u64,
}

impl Call {
    /// Whether it continues its workflow as new, instead of running a command.
    pub fn is_continuation(&self) -> bool {
        self.run.command == CONTINUE
    }
}

impl Action {
    /// The call, if it continues its workflow as new.
    pub(crate) fn continuation(&self) -> Option<&Call> {
        match self {
            Action::Call(call) if call.is_continuation() => Some(call),
            _ => None,
        }
    }

    /// About how much the task of an attempt stores.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Action::Call(call) => call.run.args.iter().map(Vec::len).sum(),
            Action::Http(request) => {
                let headers = request
                    .headers
                    .iter()
                    .map(|(name, value)| name.len() + value.len());
                request.url.len() + headers.sum::<usize>() + request.body.len()
            }
            Action::Sleep(_) | Action::Event(_) | Action::Patch => 0,
        }
    }

    /// The parts of the action that must not change once it is logged. Its arguments and its URL
    /// may, so that new code can add a field, and an operator can move an endpoint.
    pub(crate) fn identity(&self) -> (Kind, String) {
        match self {
            Action::Call(Call { service, run }) => {
                let service = service.iter().flat_map(|name| [name, "."]);
                let name: String = service.chain([&*run.command]).collect();
                (Kind::Call, format!("{:.80}", name.to_ascii_uppercase()))
            }
            Action::Http(request) => (Kind::Http, format!("{:.16}", request.method)),
            Action::Sleep(_) => (Kind::Sleep, String::new()),
            Action::Event(name) => (Kind::Event, name.clone()),
            Action::Patch => (Kind::Patch, String::new()),
        }
    }
}

impl Step {
    /// The delay before another attempt, after this many have failed; `None` if there is none.
    pub(crate) fn backoff_ms(&self, attempts: u32) -> Option<u64> {
        let retry = self.retry.unwrap_or(Retry {
            attempts: match self.action {
                Action::Http(_) => 12,
                _ => 1,
            },
            first_delay_ms: 100,
            max_delay_ms: 60_000,
        });
        let backoff = Backoff::from_millis(retry.first_delay_ms, retry.max_delay_ms);
        (attempts < retry.attempts).then(|| backoff.after_ms(attempts))
    }
}
