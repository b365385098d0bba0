//! A shadow: a second guest version that runs the same commands on the same rows, and whose effects
//! are discarded.
//!
//! The shadow sees the rows as they were before the commands. In the batch interface it runs right
//! after the serving instance, before the commit. In the typed interface it runs right before the
//! serving instance. It borrows the rows for the call, its writes are never committed, and its log
//! lines are dropped.
//!
//! **Invariant.** No command fails because of a shadow, or waits for it longer than half of the
//! guest call's budget. The rollout manager restarts a failed shadow, never on an executor. After a
//! few failures ([`FailureBudget`]) the shadow is abandoned.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::PartitionId;
use vnode_ring::rollout::shadow::{FailureBudget, Throttle};
use vnode_store::Commit;
use vnode_wasm::{Answer, Done, FrameWriter, GuestError, Instance, Scope, VnodeState, answers};

use super::batch::write_frame;
use super::comparison::{Comparison, Failed, Standing, Verdict};
use super::failure::Failure;
use super::guest_version::GuestVersion;
use super::outcome::Outcome;
use super::request::Request;
use super::{Guest, Vnode, typed_command};

/// The maximum number of commands per guest call that the shadow runs. The rest are skipped, so
/// that a large batch does not take twice as long.
const COMMANDS_MAX: usize = 16;

/// A shadow version on one vnode.
pub(super) struct Shadow {
    comparison: Arc<Comparison>,
    partition: PartitionId,
    /// The shadow's instance; `None` after a failure.
    instance: Option<Box<Instance>>,
    /// For each command number, whether both guest versions declare the command identically.
    comparable: Vec<bool>,
    patience: FailureBudget,
    pace: Throttle,
    /// Whether the shadow gets only one command per call. Set after a failure, so that the next
    /// failure can be attributed to a command.
    singly: bool,
    frames: FrameWriter,
}

/// The shadow's result for a command that the serving guest has yet to run.
pub(super) struct DryRun {
    outcome: Outcome,
    took: Duration,
}

impl Vnode {
    /// Starts the shadow of `comparison`, or restarts it after a failure. This runs the guest's
    /// `init`, so it must not be called on an executor.
    pub fn start_shadow(&mut self, comparison: &Arc<Comparison>) {
        let same = |shadow: &Shadow| Arc::ptr_eq(&shadow.comparison, comparison);
        let kept = self.shadow.take().filter(|shadow| same(shadow));
        let mut shadow = kept.unwrap_or_else(|| {
            Box::new(Shadow::new(&self.guest_version, comparison, self.partition))
        });
        let budget = self.budget() / 2;
        if let Some(rows) = self.state() {
            shadow.start(rows, budget);
        }
        self.shadow = Some(shadow);
    }

    /// Stops the vnode's shadow, if it has one.
    pub fn end_shadow(&mut self) {
        self.shadow = None;
    }

