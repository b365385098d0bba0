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
use vnode_wasm::{
    Answer, Budget, CoveragePage, Done, FrameWriter, GuestError, Instance, VnodeState, answers,
};

use super::compare::{Verdict, attempt, compare, compare_on_rows, repeat_batch};
use crate::comparison::{Comparison, Failed, Sample, Standing};
use crate::dry_run;
use crate::frames::write_frame;
use crate::guest_version::GuestVersion;
use crate::job::{Args, Job, command_of};
use crate::outcome::{self, Outcome, SensitiveCommands, first_key};
use crate::request::Request;
use crate::runner::{GuestRunner, Stopped};

/// The maximum number of commands from one batch that are replayed on the shadow version. The rest
/// are skipped, so that a large batch does not take twice as long.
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
    /// Whether each call of the shadow guest carries only one command. It is set after a failed
    /// call, so that the next failure can be attributed to one command.
    singly: bool,
    frames: FrameWriter,
}

/// A command, and the answer that the serving guest version gave to it.
type Served<'a> = (&'a Request, &'a Answer<'a>);

impl Shadow {
    pub(super) fn new(
        running: &GuestVersion,
        comparison: &Arc<Comparison>,
        partition: PartitionId,
    ) -> Shadow {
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

    pub(super) fn is_of(&self, comparison: &Arc<Comparison>) -> bool {
        Arc::ptr_eq(&self.comparison, comparison)
    }

    /// Starts the shadow's instance, unless it is already running or has failed too often.
    pub(super) fn start(&mut self, rows: &mut VnodeState, budget: Duration) {
        if self.instance.is_some() || self.patience.is_over() {
            return;
        }
        match dry_run::start(rows, &self.comparison.edition, 0, budget) {
            Ok(instance) => {
                self.instance = Some(Box::new(instance));
                self.set_standing(Standing::Runs);
            }
            Err(error) => self.fail(&error, None),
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
        tracing::debug!(target: "vnode::shadow", partition = %self.partition, why, "the shadow guest version failed on a vnode");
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

    /// Runs a typed command on the shadow, then calls `serve` to run and commit it on the serving
    /// version. Compares the two results.
    pub(super) fn precede(
        &mut self,
        runner: &mut GuestRunner,
        job: &Job<'_>,
        budget: Duration,
        serve: impl FnOnce(&mut GuestRunner) -> Result<Done<CoveragePage>, Stopped>,
    ) -> Result<Done<CoveragePage>, Stopped> {
        // A shadow runs only plain commands, which excludes coverage pages, transactions, timers,
        // messages and blocking commands. A command with an idempotency token still counts as
        // plain.
        let is_plain = job.page.is_none() && job.origin.is_none() && job.steps.is_none();
        let running = runner
            .running()
            .filter(|_| is_plain && self.is_comparable(job.number) && self.due(1) > 0);
        let Some(((_, running), mut instance)) =
            running.and_then(|running| Some((running, self.instance.take()?)))
        else {
            return serve(runner);
        };
        let plain = Job::plain(job.number, job.command, job.caller);
        let new = match dry_run::with_rows(&mut instance, running.state(), |instance, _| {
            attempt(instance, &plain, budget)
        }) {
            Ok((_, new)) => new,
            Err(error) => {
                self.fail(&error, Some(job.command.name));
                return serve(runner);
            }
        };
        let memory = self.instance.insert(instance).memory_bytes();
        self.patience.succeed(1);
        let begun = Instant::now();
        let done = serve(runner)?;
        if let Some((site, running)) = runner.running() {
            let took = begun.elapsed().saturating_sub(running.state().waited());
            let refused = new.outcome.as_ref().is_some_and(|new| new.reply.is_err());
            let verdict = compare(Outcome::of_done(running.state(), &done), new.outcome);
            let command = (job.command.name, job.first_key(site.version));
            let versions = [site.version, &*self.comparison.edition];
            let sample = sample(
                running.state(),
                versions,
                command,
                verdict,
                refused,
                (took, new.took),
            );
            self.comparison
                .add(sample, (running.memory_bytes(), memory));
        }
        Ok(done)
    }

    /// Replays commands on the shadow after the serving guest has answered them through the batch
    /// interface, and compares the results.
    pub(super) fn follow(
        &mut self,
        runner: &mut GuestRunner,
        requests: &[Box<Request>],
        (answers, took): (&[Answer<'_>], Duration),
        budget: Duration,
    ) {
        let Some((site, running)) = runner.running() else {
            return;
        };
        running.state().allow(budget);
        let took = took / u32::try_from(requests.len()).unwrap_or(1).max(1);
        let answered = requests.iter().map(|request| &**request).zip(answers);
        let mut served: Vec<Served<'_>> = answered
            .take_while(|(_, answer)| **answer != Answer::Deferred)
            .filter(|(request, _)| self.is_comparable(request.command))
            .collect();
        if !served.is_empty() {
            served.truncate(self.due(served.len()));
        }
        let Some(mut instance) = self.instance.take_if(|_| !served.is_empty()) else {
            return;
        };
        let mut samples = Vec::with_capacity(served.len());
        let replayed = dry_run::with_rows(&mut instance, running.state(), |instance, running| {
            let mut replay = Replay {
                instance,
                running,
                version: site.version,
                own: &self.comparison.edition,
                took,
                samples: &mut samples,
            };
            replay.run(&served, &mut self.frames, budget)
        });
        match replayed {
            Ok(keeps) => {
                self.patience
                    .succeed(u32::try_from(samples.len()).unwrap_or(0));
                self.comparison
                    .add(samples, (running.memory_bytes(), instance.memory_bytes()));
                match keeps {
                    true => self.instance = Some(instance),
                    false => self.set_standing(Standing::Ended(None)),
                }
            }
            Err((error, command)) => {
                let spec = command.and_then(|command| site.version.command(command));
                self.fail(&error, spec.map(|spec| &*spec.name));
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

/// Replays the commands of a batch call on the shadow guest version, whose results are only
/// compared. The shadow's instance borrows the vnode's rows.
struct Replay<'a> {
    instance: &'a mut Instance,
    running: &'a mut VnodeState,
    /// The guest version that serves commands. The `own` field holds the version that runs as the
    /// shadow.
    version: &'a GuestVersion,
    own: &'a GuestVersion,
    /// The serving version's run time for each command.
    took: Duration,
    samples: &'a mut Vec<Sample>,
}

impl Replay<'_> {
    /// Replays already answered commands on the shadow instance, and returns whether the instance
    /// can be reused. It cannot be reused if it deferred a command to the typed interface, because
    /// it may have cached writes that were not applied. An error includes the number of the failed
    /// command, if known.
    fn run(
        &mut self,
        served: &[Served<'_>],
        frames: &mut FrameWriter,
        budget: Duration,
    ) -> Result<bool, (GuestError, Option<u16>)> {
        let shared = Budget::started(budget);
        let is_typed =
            |(request, _): &Served<'_>| request.alone || self.own.is_typed(request.command);
        let (typed, batched): (Vec<_>, Vec<_>) = served.iter().copied().partition(is_typed);
        let first = batched.first().map(|(request, _)| request.command);
        let only =
            first.filter(|first| batched.iter().all(|(request, _)| request.command == *first));
        if !self
            .run_batch(batched, frames, budget)
            .map_err(|error| (error, only))?
        {
            return Ok(false);
        }
        for one in typed {
            if shared.left().is_none() {
                break;
            }
            // Give each command its full time budget, because a timeout counts as a failure of the
            // shadow version.
            self.run_typed(one, budget)
                .map_err(|error| (error, Some(one.0.command)))?;
        }
        Ok(true)
    }

    fn run_typed(
        &mut self,
        (request, answer): Served<'_>,
        budget: Duration,
    ) -> Result<(), GuestError> {
        let args: Args<'_> = request.words.args().collect();
        let (Some(spec), Some(command)) = (
            self.version.command(request.command),
            command_of(self.own, request, &args),
        ) else {
            return Ok(());
        };
        let job = Job::plain(request.command, command, request.words.caller());
        let (prepared, new) = attempt(self.instance, &job, budget)?;
        // Discard the shadow version's writes first, because the serving version's outcome must be
        // normalized against the original rows.
        self.instance.state().roll_back();
        let old = Outcome::of_answer(self.running, spec, request, answer);
        let verdict = compare(
            old.map(|old| old.on_rows_of(self.instance.state())),
            new.outcome,
        );
        let command = (&*spec.name, first_key(spec, request));
        self.samples.extend(sample(
            self.running,
            [self.version, self.own],
            command,
            verdict,
            prepared.is_err(),
            (self.took, new.took),
        ));
        Ok(())
    }

    fn run_batch(
        &mut self,
        mut served: Vec<Served<'_>>,
        frames: &mut FrameWriter,
        budget: Duration,
    ) -> Result<bool, GuestError> {
        self.instance.state().allow(budget);
        frames.clear();
        let mut whole = true;
        // Skip commands whose values cannot be read. The serving guest did not receive those values
        // either.
        served.retain(|(request, _)| {
            let written = write_frame(self.instance.state(), None, self.own, frames, request);
            let written = written.and_then(Result::ok);
            whole &= written.unwrap_or(true);
            written.is_some()
        });
        let Some((first, _)) = served.first() else {
            return Ok(true);
        };
        let begun = Instant::now();
        let bytes = repeat_batch(
            self.instance,
            first,
            (frames.bytes(), served.len()),
            false,
            budget,
        )?;
        let times = (
            self.took,
            begun.elapsed() / u32::try_from(served.len()).unwrap_or(1).max(1),
        );
        for ((request, old), new) in served.iter().zip(answers(&bytes, served.len())?) {
            if new == Answer::Deferred {
                if whole {
                    self.own.set_typed(request.command);
                }
                return Ok(false);
            }
            let Some(spec) = self.version.command(request.command) else {
                continue;
            };
            // Fast path: nearly all answers are byte for byte equal.
            let verdict = match new == **old {
                true => Verdict::Same,
                false => {
                    let rows = self.instance.state();
                    let old = Outcome::of_answer(self.running, spec, request, old);
                    let new = Outcome::of_answer(rows, spec, request, &new);
                    compare_on_rows(old, new, rows)
                }
            };
            let (command, refused) = (
                (&*spec.name, first_key(spec, request)),
                matches!(new, Answer::Error { .. }),
            );
            let versions = [self.version, self.own];
            self.samples.extend(sample(
                self.running,
                versions,
                command,
                verdict,
                refused,
                times,
            ));
        }
        Ok(true)
    }
}

/// Builds the record of one comparison, for the command with this name and first key.
fn sample(
    state: &VnodeState,
    versions: [&GuestVersion; 2],
    (name, key): (&str, &[u8]),
    verdict: Verdict,
    refused: bool,
    (running, shadow): (Duration, Duration),
) -> Option<Sample> {
    let differences = match verdict {
        Verdict::Unknown => return None,
        Verdict::Same => Vec::new(),
        Verdict::Differs(mismatch) => {
            let sensitive = SensitiveCommands::of(versions.map(|one| &*one.guest));
            let call = outcome::Sample {
                name,
                key,
                args: Vec::new(),
                is_sensitive: sensitive.has(name),
            };
            // `describe` reports its second outcome as that of the running version.
            let outcomes = [&mismatch.new, &mismatch.old];
            call.describe(outcomes, &state.placement().service, &sensitive)
                .0
        }
    };
    Some(Sample {
        command: name.to_owned(),
        differences,
        refused,
        running,
        shadow,
    })
}
