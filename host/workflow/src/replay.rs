//! Runs a workflow's code up to the end of its log, and matches its steps with the entries.

use std::collections::BTreeMap;

use crate::limits::{BEGUN_MAX, NAME_BYTES_MAX};
use crate::{
    Action, Call, Code, Entry, Fault, Kind, Log, Moment, Phase, Progress, State, Step, error_text,
};

/// Checks that `code` can continue a workflow, however long its replay takes.
pub fn check(mut log: Log, code: &mut impl Code) -> Result<(), Fault> {
    let (log, cursor) = (&mut log, &mut Cursor::default());
    let mut replay = Replay { log, cursor, code };
    while !replay.cursor.has_caught_up {
        replay.catch_up()?;
    }
    Ok(())
}

/// A workflow whose code is running.
pub(crate) struct Replay<'a, C> {
    pub(crate) log: &'a mut Log,
    pub(crate) cursor: &'a mut Cursor,
    pub(crate) code: &'a mut C,
}

/// The place in the log that the code has reached.
#[derive(Default)]
pub(crate) struct Cursor {
    pub(crate) is_started: bool,
    /// Whether every logged result has been replayed.
    pub(crate) has_caught_up: bool,
    /// Whether it has stopped for lack of time.
    pub(crate) is_paused: bool,
    /// How many results of the head's `delivered` the code has received.
    delivered: usize,
    /// The steps that the code waits for, by number.
    pub(crate) awaited: BTreeMap<u32, Awaited>,
    /// What the code has returned.
    pub(crate) result: Option<Vec<u8>>,
    /// The number of the next step.
    next: u32,
    /// How many steps of each name the code has begun.
    occurrences: BTreeMap<String, u32>,
    /// The positions of the entries that the code has not begun, by name and occurrence.
    unreached: BTreeMap<(String, u32), usize>,
    /// The number of the step that has begun each entry.
    numbers: BTreeMap<usize, u32>,
}

pub(crate) struct Awaited {
    pub(crate) step: Step,
    occurrence: u32,
    /// The position of its entry; `None` while the step is not in the log.
    pub(crate) at: Option<usize>,
}

impl<'a, C: Code> Replay<'a, C> {
    /// Replays the logged results, until all are delivered or the code runs out of time.
    pub(crate) fn catch_up(&mut self) -> Result<(), Fault> {
        if !self.cursor.is_started {
            self.start()?;
        }
        while let Some(&at) = self.log.head.delivered.get(self.cursor.delivered) {
            self.redeliver(at)?;
            if self.code.is_out_of_time() {
                return Ok(());
            }
        }
        while let Some(at) = self.first_unreached() {
            self.skip_patch(at)?;
        }
        self.cursor.has_caught_up = true;
        Ok(())
    }

    fn start(&mut self) -> Result<(), Fault> {
        let Log { head, entries } = &*self.log;
        self.code.prepare(head);
        let progress = self.code.start(Moment {
            now_ms: head.started_ms,
            stream: 0,
            is_replay: head.state != State::New,
        })?;
        let named = |(at, entry): (usize, &Entry)| ((entry.name.clone(), entry.occurrence), at);
        self.cursor.unreached = entries.iter().enumerate().map(named).collect();
        self.cursor.is_started = true;
        self.absorb(progress)
    }

    fn redeliver(&mut self, at: usize) -> Result<(), Fault> {
        loop {
            match self.cursor.numbers.get(&at) {
                Some(number) if self.cursor.awaited.contains_key(number) => {
                    return self.deliver(*number, true);
                }
                // New code may drop a patch once no running workflow predates it.
                _ if self.is_patch(at) => {
                    self.cursor.delivered += 1;
                    return Ok(());
                }
                _ => self.skip_patch(at)?,
            }
        }
    }

    fn is_patch(&self, at: usize) -> bool {
        (self.log.entries.get(at)).is_some_and(|entry| entry.kind == Kind::Patch)
    }

    fn first_unreached(&self) -> Option<usize> {
        let positions = self.cursor.unreached.values().copied();
        positions.filter(|at| !self.is_patch(*at)).min()
    }

    /// The code does not wait for the entry `missed`. That is right only if it waits for a new
    /// patch, which this workflow then predates.
    fn skip_patch(&mut self, missed: usize) -> Result<(), Fault> {
        let mut new = self
            .cursor
            .awaited
            .iter()
            .filter(|(_, one)| one.at.is_none());
        let Some((&number, _)) = new
            .clone()
            .find(|(_, one)| one.step.action == Action::Patch)
        else {
            let why = match (&self.cursor.result, new.next()) {
                (Some(result), _) if let Some(error) = error_text(result) => {
                    format!("the code fails before it, with {error:.300}")
                }
                (Some(_), _) => "the code finishes without it, although the workflow has already \
                                 begun that step"
                    .into(),
                (_, Some((_, one))) => format!("the code begins {:?} instead", one.step.name),
                _ => "the code does not wait for it".into(),
            };
            return Err(self.diverged(missed, why));
        };
        let now_ms = self.log.entries.get(missed).map_or(0, |one| one.begun_ms);
        self.finish(number, b"#f\r\n".to_vec(), now_ms)?;
        self.deliver(number, true)
    }

