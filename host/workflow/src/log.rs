//! What is stored of a workflow, and the changes that commands make to it before it advances. The
//! order of fields and variants is part of the stored format.

use bincode::{Decode, Encode};
use vnode_replica::tasks::digest;

use crate::{EVENTS_MAX, LOG_BYTES_MAX, NAME_BYTES_MAX, error, error_text};

/// One workflow. The head and each entry are a row, so that a step rewrites little.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Log {
    /// Everything but the steps.
    pub head: Head,
    /// The steps, in the order in which they began.
    pub entries: Vec<Entry>,
}

/// A workflow without its steps.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Head {
    /// The name of its code.
    pub name: String,
    /// Its arguments, of which the first is its id.
    pub args: Vec<Vec<u8>>,
    /// The cluster's user or the encoded end user who started it.
    pub caller: Option<String>,
    /// The secret seed of its random numbers.
    pub seed: [u8; 32],
    /// When it was started.
    pub started_ms: u64,
    /// How long it is kept once it has finished.
    pub retention_ms: u64,
    /// Whether it runs.
    pub state: State,
    /// When it must advance or be removed, even if nothing else happens.
    pub wake_ms: Option<u64>,
    /// The number of its entries.
    pub steps: usize,
    /// The positions of the finished entries, in the order in which the code got their results.
    pub(crate) delivered: Vec<usize>,
    /// The events that it has not taken, oldest first.
    pub events: Vec<Event>,
    pub(crate) cancellation: Cancellation,
}

/// Whether a workflow runs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum State {
    /// Its code has not run yet.
    New,
    /// It waits for a step.
    Running,
    /// Its code cannot continue it. It is tried again from time to time.
    Stuck {
        /// The [`Fault`](crate::Fault).
        why: String,
        /// When it first could not.
        since_ms: u64,
    },
    /// Its code has returned.
    Finished {
        /// One RESP3 value, which may be an error.
        result: Vec<u8>,
        /// When it finished.
        at_ms: u64,
    },
}

/// An event that was sent to a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Event {
    /// Its name.
    pub name: String,
    /// Its payload.
    pub payload: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Cancellation {
    None,
    Requested,
    /// The code has been told.
    Raised,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    /// Its name.
    pub name: String,
    /// How many earlier steps have that name.
    pub occurrence: u32,
    /// What it does.
    pub kind: Kind,
    /// The command of a call, the method of a request, or the name of an event.
    pub target: String,
    /// When it began.
    pub begun_ms: u64,
    /// The number of attempts that have begun.
    pub attempts: u32,
    /// The error of the last attempt that was followed by another.
    pub last_error: Option<String>,
    /// How far it has come.
    pub phase: Phase,
}

/// What a step does; see [`Action`](crate::Action).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[allow(missing_docs, reason = "the variants are those of `Action`")]
pub enum Kind {
    Call,
    Http,
    Sleep,
    Event,
    Patch,
}

/// How far a step has come.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Phase {
    /// It waits for an event or a time, or for its next attempt.
    Waiting {
        /// When a sleep ends, or when the next attempt may begin.
        until_ms: u64,
    },
    /// An attempt has a task.
    InFlight,
    /// An attempt has ended, and the code has not been told.
    Attempted {
        /// The attempt's result.
        result: Vec<u8>,
        /// The least delay before another attempt; `None` if there must be none.
        retry_after_ms: Option<u64>,
    },
    /// The code has its result.
    Finished {
        /// One RESP3 value, which may be an error.
        result: Vec<u8>,
        /// When the code got it.
        at_ms: u64,
    },
    /// The code stopped waiting for it between attempts.
    Abandoned,
}

/// Why a command on a workflow is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The name of an event is empty, too long or not text.
    #[error("the name of an event must be 1 to {NAME_BYTES_MAX} bytes of UTF-8")]
    EventName,
    /// The workflow has no room for an event.
    #[error(
        "the workflow already has {EVENTS_MAX} events that it has not taken, or a log of \
         {LOG_BYTES_MAX} bytes"
    )]
    Full,
    /// Running a step again could repeat or contradict a later one.
    #[error("the workflow has finished, and not because its last step has failed")]
    Final,
    /// Its code can still compensate.
    #[error("only a stuck workflow can be terminated; cancel it instead")]
    NotStuck,
}

