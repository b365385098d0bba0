//! How a workflow's attempts and its next wake-up are stored as tasks. All of it is stored format.
//!
//! An attempt is a message or an HTTP request whose command is `WORKFLOW.STEP id step attempt
//! detail`. The dispatcher carries it out once, and then runs that command with the result in place
//! of `detail`. That commit removes the task.

use vnode_replica::tasks::{self, Deferred, Invocation, digest};
use vnode_ring::strong::{decode, encode};

use crate::commands::Command;
use crate::{Action, Call, Concern, Entry, Head, Log, Phase};

const TIMER_PREFIX: &[u8] = b"\xffworkflow:";
/// The delay of a timer that only exists to carry a [`Concern`].
const REMINDER_MS: u64 = 600_000;
/// The last argument of a command that takes an attempt back.
const UNSENT: &[u8] = b"unsent";
/// The last argument of a command that ends an attempt without a result.
const INTERRUPTED: &[u8] = b"interrupted";

/// The task of an attempt that [`advance`](crate::advance()) has begun in a workflow of `service`.
pub fn of_attempt(log: &Log, service: &str, (at, action): (usize, Action)) -> Option<Deferred> {
    let (head, entry) = (&log.head, log.entries.get(at)?);
    let step = |detail: Vec<u8>| Invocation {
        command: Command::Step.name().into(),
        args: vec![head.id().to_vec(), text(at), text(entry.attempts), detail],
    };
    let task = match action {
        Action::Call(call) => tasks::Action::Message {
            service: service.to_ascii_lowercase(),
            run: step(encode(&(call, &head.caller))),
        },
        Action::Http(request) => tasks::Action::Http {
            request,
            on_response: Some(step(key_of(head, entry).into_bytes())),
        },
        Action::Sleep(_) | Action::Event(_) | Action::Patch => return None,
    };
    // Each step has a queue of its own, so that joined steps run concurrently.
    Some(Deferred::Add(queue_of(head, at), task))
}

/// The queue of the step at a position.
#[doc(hidden)]
pub fn queue_of(head: &Head, at: usize) -> u64 {
    digest(head.id(), &text(at))
}

/// Identifies a step to endpoints. It depends on nothing that differs when a restored cluster runs
/// the step again.
#[doc(hidden)]
pub fn key_of(head: &Head, entry: &Entry) -> String {
    let mut identity = encode(&(&head.name, &head.args, &entry.name, entry.occurrence));
    if head.course.run > 0 {
        identity.extend(encode(&head.course.run));
    }
    [b"one", b"two"]
        .map(|half| format!("{:016x}", digest(half, &identity)))
        .concat()
}

/// Removes the task of the attempt at a position. If it is under way, its result is dropped.
pub fn withdrawal(head: &Head, at: usize) -> Deferred {
    tasks::named::cancellation_of_queue(queue_of(head, at))
}

/// Whether a task belongs to a workflow. A guest without workflows may have commands with the same
/// names, so the task's queue or timer name decides.
pub fn is_own(queue: u64, action: &tasks::Action) -> bool {
    match action {
        tasks::Action::Timer { name, .. } => name.starts_with(TIMER_PREFIX),
        _ => Attempt::of(queue, action).is_some(),
    }
}

/// Whether an effect sets or removes the timer of a workflow.
#[doc(hidden)]
pub fn is_timer(effect: &Deferred) -> bool {
    match effect {
        Deferred::Add(_, tasks::Action::Timer { name, .. }) | Deferred::Cancel(name) => {
            name.starts_with(TIMER_PREFIX)
        }
        _ => false,
    }
}

/// Sets or removes the timer that wakes a workflow.
pub fn timer(head: &Head) -> Deferred {
    timer_with(head, Concern::of(head, [], 0), 0)
}

/// Like [`timer`], for a workflow that the status may have to report.
#[doc(hidden)]
pub fn timer_with(head: &Head, concern: Option<Concern>, now_ms: u64) -> Deferred {
    let name = [TIMER_PREFIX, &vnode_replica::workflow_key(head.id(), None)].concat();
    let Some(at_ms) = head.wake_ms.or(concern.map(|_| now_ms + REMINDER_MS)) else {
        return Deferred::Cancel(name);
    };
    let mut args = vec![head.id().to_vec()];
    args.extend(concern.into_iter().flat_map(Concern::words).map(text));
    let command = Command::Wake.name().into();
    let timer = tasks::Action::Timer {
        name,
        at_ms,
        every_ms: None,
        run: Invocation { command, args },
    };
    Deferred::Add(0, timer)
}

/// The number of stuck workflows among these tasks.
pub fn count_stuck(census: &tasks::Census) -> u64 {
    Concern::Stuck.count(census)
}