    fn diverged(&self, at: usize, why: String) -> Fault {
        let label = self.log.entries.get(at).map(Entry::label);
        let step = format!("{:?}", label.unwrap_or_default());
        Fault::Diverged { step, why }
    }

    /// The entry of an awaited step, which is added to the log if it is new.
    pub(crate) fn entry(&mut self, number: u32, now_ms: u64) -> Result<&mut Entry, Fault> {
        let missing = || Fault::Crashed("its log is damaged".into());
        let (awaited, entries) = (self.cursor.awaited.get_mut(&number), &mut self.log.entries);
        let awaited = awaited.ok_or_else(missing)?;
        if awaited.at.is_none() {
            let (kind, target) = awaited.step.action.identity();
            awaited.at = Some(entries.len());
            entries.push(Entry {
                name: awaited.step.name.clone(),
                occurrence: awaited.occurrence,
                kind,
                target,
                begun_ms: now_ms,
                attempts: 0,
                last_error: None,
                phase: Phase::Waiting { until_ms: now_ms },
            });
            self.log.head.steps = entries.len();
        }
        awaited
            .at
            .and_then(|at| entries.get_mut(at))
            .ok_or_else(missing)
    }

    /// Logs the result of an awaited step.
    pub(crate) fn finish(&mut self, number: u32, result: Vec<u8>, at_ms: u64) -> Result<(), Fault> {
        self.entry(number, at_ms)?.phase = Phase::Finished { result, at_ms };
        Ok(())
    }

    /// Hands the code the logged result of a step.
    pub(crate) fn deliver(&mut self, number: u32, is_replay: bool) -> Result<(), Fault> {
        let at = self
            .cursor
            .awaited
            .remove(&number)
            .and_then(|awaited| awaited.at);
        let entry = at.and_then(|at| self.log.entries.get(at));
        let Some((entry, Phase::Finished { result, at_ms })) = entry.map(|one| (one, &one.phase))
        else {
            return Err(Fault::Crashed("its log is damaged".into()));
        };
        // Adding or dropping a patch must not change the time or the random numbers after it.
        let moment = (entry.kind != Kind::Patch).then(|| Moment {
            now_ms: *at_ms,
            stream: entry.digest(),
            is_replay,
        });
        let progress = self.code.resume(number, result, moment)?;
        let (order, place) = (&mut self.log.head.delivered, self.cursor.delivered);
        if let Some(at) = at.filter(|at| order.get(place) != Some(at)) {
            order.insert(place, at);
        }
        self.cursor.delivered += 1;
        self.absorb(progress)
    }

    fn absorb(&mut self, progress: Progress) -> Result<(), Fault> {
        for step in progress.begun {
            self.begin(step)?;
        }
        for number in progress.abandoned {
            self.cursor.awaited.remove(&number);
        }
        self.cursor.result = progress.result;
        if self.cursor.result.is_some() {
            self.cursor.awaited.clear();
        }
        match self.cursor.result.is_none() && self.cursor.awaited.is_empty() {
            true => Err(Fault::Crashed(
                "it awaits something that is not a step; a workflow can wait only for its steps, \
                 so move other asynchronous work into one"
                    .into(),
            )),
            false => Ok(()),
        }
    }

    fn is_of_same_workflow(&self, continuation: &Call) -> bool {
        let ([name, id, ..], None) = (&*continuation.run.args, &continuation.service) else {
            return false;
        };
        name.eq_ignore_ascii_case(self.log.head.name.as_bytes()) && id == self.log.head.id()
    }

    fn begin(&mut self, step: Step) -> Result<(), Fault> {
        let (kind, target) = step.action.identity();
        if step.name.is_empty() || step.name.len().max(target.len()) > NAME_BYTES_MAX {
            let why =
                format!("the names of steps and events must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(Fault::Crashed(why));
        }
        if self.cursor.next >= BEGUN_MAX {
            return Err(Fault::Crashed(format!(
                "it begins more than {BEGUN_MAX} steps"
            )));
        }
        if (step.action.continuation()).is_some_and(|call| !self.is_of_same_workflow(call)) {
            let why = "it can continue as new only as the same workflow, with the same id";
            return Err(Fault::Crashed(why.into()));
        }
        let count = self
            .cursor
            .occurrences
            .entry(step.name.clone())
            .or_default();
        let occurrence = std::mem::replace(count, *count + 1);
        let at = self
            .cursor
            .unreached
            .remove(&(step.name.clone(), occurrence));
        if let Some((at, entry)) = at.and_then(|at| Some((at, self.log.entries.get(at)?))) {
            if (entry.kind, &entry.target) != (kind, &target) {
                let (was, is) = (entry.kind.name(), kind.name());
                let why = format!(
                    "it was {was} {:?}, but now is {is} {target:?}",
                    entry.target
                );
                return Err(self.diverged(at, why));
            }
            self.cursor.numbers.insert(at, self.cursor.next);
        }
        let awaited = Awaited {
            step,
            occurrence,
            at,
        };
        self.cursor.awaited.insert(self.cursor.next, awaited);
        self.cursor.next += 1;
        Ok(())
    }
}