impl Refusal {
    /// The error code.
    pub fn code(&self) -> &'static str {
        match self {
            Refusal::EventName => "INVALID",
            Refusal::Full => "TOOBIG",
            Refusal::Final | Refusal::NotStuck => "CONFLICT",
        }
    }
}

impl Head {
    /// The workflow's id.
    pub fn id(&self) -> &[u8] {
        self.args.first().map_or(&[], Vec::as_slice)
    }

    /// Whether its code has returned.
    pub fn is_finished(&self) -> bool {
        matches!(self.state, State::Finished { .. })
    }

    /// Whether it has been cancelled, whatever its code has made of that.
    pub fn is_cancelled(&self) -> bool {
        self.cancellation != Cancellation::None
    }

    /// The state as users see it.
    pub fn state_name(&self) -> &'static str {
        match &self.state {
            State::New | State::Running => "running",
            State::Stuck { .. } => "stuck",
            State::Finished { result, .. } if result.starts_with(b"-CANCELLED ") => "cancelled",
            State::Finished { result, .. } if result.starts_with(b"-") => "failed",
            State::Finished { .. } => "completed",
        }
    }

    /// The value that it has returned.
    pub fn value(&self) -> Option<&[u8]> {
        match &self.state {
            State::Finished { result, .. } if !result.starts_with(b"-") => Some(result),
            _ => None,
        }
    }

    /// Why it is stuck, or the error that it has returned.
    pub fn error(&self) -> Option<String> {
        match &self.state {
            State::New | State::Running => None,
            State::Stuck { why, .. } => Some(why.clone()),
            State::Finished { result, .. } => error_text(result),
        }
    }
}

impl Entry {
    /// The step's name, and from its second use on the number of that use.
    pub fn label(&self) -> String {
        match self.occurrence {
            0 => self.name.clone(),
            earlier => format!("{}#{}", self.name, earlier + 1),
        }
    }

    /// The result of the step, or of an attempt that the code has not been told of.
    pub fn result(&self) -> Option<&[u8]> {
        match &self.phase {
            Phase::Attempted { result, .. } | Phase::Finished { result, .. } => Some(result),
            Phase::Waiting { .. } | Phase::InFlight | Phase::Abandoned => None,
        }
    }

    /// Identifies the step within its workflow, whatever steps new code adds.
    pub(crate) fn digest(&self) -> u64 {
        digest(&self.occurrence.to_le_bytes(), self.name.as_bytes())
    }
}

impl Kind {
    /// The kind as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Call => "call",
            Kind::Http => "http",
            Kind::Sleep => "sleep",
            Kind::Event => "event",
            Kind::Patch => "patch",
        }
    }
}

impl Log {
    /// The log of a workflow that starts now.
    pub fn new(
        (name, args): (String, Vec<Vec<u8>>),
        (caller, seed): (Option<String>, [u8; 32]),
        (now_ms, retention_ms): (u64, u64),
    ) -> Log {
        let head = Head {
            name,
            args,
            caller,
            seed,
            started_ms: now_ms,
            retention_ms,
            state: State::New,
            wake_ms: None,
            steps: 0,
            delivered: Vec::new(),
            events: Vec::new(),
            cancellation: Cancellation::None,
        };
        let entries = Vec::new();
        Log { head, entries }
    }

    /// Keeps an event for the workflow. Returns false if the workflow has finished.
    pub fn signal(&mut self, name: &[u8], payload: &[u8]) -> Result<bool, Refusal> {
        let name = str::from_utf8(name).ok();
        let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let name = name.ok_or(Refusal::EventName)?.to_owned();
        if self.head.is_finished() {
            return Ok(false);
        }
        if self.head.events.len() >= EVENTS_MAX || !self.has_room(payload) {
            return Err(Refusal::Full);
        }
        let payload = payload.to_vec();
        self.head.events.push(Event { name, payload });
        Ok(true)
    }

