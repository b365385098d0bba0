//! Per-second statistics of the last 15 minutes, so that charts can be drawn without Prometheus.
//!
//! The command counters are read every second, and each sample holds their increase.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode::service::{DURATION_BUCKETS_US, Service};
use vnode_cluster::worker::{self, Next};
use vnode_runtime::clock::now_ms;

use crate::coordinator::Coordinator;
use crate::metrics::CommandTotals;

/// The interval between two samples.
pub const EVERY: Duration = Duration::from_secs(1);
/// How late a sample may be without delaying the next one.
const JITTER: Duration = Duration::from_millis(5);
/// Number of samples kept: 15 minutes.
const KEPT: usize = 900;
/// Number of samples for which per-command figures are kept: one minute.
const COMMANDS_KEPT: usize = 60;

/// A node's activity during one second.
#[derive(Clone, Debug)]
pub struct Sample {
    /// When the interval ended, in Unix milliseconds. Clients see this exact value, so a client
    /// that passes it as `since` does not get this sample again.
    pub at_ms: u64,
    /// Number of clients connected at the end of the interval.
    pub clients: usize,
    /// The activity of each service, by service index.
    pub services: Vec<ServiceSample>,
}

/// The activity of one service during one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceSample {
    /// Number of commands that finished, with any outcome.
    pub commands: u64,
    /// Number of commands that were refused or failed.
    pub failed: u64,
    /// The median latency in microseconds, rounded up to a histogram bucket's bound. `None` if no
    /// commands ran, or if the median exceeds the highest bound.
    pub p50_us: Option<u64>,
    /// The 99th percentile latency, measured like `p50_us`.
    pub p99_us: Option<u64>,
}

impl ServiceSample {
    fn of(totals: &CommandTotals) -> ServiceSample {
        ServiceSample {
            commands: totals.calls(),
            failed: totals.calls() - totals.ok,
            p50_us: percentile(&totals.durations, 50),
            p99_us: percentile(&totals.durations, 99),
        }
    }
}

/// The increase of each command's counters between two readings. Idle commands are left out.
fn growth(before: &ByCommand, after: &ByCommand) -> ByCommand {
    let none = CommandTotals::default();
    let grown = after.iter().map(|(command, after)| {
        let before = before.get(command).unwrap_or(&none);
        let mut durations = after.durations;
        for (count, before) in durations.iter_mut().zip(before.durations) {
            *count = count.saturating_sub(before);
        }
        let grown = CommandTotals {
            ok: after.ok.saturating_sub(before.ok),
            error: after.error.saturating_sub(before.error),
            trap: after.trap.saturating_sub(before.trap),
            timeout: after.timeout.saturating_sub(before.timeout),
            busy: after.busy.saturating_sub(before.busy),
            durations,
            duration_us: after.duration_us.saturating_sub(before.duration_us),
        };
        (*command, grown)
    });
    grown.filter(|(_, grown)| *grown != none).collect()
}

/// Sums the command totals per service, for the first `count` services.
fn by_service(commands: &ByCommand, count: usize) -> Vec<CommandTotals> {
    let mut services = vec![CommandTotals::default(); count];
    for ((service, _), totals) in commands {
        if let Some(sum) = services.get_mut(*service) {
            sum.add(totals);
        }
    }
    services
}

/// The upper bound of the histogram bucket that contains the given percentile.
fn percentile(counts: &[u64], percent: u64) -> Option<u64> {
    let all: u64 = counts.iter().sum();
    let rank = all.saturating_mul(percent).div_ceil(100);
    let mut passed = 0;
    let bucket = counts.iter().position(|count| {
        passed += count;
        passed >= rank && rank > 0
    })?;
    DURATION_BUCKETS_US.get(bucket).copied()
}

/// Returns the bucket counts without trailing zeros, so that the histogram of an idle second takes
/// no memory.
pub(crate) fn trimmed(counts: &[u64]) -> Vec<u64> {
    let last = counts.iter().rposition(|count| *count > 0);
    let length = last.map_or(0, |last| last + 1);
    counts.iter().take(length).copied().collect()
}

/// A sample, with the latency histogram of each of its services.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) sample: Sample,
    pub(crate) latencies: Vec<Vec<u64>>,
}

/// Totals by service index and command number.
type ByCommand = BTreeMap<(usize, u16), CommandTotals>;

/// The totals of each command over the last minute, or since the node started if that is shorter.
#[derive(Debug, Default)]
pub(crate) struct RecentCommands {
    pub(crate) seconds: u64,
    pub(crate) totals: ByCommand,
}

#[derive(Debug, Default)]
struct History {
    records: VecDeque<Record>,
    /// For each recent sampling interval, the totals of the commands that ran in that interval.
    commands: VecDeque<ByCommand>,
}

/// The history of recent samples.
#[derive(Debug, Default)]
pub struct Stats(Mutex<History>);

impl Stats {
    /// The samples that ended after `time_ms` (Unix milliseconds), oldest first.
    pub fn since(&self, time_ms: u64) -> Vec<Sample> {
        let records = self.records_since(time_ms).into_iter();
        records.map(|record| record.sample).collect()
    }

    pub(crate) fn records_since(&self, time_ms: u64) -> Vec<Record> {
        let history = self.0.lock();
        let records = history.records.iter();
        let newer = records.filter(|record| record.sample.at_ms > time_ms);
        newer.cloned().collect()
    }

