//! Shadow runs: counts how often two guest versions agree, decides whether to roll back, and limits
//! the cost of the runs.
//!
//! The *running* version answers clients. Its *shadow* gets the same commands on the same rows, and
//! its results are discarded. No guest is executed here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::times::Times;

/// The minimum number of differing results of one command that can trigger a rollback, however high
/// their rate is. Fewer differences may be noise.
const DIFFERENCES_MIN: u64 = 3;
/// Pairs of a percentile and an absolute slowdown. Call durations of the two versions are compared
/// at each percentile, and a slowdown up to the paired amount is always tolerated.
///
/// Cold caches and a busy machine add a few microseconds even to the fastest calls, and more to the
/// median. Such delays are negligible compared with a client's round trip.
const COMPARED_AT: [(u64, Duration); 2] = [
    (5, Duration::from_micros(20)),
    (50, Duration::from_micros(100)),
];
/// The minimum number of calls of a command before its durations are compared.
const TIMED_MIN: u64 = 500;
/// The number of failures after which shadow runs of a guest version are disabled.
const FAILURES_MAX: u8 = 3;
/// The number of commands that a shadow version must complete to reduce its failure count by one.
const SUCCESSES_PER_FAILURE: u32 = 1000;

/// Cumulative outcome counts for one command that both versions ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The number of commands that both versions finished.
    pub compared: u64,
    /// The number of commands whose reply, writes or both differed between the versions.
    pub differ: u64,
    /// The number of commands whose replies differed between the versions.
    pub replies: u64,
    /// The number of commands whose effects differed between the versions.
    pub effects: u64,
    /// The number of commands that the shadow version rejected.
    pub errors: u64,
    /// The number of calls in which the shadow version trapped or violated its contract. These
    /// calls are not compared.
    pub traps: u64,
    /// The number of calls in which the shadow version exceeded its time budget. These calls are
    /// not compared.
    pub overruns: u64,
}

impl Tally {
    /// Adds two tallies.
    #[must_use]
    pub fn and(self, other: &Tally) -> Tally {
        Tally {
            compared: self.compared + other.compared,
            differ: self.differ + other.differ,
            replies: self.replies + other.replies,
            effects: self.effects + other.effects,
            errors: self.errors + other.errors,
            traps: self.traps + other.traps,
            overruns: self.overruns + other.overruns,
        }
    }
}

/// An example of differing results, for display. Untrusted text in it is escaped and truncated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// Name of the command.
    pub command: String,
    /// The command's first key.
    pub key: String,
    /// Which part of the result differs: the reply or the writes.
    pub what: Side,
    /// The running version's result.
    pub running: String,
    /// The result from the shadow version. During a rollout, that is the old version.
    pub shadow: String,
}

/// The part of a command's result that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    /// The command's reply.
    Reply,
    /// The command's writes, or its effects such as timers and messages.
    Effects,
}

/// Comparison results for one command name, with an example of a difference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// The outcome counts.
    pub tally: Tally,
    /// The call durations of the running version, which during a rollout is the new one. Only calls
    /// that both versions finished are counted.
    pub running: Times,
    /// Durations in the shadow version, for calls that both versions finished.
    pub shadow: Times,
    /// The first call whose results differed.
    pub example: Option<Difference>,
}

impl Compared {
    /// Merges two sets of comparison results.
    #[must_use]
    pub fn and(self, other: Compared) -> Compared {
        Compared {
            tally: self.tally.and(&other.tally),
            running: self.running.and(&other.running),
            shadow: self.shadow.and(&other.shadow),
            example: self.example.or(other.example),
        }
    }
}

/// The commands whose results are allowed to differ between versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No command's results may differ between the two versions.
    #[default]
    Nothing,
    /// The results of any command may differ between the two versions.
    Anything,
    /// Only the results of the named commands may differ.
    Of(BTreeSet<String>),
}

impl Expected {
    /// Whether this command's results are allowed to differ between the two versions.
    #[must_use]
    pub fn has(&self, command: &str) -> bool {
        match self {
            Expected::Nothing => false,
            Expected::Anything => true,
            Expected::Of(commands) => commands
                .iter()
                .any(|name| name.eq_ignore_ascii_case(command)),
        }
    }
}