    /// Requests cancellation. Returns false if the workflow has finished.
    pub fn cancel(&mut self) -> bool {
        if !self.head.is_finished() && !self.head.is_cancelled() {
            self.head.cancellation = Cancellation::Requested;
        }
        !self.head.is_finished()
    }

    /// Ends a stuck workflow without running its code. Returns false if it has finished.
    pub fn terminate(&mut self, now_ms: u64) -> Result<bool, Refusal> {
        match self.head.state {
            State::Stuck { .. } => {
                let result = error("CANCELLED", "the workflow was terminated");
                self.finish(result, now_ms);
                Ok(true)
            }
            State::Finished { .. } => Ok(false),
            State::New | State::Running => Err(Refusal::NotStuck),
        }
    }

    pub(crate) fn finish(&mut self, result: Vec<u8>, at_ms: u64) {
        self.head.state = State::Finished { result, at_ms };
        self.head.wake_ms = Some(at_ms.saturating_add(self.head.retention_ms));
    }

    /// Whether it may be removed. An attempt in flight delays that, because its result could reach
    /// the next workflow with this id.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.head.is_finished() && self.head.wake_ms <= Some(now_ms) && !self.has_attempt()
    }

    pub(crate) fn has_attempt(&self) -> bool {
        self.entries.iter().any(|one| one.phase == Phase::InFlight)
    }

    /// Ends the backoff of each step. If the workflow has failed with its last step, that step
    /// begins again.
    pub fn retry(&mut self, now_ms: u64) -> Result<(), Refusal> {
        if self.head.is_finished() {
            let last = self.head.delivered.last().copied();
            let is_last = last.is_some_and(|at| at + 1 == self.entries.len());
            let entry = self.entries.last_mut().filter(|entry| {
                is_last
                    && entry.result().is_some_and(|result| {
                        result.starts_with(b"-") && !result.starts_with(UNSTORED.as_bytes())
                    })
            });
            let entry = entry.filter(|_| self.head.state_name() == "failed");
            let entry = entry.ok_or(Refusal::Final)?;
            entry.last_error = entry.result().and_then(error_text);
            (entry.phase, entry.begun_ms, entry.attempts) = (Phase::Abandoned, now_ms, 0);
            self.head.delivered.pop();
            self.head.state = State::Running;
        }
        for entry in &mut self.entries {
            if let (Phase::Waiting { until_ms }, 1..) = (&mut entry.phase, entry.attempts) {
                *until_ms = now_ms;
            }
        }
        Ok(())
    }

    /// Records how an attempt has ended, unless it is not the one that the step waits for.
    pub fn end_attempt(&mut self, (at, attempt): (usize, u32), result: &[u8], retry_after_ms: u64) {
        let phase = match self.has_room(result) || result.starts_with(b"-") {
            true => Phase::Attempted {
                result: result.to_vec(),
                retry_after_ms: Some(retry_after_ms),
            },
            false => Phase::Attempted {
                result: format!("{UNSTORED}, but the log is limited to {LOG_BYTES_MAX} bytes\r\n")
                    .into_bytes(),
                retry_after_ms: None,
            },
        };
        let entry = self.entries.get_mut(at);
        if let Some(entry) =
            entry.filter(|one| one.phase == Phase::InFlight && one.attempts == attempt)
        {
            entry.phase = phase;
        }
    }

    fn has_room(&self, more: &[u8]) -> bool {
        let args = self.head.args.iter().map(Vec::as_slice);
        let events = self.head.events.iter().map(|event| &*event.payload);
        let results = self.entries.iter().filter_map(Entry::result);
        let all = args.chain(events).chain(results).chain([more]);
        all.map(<[u8]>::len).sum::<usize>() <= LOG_BYTES_MAX
    }
}

/// The start of the error that replaces a result for which the log has no room.
const UNSTORED: &str = "-TOOBIG the step has taken effect";