    pub(crate) fn recent_commands(&self) -> RecentCommands {
        let mut recent = RecentCommands::default();
        for commands in &self.0.lock().commands {
            recent.seconds += EVERY.as_secs();
            for (command, totals) in commands {
                recent.totals.entry(*command).or_default().add(totals);
            }
        }
        recent
    }

    /// Number of commands in the last second, over all services.
    pub fn last_commands(&self) -> u64 {
        let history = self.0.lock();
        let services = history.records.back().map(|last| &last.sample.services);
        let services = services.into_iter().flatten();
        services.map(|service| service.commands).sum()
    }

    fn add(&self, record: Record, commands: ByCommand) {
        let mut history = self.0.lock();
        if history.records.len() >= KEPT {
            history.records.pop_front();
        }
        history.records.push_back(record);
        if history.commands.len() >= COMMANDS_KEPT {
            history.commands.pop_front();
        }
        history.commands.push_back(commands);
    }
}

/// Takes samples for as long as the node runs.
pub async fn keep(stats: Arc<Stats>, coordinator: Arc<Coordinator>) {
    let mut due = Instant::now();
    let mut before = totals(&coordinator, CommandTotals::answered);
    let mut ran_before = totals(&coordinator, CommandTotals::of);
    worker::run((), async move || {
        due = due.max(Instant::now() - JITTER) + EVERY;
        let after = totals(&coordinator, CommandTotals::answered);
        let ran = totals(&coordinator, CommandTotals::of);
        // Run the health checks, so that the time when each problem first appeared is recorded even
        // if no client requests the status.
        drop(coordinator.health.problems());
        let services: Vec<_> = coordinator.runtime.registry.all().collect();
        let ran_since = by_service(&growth(&ran_before, &ran), services.len());
        for (service, totals) in services.iter().zip(&ran_since) {
            coordinator
                .health
                .tell_of_traps(service.name(), totals.trap);
        }
        let commands = growth(&before, &after);
        let answered = by_service(&commands, services.len());
        let inboxes = coordinator.runtime.scheduler.inboxes();
        let of_resp: usize = inboxes.iter().map(|inbox| inbox.connected()).sum();
        let listener = coordinator.health.web.get();
        let sample = Sample {
            at_ms: now_ms(),
            clients: of_resp + listener.map_or(0, |listener| listener.web.connections()),
            services: answered.iter().map(ServiceSample::of).collect(),
        };
        let latencies = answered.iter().map(|totals| trimmed(&totals.durations));
        let latencies = latencies.collect();
        stats.add(Record { sample, latencies }, commands);
        (before, ran_before) = (after, ran);
        Ok(Next::After(due - Instant::now()))
    })
    .await;
}

/// The totals of each command since the node started.
fn totals(coordinator: &Coordinator, of: fn(&Service, u16) -> CommandTotals) -> ByCommand {
    let mut all = ByCommand::new();
    for (index, service) in coordinator.runtime.registry.all().enumerate() {
        for command in 0..service.command_count() {
            all.insert((index, command), of(service, command));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_percentile_is_the_upper_bound_of_its_histogram_bucket() {
        let mut counts = [0; DURATION_BUCKETS_US.len() + 1];
        assert_eq!(percentile(&counts, 50), None);
        counts[1] = 98;
        counts[4] = 2;
        assert_eq!(percentile(&counts, 50), Some(100));
        assert_eq!(percentile(&counts, 98), Some(100));
        assert_eq!(percentile(&counts, 99), Some(1_000));
        // A percentile in the overflow bucket has no upper bound.
        counts[DURATION_BUCKETS_US.len()] = 100;
        assert_eq!(percentile(&counts, 99), None);
    }

    #[test]
    fn statistics_sample_is_the_difference_between_two_counter_readings() {
        let mut before = CommandTotals {
            ok: 5,
            trap: 1,
            ..CommandTotals::default()
        };
        before.durations[0] = 6;
        let mut after = CommandTotals {
            ok: 8,
            trap: 1,
            busy: 1,
            ..CommandTotals::default()
        };
        after.durations[0] = 6;
        after.durations[2] = 4;
        let idle = ((0, 0), before.clone());
        let before = ByCommand::from([idle.clone(), ((1, 3), before)]);
        let grown = growth(&before, &ByCommand::from([idle, ((1, 3), after)]));
        assert_eq!(Vec::from_iter(grown.keys()), [&(1, 3)]);
        let totals = &by_service(&grown, 2)[1];
        assert_eq!(trimmed(&totals.durations), [0, 0, 4]);
        let sample = ServiceSample::of(totals);
        assert_eq!((sample.commands, sample.failed), (4, 1));
        assert_eq!((sample.p50_us, sample.p99_us), (Some(250), Some(250)));
    }

    #[test]
    fn statistics_history_keeps_only_the_last_15_minutes_of_samples() {
        let stats = Stats::default();
        for second in 1..=1_000 {
            let (clients, services) = (0, Vec::new());
            let sample = Sample {
                at_ms: second * 1_000,
                clients,
                services,
            };
            let one_call = CommandTotals {
                ok: 1,
                ..CommandTotals::default()
            };
            let latencies = Vec::new();
            stats.add(Record { sample, latencies }, [((0, 0), one_call)].into());
        }
        let recent = stats.recent_commands();
        assert_eq!((recent.seconds, recent.totals[&(0, 0)].ok), (60, 60));
        assert_eq!(stats.since(0).len(), KEPT);
        let last: Vec<_> = stats
            .since(998_000)
            .iter()
            .map(|sample| sample.at_ms)
            .collect();
        assert_eq!(last, [999_000, 1_000_000]);
    }
}