    /// Runs the commands of a guest call on the shadow, and compares its answers with the serving
    /// guest's. Called before the serving guest's writes are applied.
    pub(super) fn dry_run_batch(
        &mut self,
        requests: &[Box<Request>],
        answers: &[Answer<'_>],
        took: Duration,
        budget: Duration,
    ) {
        if let (Some(shadow), Guest::Running(running)) = (&mut self.shadow, &mut self.guest) {
            let each = took / u32::try_from(requests.len()).unwrap_or(1).max(1);
            running.state().allow(budget / 2);
            shadow.follow(
                running,
                &self.guest_version,
                requests,
                (answers, each),
                budget / 2,
            );
        }
    }

    /// Runs a command on the shadow, just before the serving guest runs it through the typed
    /// interface.
    pub(super) fn dry_run_one(&mut self, request: &Request, budget: Duration) -> Option<DryRun> {
        let shadow = self.shadow.as_mut()?;
        let Guest::Running(running) = &mut self.guest else {
            return None;
        };
        shadow.try_one(running, request, budget / 2)
    }

    /// Compares the shadow's result for a command with that of the serving guest.
    pub(super) fn compare(
        &mut self,
        dry_run: DryRun,
        request: &Request,
        ended: &Result<(Vec<u8>, Option<Commit>), Failure>,
        took: Duration,
    ) {
        let (Some(shadow), Guest::Running(running)) = (&mut self.shadow, &mut self.guest) else {
            return;
        };
        let (reply, wrote) = match ended {
            Ok((reply, commit)) => (Ok(reply.clone()), commit.is_some()),
            Err(Failure::Refused { code, message }) => {
                (Err((code.clone(), message.clone())), false)
            }
            Err(_) => return,
        };
        let (mut outcome, state) = (Outcome::of_reply(reply), running.state());
        if wrote {
            let Ok(effects) = state.left() else { return };
            outcome.effects = effects.into_iter().collect();
            outcome.lifetimes = state.committed_lifetimes();
        }
        if outcome.reply.is_ok() {
            outcome.deferred = state.deferred();
        }
        let Some(spec) = self.guest_version.command(request.command) else {
            return;
        };
        let verdict = Verdict {
            command: spec.name.clone(),
            differences: outcome.differences(&dry_run.outcome, spec, request),
            refused: dry_run.outcome.reply.is_err(),
            running: took.saturating_sub(running.state().waited()),
            shadow: dry_run.took,
        };
        let memory = (running.memory_bytes(), shadow.memory_bytes());
        shadow.comparison.add([verdict], memory);
    }
}

impl Shadow {
    fn new(running: &GuestVersion, comparison: &Arc<Comparison>, partition: PartitionId) -> Shadow {
        Shadow {
            comparable: running.comparable(&comparison.edition),
            pace: Throttle::new(comparison.per_second),
            comparison: Arc::clone(comparison),
            partition,
            instance: None,
            patience: FailureBudget::default(),
            singly: false,
            frames: FrameWriter::default(),
        }
    }

    fn memory_bytes(&self) -> usize {
        let instance = self.instance.as_ref();
        instance.map_or(0, |instance| instance.memory_bytes())
    }

    /// Starts the shadow's instance, unless it is already running or has failed too often.
    fn start(&mut self, rows: &mut VnodeState, budget: Duration) {
        if self.instance.is_some() || self.patience.is_over() {
            return;
        }
        let guest = Arc::clone(&self.comparison.edition.guest);
        let mut state = match rows.dry_run(guest) {
            Ok(state) => state,
            Err(error) => return self.set_standing(Standing::Ended(Some(error.to_string()))),
        };
        state.trade_rows(rows);
        match Instance::start_within(state, budget) {
            Ok(mut instance) => {
                instance.state().trade_rows(rows);
                self.instance = Some(Box::new(instance));
                self.set_standing(Standing::Runs);
            }
            Err(failed) => {
                let (mut state, error) = *failed;
                state.trade_rows(rows);
                self.fail(&error, None);
            }
        }
    }

    fn set_standing(&self, standing: Standing) {
        self.comparison.set_standing(self.partition, standing);
    }

    /// Records that the instance has failed and was dropped.
    fn fail(&mut self, error: &GuestError, command: Option<&str>) {
        self.patience.fail();
        self.singly = true;
        let failed = match error {
            GuestError::Deadline => Failed::Overrun,
            _ => Failed::Trap,
        };
        self.comparison.fail(command, failed);
        let why = match command {
            Some(command) => format!("{command}: {error}"),
            None => error.to_string(),
        };
        tracing::debug!(partition = %self.partition, why, "the shadow of a vnode failed");
        self.set_standing(match self.patience.is_over() {
            true => Standing::GivenUp(why),
            false => Standing::Ended(Some(why)),
        });
    }

    /// The number of commands, at most `wanted`, that the shadow's rate limit allows it to run now.
    fn due(&mut self, wanted: usize) -> usize {
        if self.instance.is_none() || self.comparison.is_over() {
            return 0;
        }
        let most = if self.singly { 1 } else { COMMANDS_MAX };
        let second = self.comparison.since.elapsed().as_secs();
        self.pace.take(second, wanted.min(most))
    }

    fn is_comparable(&self, command: u16) -> bool {
        let known = self.comparable.get(usize::from(command));
        known.copied().unwrap_or(false)
    }

