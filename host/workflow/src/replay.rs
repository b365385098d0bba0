//! Runs a workflow's code up to the end of its log, and matches its steps with the entries.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Action, Code, Entry, Fault, Kind, Log, Moment, NAME_BYTES_MAX, Phase, Progress, STEPS_MAX,
    State, Step,
};

/// Checks that `code` can continue a workflow.
pub fn check(mut log: Log, code: &mut impl Code) -> Result<(), Fault> {
    Replay::of(&mut log, code).map(drop)
}

/// A workflow whose code is running.
pub(crate) struct Replay<'a, C> {
    pub(crate) log: &'a mut Log,
    pub(crate) code: &'a mut C,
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
    /// Starts the code, and hands it each result that it has had before.
    pub(crate) fn of(log: &'a mut Log, code: &'a mut C) -> Result<Self, Fault> {
        let progress = code.start(Moment {
            now_ms: log.head.started_ms,
            stream: 0,
            is_replay: log.head.state != State::New,
        })?;
        let named = |(at, entry): (usize, &Entry)| ((entry.name.clone(), entry.occurrence), at);
        let mut replay = Replay {
            unreached: log.entries.iter().enumerate().map(named).collect(),
            log,
            code,
            awaited: BTreeMap::new(),
            result: None,
            next: 0,
            occurrences: BTreeMap::new(),
            numbers: BTreeMap::new(),
        };
        replay.absorb(progress)?;
        for at in std::mem::take(&mut replay.log.head.delivered) {
            replay.redeliver(at)?;
        }
        while let Some(at) = replay.first_unreached() {
            replay.skip_patch(at)?;
        }
        Ok(replay)
    }

    fn redeliver(&mut self, at: usize) -> Result<(), Fault> {
        loop {
            match self.numbers.get(&at) {
                Some(number) if self.awaited.contains_key(number) => {
                    return self.deliver(*number, true);
                }
                // New code may drop a patch once no running workflow predates it.
                _ if self.is_patch(at) => {
                    self.log.head.delivered.push(at);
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
        let positions = self.unreached.values().copied();
        positions.filter(|at| !self.is_patch(*at)).min()
    }

    /// The code does not wait for the entry `missed`. That is right only if it waits for a new
    /// patch, which this workflow then predates.
    fn skip_patch(&mut self, missed: usize) -> Result<(), Fault> {
        let mut new = self.awaited.iter().filter(|(_, one)| one.at.is_none());
        let Some((&number, _)) = new
            .clone()
            .find(|(_, one)| one.step.action == Action::Patch)
        else {
            let why = match (&self.result, new.next()) {
                (Some(_), _) => "the code finishes without it".into(),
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
        let (awaited, entries) = (self.awaited.get_mut(&number), &mut self.log.entries);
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
        let at = self.awaited.remove(&number).and_then(|awaited| awaited.at);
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
        self.log.head.delivered.extend(at);
        self.absorb(progress)
    }

    fn absorb(&mut self, progress: Progress) -> Result<(), Fault> {
        for step in progress.begun {
            self.begin(step)?;
        }
        let abandoned = BTreeSet::from_iter(progress.abandoned);
        self.result = progress.result;
        (self.awaited).retain(|number, _| self.result.is_none() && !abandoned.contains(number));
        match self.result.is_none() && self.awaited.is_empty() {
            true => Err(Fault::Crashed(
                "it awaits something that is not a step".into(),
            )),
            false => Ok(()),
        }
    }

    fn begin(&mut self, step: Step) -> Result<(), Fault> {
        let (kind, target) = step.action.identity();
        if step.name.is_empty() || step.name.len().max(target.len()) > NAME_BYTES_MAX {
            let why =
                format!("the names of steps and events must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(Fault::Crashed(why));
        }
        if self.next as usize >= STEPS_MAX {
            return Err(Fault::Crashed(format!(
                "it has more than {STEPS_MAX} steps; let a long loop start a new workflow instead"
            )));
        }
        let count = self.occurrences.entry(step.name.clone()).or_default();
        let occurrence = std::mem::replace(count, *count + 1);
        let at = self.unreached.remove(&(step.name.clone(), occurrence));
        if let Some((at, entry)) = at.and_then(|at| Some((at, self.log.entries.get(at)?))) {
            if (entry.kind, &entry.target) != (kind, &target) {
                let (was, is) = (entry.kind.name(), kind.name());
                let why = format!(
                    "it was {was} {:?}, but now is {is} {target:?}",
                    entry.target
                );
                return Err(self.diverged(at, why));
            }
            self.numbers.insert(at, self.next);
        }
        let awaited = Awaited {
            step,
            occurrence,
            at,
        };
        self.awaited.insert(self.next, awaited);
        self.next += 1;
        Ok(())
    }
}