/// The command of an attempt's task.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    /// The workflow's id, the step's position and the attempt's number.
    place: &'a [Vec<u8>],
    detail: &'a [u8],
}

impl<'a> Attempt<'a> {
    /// Recognises the task of an attempt.
    pub fn of(queue: u64, action: &'a tasks::Action) -> Option<Attempt<'a>> {
        let run = action.invocation()?;
        let (detail, place) = run.args.split_last()?;
        let is_in_queue = matches!(place, [id, at, _] if digest(id, at) == queue);
        (run.command == Command::Step.name() && is_in_queue).then_some(Attempt { place, detail })
    }

    /// What the attempt of a call runs, and who has started the workflow.
    pub fn call(self) -> Option<(Call, Option<String>)> {
        decode(self.detail)
    }

    /// The command that reads the workflow's head and this step. It needs feature level 4.
    #[doc(hidden)]
    pub fn excerpt(self) -> Invocation {
        Invocation {
            command: Command::Show.name().into(),
            args: self.place.iter().take(2).cloned().collect(),
        }
    }

    /// The position of its step, if it belongs to this workflow.
    #[doc(hidden)]
    pub fn position_in(self, head: &Head) -> Option<usize> {
        match self.place {
            [id, at, _] if id == head.id() => number(at),
            _ => None,
        }
    }

    /// The id of its workflow.
    pub fn workflow(self) -> &'a [u8] {
        self.place.first().map_or(&[], Vec::as_slice)
    }

    /// Its number among the attempts of its step, from 1.
    pub fn number(self) -> Option<u32> {
        number(self.place.last()?)
    }

    /// Whether it is the step's first.
    pub fn is_first(self) -> bool {
        self.number() == Some(1)
    }

    /// Its step in the reply to [`excerpt`](Self::excerpt), if that still wants its result.
    #[doc(hidden)]
    pub fn awaited_in(self, excerpt: &Log) -> Option<&Entry> {
        let own = self.number()?;
        let entry = excerpt
            .entries
            .first()
            .filter(|_| !excerpt.head.is_finished());
        entry.filter(|one| {
            one.phase == Phase::InFlight && one.attempts == own && !one.is_withdrawing()
        })
    }

    /// What identifies a request within its service.
    pub fn key(self) -> &'a [u8] {
        self.detail
    }

    /// The command that records the attempt's result.
    pub fn ended(self, result: Vec<u8>, retry_after_ms: u64) -> Invocation {
        let args = self
            .place
            .iter()
            .cloned()
            .chain([result, text(retry_after_ms)]);
        Invocation {
            command: Command::Step.name().into(),
            args: args.collect(),
        }
    }

    /// The command that takes the attempt back, because its request must wait for an operator. It
    /// needs feature level 4.
    #[doc(hidden)]
    pub fn unsent(self, why: &str, retry_after_ms: u64) -> Invocation {
        let mut command = self.ended(why.into(), retry_after_ms);
        command.args.push(UNSENT.into());
        command
    }

    /// The command that ends the attempt without a result. Another follows, whatever the step's
    /// retry policy is. It needs feature level 4.
    #[doc(hidden)]
    pub fn interrupted(self, why: &str, retry_after_ms: u64) -> Invocation {
        let mut command = self.ended(why.into(), retry_after_ms);
        command.args.push(INTERRUPTED.into());
        command
    }
}

/// The delay of [`Attempt::ended`] that makes a failure final. It needs feature level 4.
#[doc(hidden)]
pub const NO_RETRY: u64 = u64::MAX;

/// Applies the arguments that follow the id in the command of [`Attempt::ended`].
pub fn record(log: &mut Log, args: &[&[u8]]) -> Option<()> {
    let [at, attempt, result, retry_after_ms] = *args else {
        return None;
    };
    log.end_attempt(
        (number(at)?, number(attempt)?),
        result,
        number(retry_after_ms)?,
    );
    Some(())
}

/// Like [`record`], but also accepts the arguments of [`Attempt::unsent`] and
/// [`Attempt::interrupted`].
#[doc(hidden)]
pub fn record_at(log: &mut Log, args: &[&[u8]], now_ms: u64) -> Option<()> {
    let [
        at,
        attempt,
        why,
        retry_after_ms,
        how @ (UNSENT | INTERRUPTED),
    ] = *args
    else {
        return record(log, args);
    };
    let until_ms = now_ms.saturating_add(number(retry_after_ms)?);
    let why = String::from_utf8_lossy(why);
    let attempt = (number(at)?, number(attempt)?);
    match how {
        UNSENT => log.take_back(attempt, &why, until_ms),
        _ => log.interrupt(attempt, &why, until_ms),
    }
    Some(())
}

fn text(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

fn number<N: std::str::FromStr>(digits: &[u8]) -> Option<N> {
    str::from_utf8(digits).ok()?.parse().ok()
}
