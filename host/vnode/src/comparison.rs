//! This node's results of a shadow run: counts, timings and examples of differences.
//!
//! Shared by the vnodes that run the shadow and by the code that reports on it. Memory is bounded:
//! examples are limited in number and truncated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode_ring::PartitionId;
use vnode_ring::rollout::shadow::{Compared, Difference, Side, Tally};

use crate::guest_version::GuestVersion;

/// The maximum number of example differences kept per command.
const EXAMPLES_MAX: usize = 3;

/// A shadow version and the results of comparing it with the serving versions.
pub struct Comparison {
    /// The shadow's guest version.
    pub edition: Arc<GuestVersion>,
    /// The maximum number of commands per second that each vnode runs on the shadow version.
    pub per_second: u32,
    /// When the shadow run ends, if it has a time limit.
    pub until: Option<Instant>,
    /// When the shadow run began.
    pub since: Instant,
    seen: Mutex<Seen>,
}

/// The results of a shadow run so far.
#[derive(Clone, Default)]
pub struct Seen {
    /// The results by command name.
    pub commands: BTreeMap<String, Command>,
    /// Counts the shadow's failures that cannot be attributed to one command, because the guest
    /// call contained several different commands.
    pub together: Tally,
    /// The peak memory of one instance of the serving version, in bytes.
    pub running_memory_bytes: usize,
    /// The peak memory of one shadow instance, in bytes.
    pub shadow_memory_bytes: usize,
    /// The state of the shadow instance on each vnode that runs it or has run it.
    pub vnodes: BTreeMap<PartitionId, Standing>,
}

/// The state of a vnode's shadow: the second guest instance that repeats its commands for
/// comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The shadow is running.
    Runs,
    /// The shadow has stopped and must be restarted. Contains the error message if it stopped
    /// because of a failure.
    Ended(Option<String>),
    /// The shadow has failed too often and is not restarted.
    GivenUp(String),
}

/// The results of comparing the shadow version with the serving version on one command.
#[derive(Clone, Default)]
pub struct Command {
    /// Counts, timings and the first example of a difference.
    pub compared: Compared,
    /// The first few examples of differences.
    pub examples: Vec<Difference>,
}

/// The result of comparing one command that both guest versions ran to completion.
pub(crate) struct Sample {
    /// The command's name.
    pub(crate) command: String,
    /// The differences; empty if the versions agree.
    pub(crate) differences: Vec<Difference>,
    /// Whether the shadow version refused the command.
    pub(crate) refused: bool,
    /// How long the serving guest version took to run the call.
    pub(crate) running: Duration,
    /// How long the shadow version took to run the call.
    pub(crate) shadow: Duration,
}

/// The reason that a call to the shadow instance failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failed {
    /// The shadow instance trapped, or violated the rules of the guest interface.
    Trap,
    /// The shadow exceeded its time budget.
    Overrun,
}

impl Comparison {
    /// Starts a comparison with no results.
    pub fn new(
        guest_version: Arc<GuestVersion>,
        per_second: u32,
        within: Option<Duration>,
    ) -> Comparison {
        let since = Instant::now();
        Comparison {
            edition: guest_version,
            per_second,
            until: within.map(|within| since + within),
            since,
            seen: Mutex::default(),
        }
    }

    /// Whether the shadow run has reached its time limit.
    pub fn is_over(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// A copy of the results so far.
    pub fn seen(&self) -> Seen {
        self.seen.lock().clone()
    }

    /// The state of a vnode's shadow, or `None` if the vnode never had one.
    pub fn standing(&self, partition: PartitionId) -> Option<Standing> {
        self.seen.lock().vnodes.get(&partition).cloned()
    }

    pub(crate) fn set_standing(&self, partition: PartitionId, standing: Standing) {
        self.seen.lock().vnodes.insert(partition, standing);
    }

    /// Records the results of commands that both guest versions completed, and updates the peak
    /// memory use of each version.
    pub(crate) fn add(
        &self,
        samples: impl IntoIterator<Item = Sample>,
        (running, shadow): (usize, usize),
    ) {
        let mut seen = self.seen.lock();
        seen.running_memory_bytes = seen.running_memory_bytes.max(running);
        seen.shadow_memory_bytes = seen.shadow_memory_bytes.max(shadow);
        for sample in samples {
            seen.commands
                .entry(sample.command.clone())
                .or_default()
                .add(sample);
        }
    }

    /// Records a failure of the shadow guest version. `command` is `None` if the failed guest call
    /// contained several different commands.
    pub(crate) fn fail(&self, command: Option<&str>, failed: Failed) {
        let mut seen = self.seen.lock();
        let tally = match command {
            Some(command) => {
                let command = seen.commands.entry(command.to_owned()).or_default();
                &mut command.compared.tally
            }
            None => &mut seen.together,
        };
        match failed {
            Failed::Trap => tally.traps += 1,
            Failed::Overrun => tally.overruns += 1,
        }
    }
}

impl Command {
    fn add(&mut self, sample: Sample) {
        let differs = |side| sample.differences.iter().any(|one| one.what == side);
        let tally = &mut self.compared.tally;
        tally.compared += 1;
        tally.differ += u64::from(!sample.differences.is_empty());
        tally.replies += u64::from(differs(Side::Reply));
        tally.effects += u64::from(differs(Side::Effects));
        tally.errors += u64::from(sample.refused);
        self.compared.running.add(sample.running);
        self.compared.shadow.add(sample.shadow);
        let room = EXAMPLES_MAX.saturating_sub(self.examples.len());
        self.examples
            .extend(sample.differences.into_iter().take(room));
        if self.compared.example.is_none() {
            self.compared.example = self.examples.first().cloned();
        }
    }
}

impl Seen {
    /// The totals over all commands, including failures that cannot be attributed to one command.
    pub fn total(&self) -> Tally {
        let each = self
            .commands
            .values()
            .map(|command| &command.compared.tally);
        each.fold(self.together, Tally::and)
    }
}
