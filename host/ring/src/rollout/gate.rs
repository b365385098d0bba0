//! The health check (*gate*) after each rollout stage, which decides whether the next stage may
//! begin.
//!
//! The check compares the vnodes on the new version with those on the old version over the same
//! period, and does no I/O. After the last wave no vnode runs the old version, so errors are
//! compared with the old version's earlier counts. Durations are then not compared, because they
//! depend on the machine's other load.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ring::NodeName;

/// Upper bounds of the command duration buckets, in microseconds; the last bucket is unbounded.
pub const DURATION_BUCKETS_US: [u64; 14] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000,
];

/// The cumulative counters and current memory use of a group of vnodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The number of completed commands, successful or not.
    pub commands: u64,
    /// The number of commands that the guest rejected, or that failed otherwise.
    pub errors: u64,
    /// The number of commands in which the guest trapped, timed out or violated its contract.
    pub traps: u64,
    /// Whether any trap has occurred, including before the sampled period.
    #[serde(skip)]
    pub has_trapped: bool,
    /// Histogram of the time from arrival to reply: [`DURATION_BUCKETS_US`] plus an overflow
    /// bucket.
    pub durations: [u64; DURATION_BUCKETS_US.len() + 1],
    /// The largest instance's current linear memory, in percent of the limit; 0 without instances.
    pub memory_percent: u64,
}

impl Sample {
    /// Combines two samples.
    #[must_use]
    pub fn and(mut self, other: &Sample) -> Sample {
        self.commands += other.commands;
        self.errors += other.errors;
        self.traps += other.traps;
        self.has_trapped |= other.has_trapped;
        self.memory_percent = self.memory_percent.max(other.memory_percent);
        for (all, more) in self.durations.iter_mut().zip(other.durations) {
            *all += more;
        }
        self
    }

    /// The change in the counters since `before`.
    fn since(mut self, before: &Sample) -> Sample {
        self.has_trapped = self.traps > 0;
        self.commands = self.commands.saturating_sub(before.commands);
        self.errors = self.errors.saturating_sub(before.errors);
        self.traps = self.traps.saturating_sub(before.traps);
        for (now, then) in self.durations.iter_mut().zip(before.durations) {
            *now = now.saturating_sub(then);
        }
        self
    }

    /// Returns the sample without its command latencies, which cannot be compared between different
    /// observation periods.
    #[must_use]
    pub fn without_durations(self) -> Sample {
        Sample {
            durations: Sample::default().durations,
            ..self
        }
    }

    /// An upper bound on the p99 duration, in microseconds. `None` if there are no commands, or if
    /// the p99 is in the overflow bucket.
    #[must_use]
    pub fn p99_us(&self) -> Option<u64> {
        DURATION_BUCKETS_US.get(self.p99_bucket()?).copied()
    }

    /// A lower bound on the p99 duration, in microseconds; `None` without commands.
    fn p99_above_us(&self) -> Option<u64> {
        let below = self.p99_bucket()?.checked_sub(1);
        let bound = below.and_then(|bucket| DURATION_BUCKETS_US.get(bucket));
        Some(bound.copied().unwrap_or(0))
    }

    /// The number of commands that have certainly taken longer than `micros`.
    fn slower_than(&self, micros: u64) -> u64 {
        let lower_bounds = DURATION_BUCKETS_US
            .iter()
            .zip(self.durations.iter().skip(1));
        let slower = lower_bounds.filter(|(bound, _)| **bound >= micros);
        slower.map(|(_, count)| count).sum()
    }

    fn p99_bucket(&self) -> Option<usize> {
        let counted: u64 = self.durations.iter().sum();
        let mut below = 0;
        let within = |count: &u64| {
            below += count;
            below.saturating_mul(100) >= counted.saturating_mul(99)
        };
        let bucket = self.durations.iter().position(within);
        bucket.filter(|_| counted > 0)
    }

    /// Expresses `count` as a rate per thousand commands.
    fn per_mille(&self, count: u64) -> u64 {
        match self.commands {
            0 => 0,
            commands => count.saturating_mul(1000) / commands,
        }
    }
}

/// The first metrics that each node reported for the new and the old guest version. Later activity
/// is measured relative to them.
#[derive(Clone, Debug, Default)]
pub struct Baseline(BTreeMap<NodeName, [Sample; 2]>);

impl Baseline {
    /// Returns the activity of all nodes since the baseline, as one sum for the new version and one
    /// for the old. A node that reports for the first time, or has restarted, contributes zero. If
    /// the old version has run no commands since the baseline, its all-time counts are returned
    /// instead, without durations.
    pub fn since(&mut self, now: &BTreeMap<NodeName, [Sample; 2]>) -> [Sample; 2] {
        let mut all = [Sample::default(); 2];
        for (node, samples) in now {
            let before = self.0.entry(node.clone()).or_insert(*samples);
            for ((all, now), before) in all.iter_mut().zip(samples).zip(before) {
                if now.commands < before.commands {
                    *before = *now;
                }
                *all = all.and(&now.since(before));
            }
        }
        let [new, old] = all;
        let ever = now.values().map(|[_, old]| old);
        match old.commands {
            0 => [
                new,
                ever.fold(Sample::default(), Sample::and)
                    .without_durations(),
            ],
            _ => [new, old],
        }
    }
}