    /// Replays commands on the shadow after the serving guest has answered them through the batch
    /// interface, and compares the results.
    fn follow(
        &mut self,
        running: &mut Instance,
        guest_version: &GuestVersion,
        requests: &[Box<Request>],
        (answers, took): (&[Answer<'_>], Duration),
        budget: Duration,
    ) {
        let answered = requests.iter().map(|request| &**request).zip(answers);
        let mut pairs: Vec<(&Request, &Answer<'_>)> = answered
            .take_while(|(_, answer)| **answer != Answer::Deferred)
            .filter(|(request, _)| self.is_comparable(request.command))
            .collect();
        let due = match pairs.len() {
            0 => 0,
            wanted => self.due(wanted),
        };
        pairs.truncate(due);
        if due == 0 {
            return;
        }
        let Some(mut instance) = self.instance.take() else {
            return;
        };
        instance.state().trade_rows(running.state());
        let compared = self.run(
            &mut instance,
            running.state(),
            guest_version,
            &pairs,
            (took, budget),
        );
        let memory = (running.memory_bytes(), instance.memory_bytes());
        instance.state().trade_rows(running.state());
        match compared {
            Ok((verdicts, keeps)) => {
                self.patience
                    .succeed(u32::try_from(verdicts.len()).unwrap_or(0));
                self.comparison.add(verdicts, memory);
                match keeps {
                    true => self.instance = Some(instance),
                    false => self.set_standing(Standing::Ended(None)),
                }
            }
            Err((error, command)) => self.fail(&error, command.as_deref()),
        }
    }

    /// Runs commands on the shadow's instance, which has borrowed the vnode's rows. Returns the
    /// comparisons, and whether the instance can be reused. An instance that deferred a command
    /// cannot be reused, because it may have cached writes that were not applied.
    fn run(
        &mut self,
        instance: &mut Instance,
        running: &mut VnodeState,
        guest_version: &GuestVersion,
        pairs: &[(&Request, &Answer<'_>)],
        (took, budget): (Duration, Duration),
    ) -> Result<(Vec<Verdict>, bool), (GuestError, Option<String>)> {
        let comparison = Arc::clone(&self.comparison);
        let own = &comparison.edition;
        let until = Instant::now() + budget;
        let (typed, batched): (Vec<_>, Vec<_>) = pairs
            .iter()
            .partition(|(request, _)| request.alone || own.is_typed(request.command));
        let mut verdicts = Vec::with_capacity(pairs.len());
        let keeps = self.run_batch(
            instance,
            running,
            guest_version,
            &batched,
            (took, budget),
            &mut verdicts,
        );
        let keeps = keeps.map_err(|error| (error, only_name(guest_version, &batched)))?;
        for (request, answer) in typed.into_iter().filter(|_| keeps) {
            let left = until.saturating_duration_since(Instant::now());
            let Some(spec) = guest_version
                .command(request.command)
                .filter(|_| !left.is_zero())
            else {
                break;
            };
            let dry_run = dry_run_typed(instance, own, request, left);
            let dry_run = dry_run.map_err(|error| (error, Some(spec.name.clone())))?;
            let was = Outcome::of_answer(running, spec, request, answer);
            if let (
                Some(was),
                Some(DryRun {
                    outcome,
                    took: shadow,
                }),
            ) = (was, dry_run)
            {
                // Discards the shadow's writes first, because the serving version's outcome must be
                // normalized against the original rows.
                instance.state().roll_back();
                let was = was.on_rows_of(instance.state());
                verdicts.push(Verdict {
                    command: spec.name.clone(),
                    differences: was.differences(&outcome, spec, request),
                    refused: outcome.reply.is_err(),
                    running: took,
                    shadow,
                });
            }
        }
        Ok((verdicts, keeps))
    }

    fn run_batch(
        &mut self,
        instance: &mut Instance,
        running: &mut VnodeState,
        guest_version: &GuestVersion,
        pairs: &[&(&Request, &Answer<'_>)],
        (took, budget): (Duration, Duration),
        verdicts: &mut Vec<Verdict>,
    ) -> Result<bool, GuestError> {
        let own = &self.comparison.edition;
        let state = instance.state();
        state.allow(budget);
        self.frames.clear();
        let (mut written, mut whole) = (Vec::new(), true);
        for (request, answer) in pairs {
            let number = request.command;
            let (Some(spec), Some(position)) = (own.command(number), own.position(number)) else {
                continue;
            };
            // Skips a command whose values cannot be read. The serving guest did not get those
            // values either.
            if let Ok(all) = write_frame(state, None, (spec, position), &mut self.frames, request) {
                whole &= all;
                written.push((*request, answer));
            }
        }
        let Some((first, _)) = written.first() else {
            return Ok(true);
        };
        state.begin(Scope {
            range: first.range,
            writes: false,
            now_ms: first.now_ms,
            seed: first.id,
        });
        let begun = Instant::now();
        let frames = (self.frames.bytes(), written.len());
        let bytes = instance.handle_batch(frames, budget)?;
        let shadow = begun.elapsed() / u32::try_from(written.len()).unwrap_or(1).max(1);
        let answers = answers(&bytes, written.len())?;
        for ((request, was), is) in written.into_iter().zip(answers) {
            if is == Answer::Deferred {
                if whole {
                    own.set_typed(request.command);
                }
                return Ok(false);
            }
            let Some(spec) = guest_version.command(request.command) else {
                continue;
            };
            // Fast path: nearly all answers are byte for byte equal.
            let differences = match is == **was {
                true => Vec::new(),
                false => {
                    let state = instance.state();
                    let was = Outcome::of_answer(running, spec, request, was);
                    let is = Outcome::of_answer(state, spec, request, &is);
                    let (Some(was), Some(is)) = (was, is) else {
                        continue;
                    };
                    let (was, is) = (was.on_rows_of(state), is.on_rows_of(state));
                    was.differences(&is, spec, request)
                }
            };
            verdicts.push(Verdict {
                command: spec.name.clone(),
                differences,
                refused: matches!(is, Answer::Error { .. }),
                running: took,
                shadow,
            });
        }
        Ok(true)
    }

    /// Runs a command through the shadow's typed interface, before the serving guest does.
    fn try_one(
        &mut self,
        running: &mut Instance,
        request: &Request,
        budget: Duration,
    ) -> Option<DryRun> {
        if !self.is_comparable(request.command) || self.due(1) == 0 {
            return None;
        }
        let mut instance = self.instance.take()?;
        instance.state().trade_rows(running.state());
        let dry_run = dry_run_typed(&mut instance, &self.comparison.edition, request, budget);
        instance.state().trade_rows(running.state());
        match dry_run {
            Ok(dry_run) => {
                self.patience.succeed(1);
                self.instance = Some(instance);
                dry_run
            }
            Err(error) => {
                let guest_version = Arc::clone(&self.comparison.edition);
                let spec = guest_version.command(request.command);
                self.fail(&error, spec.map(|spec| spec.name.as_str()));
                None
            }
        }
    }
}

impl Drop for Shadow {
    fn drop(&mut self) {
        if self.instance.is_some() {
            self.set_standing(Standing::Ended(None));
        }
    }
}

/// Runs one command through the typed interface of an instance that has the vnode's rows. `None` if
/// the version lacks the command, or its writes cannot be read.
fn dry_run_typed(
    instance: &mut Instance,
    guest_version: &GuestVersion,
    request: &Request,
    budget: Duration,
) -> Result<Option<DryRun>, GuestError> {
    let Some(spec) = guest_version.command(request.command) else {
        return Ok(None);
    };
    let command = typed_command(spec, request);
    let begun = Instant::now();
    let mut reply = Vec::new();
    let run = |instance: &mut Instance| instance.handle(&command, budget, &mut reply);
    let done = instance.with_caller(request.words.caller(), run)?;
    // Excludes the time spent converting values between schemas, because that cost disappears once
    // the rollout is final.
    let took = begun.elapsed().saturating_sub(instance.state().waited());
    let reply = match done {
        Done::Ok((), _) => Ok(reply),
        Done::Refused { code, message } => Err((code, message)),
        Done::Store(_) => return Ok(None),
    };
    let outcome = Outcome::of_pending(instance.state(), reply);
    Ok(outcome.map(|outcome| DryRun { outcome, took }))
}

/// The name that all these commands share; `None` if their names differ.
fn only_name(guest_version: &GuestVersion, pairs: &[&(&Request, &Answer<'_>)]) -> Option<String> {
    let (first, _) = pairs.first()?;
    let same = pairs
        .iter()
        .all(|(request, _)| request.command == first.command);
    let spec = guest_version.command(first.command).filter(|_| same)?;
    Some(spec.name.clone())
}