/// Returns a reason to roll back if, for some command, the new and the old version disagree more
/// often than `differ_per_mille` allows. Each command is checked separately, so that frequent
/// commands cannot hide a rare one.
#[must_use]
pub fn breach(
    compared: &BTreeMap<String, Compared>,
    expected: &Expected,
    differ_per_mille: u64,
) -> Option<String> {
    let breaches = |(command, Compared { tally, .. }): &(&String, &Compared)| {
        tally.differ >= DIFFERENCES_MIN
            && tally.differ.saturating_mul(1000) > tally.compared.saturating_mul(differ_per_mille)
            && !expected.has(command)
    };
    let (command, found) = compared.iter().find(breaches)?;
    Some(describe(command, found))
}

/// Describes how often a command differed, with an example.
pub(super) fn describe(command: &str, found: &Compared) -> String {
    let Tally {
        compared, differ, ..
    } = found.tally;
    let example = found.example.as_ref().map(|example| {
        let what = match example.what {
            Side::Reply => "answers",
            Side::Effects => "writes",
        };
        let Difference {
            key,
            running,
            shadow,
            ..
        } = example;
        format!(
            " (for {command} {key}, the new version {what} {running} and the old version {what} \
             {shadow})"
        )
    });
    format!(
        "{differ} of {compared} {command} results differed from the old version{}",
        example.unwrap_or_default()
    )
}

/// Returns a reason to roll back if the new version is too slow. That is the case if a command's
/// 5th or 50th percentile duration exceeds `percent` percent of the old version's, and the
/// difference is large enough for a client to notice.
#[must_use]
pub fn slower(compared: &BTreeMap<String, Compared>, percent: u64) -> Option<String> {
    let timed = compared
        .iter()
        .filter(|(_, seen)| seen.running.count() >= TIMED_MIN);
    let mut pairs = timed.flat_map(|(command, seen)| {
        COMPARED_AT.iter().filter_map(move |(of, margin)| {
            let (new, old) = (seen.running.within(*of)?, seen.shadow.within(*of)?);
            Some((command, of, *margin, new, old))
        })
    });
    let (command, of, _, new, old) = pairs.find(|(_, _, margin, new, old)| {
        new.saturating_sub(*old) > *margin
            && new.as_nanos() * 100 > old.as_nanos() * u128::from(percent)
    })?;
    let [new, old] = [new, old].map(|time| time.as_nanos() as f64 / 1e3);
    Some(format!(
        "the p{of} duration of {command} calls is {new:.1} us in the new version, compared with \
         {old:.1} us in the old version"
    ))
}

/// How many more failures a shadow version may have before it is disabled. Failures are limited
/// because each one delays a client's command and requires a new guest instance.
#[derive(Clone, Copy, Debug)]
pub struct FailureBudget {
    left: u8,
    good: u32,
}

/// Deprecated alias of [`FailureBudget`], kept for API compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `FailureBudget`")]
pub type Patience = FailureBudget;

impl Default for FailureBudget {
    fn default() -> FailureBudget {
        FailureBudget {
            left: FAILURES_MAX,
            good: 0,
        }
    }
}

impl FailureBudget {
    /// Records a failure of the shadow version.
    pub fn fail(&mut self) {
        self.left = self.left.saturating_sub(1);
        self.good = 0;
    }

    /// Records that the shadow completed this many commands.
    pub fn succeed(&mut self, commands: u32) {
        self.good = self.good.saturating_add(commands);
        if self.good >= SUCCESSES_PER_FAILURE && !self.is_over() {
            self.good = 0;
            self.left = (self.left + 1).min(FAILURES_MAX);
        }
    }

    /// Whether the failure budget is exhausted. An exhausted budget never recovers.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.left == 0
    }
}

/// A throttle that admits a fixed number of commands per second.
#[derive(Clone, Copy, Debug)]
pub struct Throttle {
    per_second: u32,
    /// The one-second window to which the remaining allowance `left` applies.
    second: u64,
    left: u32,
}

/// Deprecated alias of [`Throttle`], kept for API compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `Throttle`")]
pub type Pace = Throttle;

impl Throttle {
    /// Creates a throttle that admits `per_second` commands each second.
    #[must_use]
    pub fn new(per_second: u32) -> Throttle {
        Throttle {
            per_second,
            second: 0,
            left: per_second,
        }
    }

    /// Applies the rate limit: returns how many of the `wanted` commands the shadow version may run
    /// in this `second`. The rest are skipped.
    pub fn take(&mut self, second: u64, wanted: usize) -> usize {
        if self.second != second {
            (self.second, self.left) = (second, self.per_second);
        }
        let taken = self.left.min(u32::try_from(wanted).unwrap_or(u32::MAX));
        self.left -= taken;
        usize::try_from(taken).unwrap_or(wanted)
    }
}