/// The health limits that a new guest version must stay within during a rollout. Each field comes
/// from the node setting of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// The minimum number of commands that the new version must run before the rollout can advance.
    pub commands_min: u64,
    /// The allowed increase in traps per thousand commands, relative to the old version. If the old
    /// version has ever trapped, a rollback also requires more than `2 * expected + 10` traps,
    /// where `expected` is the count at the old version's trap rate.
    pub traps_per_mille: u64,
    /// The number of errors allowed per thousand commands. A rollback also requires more than
    /// `2 * expected + 10` errors, where `expected` is the count at the old version's error rate.
    pub errors_per_mille: u64,
    /// The allowed p99 duration, in percent of the old version's p99. The limit is compared with
    /// the lower bound of the histogram bucket that contains the new version's p99. A p99 of up to
    /// a millisecond is always allowed. A rollback also requires more than `2 * expected + 10`
    /// commands above the limit, where `expected` is the count at the old version's rate.
    pub p99_percent: u64,
    /// The linear memory that an instance of the new version may use, in percent of the memory
    /// limit. If an instance of the old version uses more, that amount is allowed instead. Not
    /// checked if the old version has no instance.
    pub memory_percent: u64,
}

/// The result of a rollout's health check, which decides whether the next stage may begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The new version is within all thresholds.
    Good,
    /// The new version has run too few commands to be judged.
    TooLittle {
        /// The number of commands that the new version has run.
        commands: u64,
        /// The number of commands that the new version must run before it can be evaluated.
        wanted: u64,
    },
    /// The new version must be rolled back, for this reason.
    Breach(String),
}

/// The minimum number of commands that each version must run before errors and durations are
/// compared, regardless of the thresholds.
const JUDGED_MIN: u64 = 20;
/// The number of errors, traps or slow commands that is tolerated in addition to twice the count
/// expected at the old version's rate. The margin absorbs random noise: each stage is checked
/// hundreds of times, and one failed check causes a rollback.
const NOISE_MARGIN: u64 = 10;
/// A p99 below this many microseconds never causes a rollback, because the lower histogram buckets
/// are too narrow for small samples.
const FAST_US: u64 = 1_000;

/// Decides whether the new version is healthy, by comparing its sample with the old version's
/// sample of the same period.
#[must_use]
pub fn judge(new: &Sample, old: &Sample, thresholds: &Thresholds) -> Verdict {
    // A single trap can cause a rollback, unless the old version has also trapped, in this stage or
    // earlier.
    let (traps, usual) = (new.per_mille(new.traps), old.per_mille(old.traps));
    let more = !(old.has_trapped || old.traps > 0) || has_more(new, old, |sample| sample.traps);
    if more && traps > usual + thresholds.traps_per_mille {
        return Verdict::Breach(format!(
            "{} of {} commands trapped or ran out of time in the new version, compared with {} of \
             {} in the old version",
            new.traps, new.commands, old.traps, old.commands
        ));
    }
    let most = thresholds.memory_percent.max(old.memory_percent);
    if old.memory_percent > 0 && new.memory_percent > most {
        return Verdict::Breach(format!(
            "an instance of the new version uses {} % of the memory limit, compared with {} % for \
             the old version",
            new.memory_percent, old.memory_percent
        ));
    }
    let compares = new.commands >= JUDGED_MIN && old.commands >= JUDGED_MIN;
    let more = has_more(new, old, |sample| sample.errors);
    if compares && more && new.per_mille(new.errors) > thresholds.errors_per_mille {
        return Verdict::Breach(format!(
            "{} of {} commands failed in the new version, compared with {} of {} in the old \
             version",
            new.errors, new.commands, old.errors, old.commands
        ));
    }
    if new.commands < thresholds.commands_min {
        return Verdict::TooLittle {
            commands: new.commands,
            wanted: thresholds.commands_min,
        };
    }
    if let Some(usual) = old.p99_us().filter(|_| compares) {
        let most = (usual.saturating_mul(thresholds.p99_percent) / 100).max(FAST_US);
        // A pause or a busy machine delays a few commands of both versions, which can be over one
        // percent of a small sample.
        let more = has_more(new, old, |sample| sample.slower_than(most));
        if more && new.p99_above_us().is_some_and(|above| above >= most) {
            return Verdict::Breach(format!(
                "the new version's p99 command duration is {}, compared with {usual} us for the \
                 old version",
                new.p99_us().map_or_else(
                    || "more than a second".to_owned(),
                    |p99| format!("{p99} us")
                )
            ));
        }
    }
    Verdict::Good
}

/// Whether the counter that `of` selects is greater than `2 * expected + NOISE_MARGIN` in the new
/// version. `expected` is the value that the counter would have at the old version's rate per
/// command.
fn has_more(new: &Sample, old: &Sample, of: impl Fn(&Sample) -> u64) -> bool {
    let certain = u128::from(of(new).saturating_sub(NOISE_MARGIN));
    certain * u128::from(old.commands) > 2 * u128::from(of(old)) * u128::from(new.commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_that_delays_commands_of_both_versions_is_no_breach() {
        let paused = |commands: u64, delayed: u64| {
            let mut durations = Sample::default().durations;
            (durations[1], durations[12]) = (commands - delayed, delayed);
            Sample {
                commands,
                durations,
                ..Sample::default()
            }
        };
        let thresholds = Thresholds {
            commands_min: 100,
            traps_per_mille: 0,
            errors_per_mille: 1,
            p99_percent: 150,
            memory_percent: 80,
        };
        let verdict = |new, old| judge(&new, &old, &thresholds);
        assert_eq!(verdict(paused(100, 3), paused(6000, 47)), Verdict::Good);
        assert_eq!(verdict(paused(4000, 48), paused(4000, 36)), Verdict::Good);
        let slow = verdict(paused(100, 30), paused(6000, 47));
        assert!(matches!(slow, Verdict::Breach(_)));
    }
}
