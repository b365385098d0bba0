//! The node's metrics in Prometheus' text format, with the prefixes `vnode_` and `process_`.
//!
//! Each executor has its own counters for each service, and they are summed here on each scrape.
//! Nothing here waits for an executor, so metrics are served even if every guest is stuck in an
//! infinite loop.

mod access;
mod certificates;
mod cluster;
mod disk;
mod effects;
mod family;
mod overload;
mod process;
mod ranges;
mod strong;
mod vnodes;
mod web;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use vnode::guest_version::{Counters, GuestVersion};
use vnode::service::{DURATION_BUCKETS_US, Ended, Service};
use vnode_handoff::transfers::Totals;
use vnode_rollout::swap::PAUSE_BUCKETS_US;
use vnode_runtime::Runtime;
use vnode_runtime::replication::transfer::Kind;
use vnode_store::{Engine, Health, MemoryBudget};

use crate::coordinator::Coordinator;
use crate::readiness;

/// The counters of one command, summed over all executors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandTotals {
    /// Number of calls that the guest answered successfully.
    pub ok: u64,
    /// Number of calls that were refused or returned an error.
    pub error: u64,
    /// Number of calls in which the guest trapped.
    pub trap: u64,
    /// Number of calls that exceeded their deadline.
    pub timeout: u64,
    /// Number of calls that were rejected as busy and never ran.
    pub busy: u64,
    /// Histogram counts: one for each of `DURATION_BUCKETS_US`, plus an overflow bucket.
    pub durations: [u64; DURATION_BUCKETS_US.len() + 1],
    /// Sum of the call durations, in microseconds.
    pub duration_us: u64,
}

impl CommandTotals {
    /// Sums the counters of command number `command` over all guest versions.
    pub fn of(service: &Service, command: u16) -> CommandTotals {
        let mut totals = CommandTotals::default();
        for counters in service.counters() {
            totals.count(&counters, command);
        }
        totals
    }

    /// Like [`of`](Self::of), but counts outcomes from the replies that this node sent to its
    /// clients. The durations still come from this node's vnodes.
    pub(crate) fn answered(service: &Service, command: u16) -> CommandTotals {
        let total = |ended| service.traffic.total(command.into(), ended);
        CommandTotals {
            ok: total(Ended::Ok),
            error: total(Ended::Error),
            trap: total(Ended::Trap),
            timeout: total(Ended::Timeout),
            busy: total(Ended::Busy),
            ..CommandTotals::of(service, command)
        }
    }

    /// Adds the counters of one guest version.
    fn count(&mut self, counters: &Counters, command: u16) {
        let totals = self;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        for stats in counters.of(command) {
            totals.ok += read(&stats.ok);
            totals.error += read(&stats.error);
            totals.trap += read(&stats.trap);
            totals.timeout += read(&stats.timeout);
            totals.busy += read(&stats.busy);
            totals.duration_us += read(&stats.duration_us);
            for (total, bucket) in totals.durations.iter_mut().zip(&stats.durations) {
                *total += read(bucket);
            }
        }
    }

    /// The counters of command number `command` for one guest version.
    fn of_version(guest_version: &GuestVersion, command: u16) -> CommandTotals {
        let mut totals = CommandTotals::default();
        totals.count(guest_version.counters(), command);
        totals
    }

    /// The count of each outcome, with its metric label.
    fn outcomes(&self) -> [(&'static str, u64); 5] {
        [
            ("ok", self.ok),
            ("error", self.error),
            ("trap", self.trap),
            ("timeout", self.timeout),
            ("busy", self.busy),
        ]
    }

    /// Adds the totals of another command.
    pub fn add(&mut self, other: &CommandTotals) {
        self.ok += other.ok;
        self.error += other.error;
        self.trap += other.trap;
        self.timeout += other.timeout;
        self.busy += other.busy;
        self.duration_us += other.duration_us;
        for (total, more) in self.durations.iter_mut().zip(&other.durations) {
            *total += more;
        }
    }

    /// Number of finished calls, whatever their outcome.
    pub fn calls(&self) -> u64 {
        self.ok + self.error + self.trap + self.timeout + self.busy
    }
}

/// The metrics registry of one node.
pub struct Metrics {
    registry: Registry,
}

impl Metrics {
    /// Creates the registry for the node that owns `coordinator` and `engine`.
    pub fn new(coordinator: Arc<Coordinator>, engine: Arc<Engine>, started: Instant) -> Metrics {
        let mut registry = Registry::default();
        let uptime_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(0);
        let started_ms = coordinator.runtime.clock.now_ms().saturating_sub(uptime_ms);
        let process = registry.sub_registry_with_prefix("process");
        process.register_collector(Box::new(process::Process { started_ms }));
        let node = registry.sub_registry_with_prefix("vnode");
        node.register_collector(Box::new(NodeCollector {
            coordinator,
            engine,
            started,
        }));
        Metrics { registry }
    }

    /// Adds per-vnode metrics if `runtime` is `Some`.
    pub(crate) fn per_vnode(mut self, runtime: Option<&Arc<Runtime>>) -> Metrics {
        if let Some(runtime) = runtime {
            let node = self.registry.sub_registry_with_prefix("vnode");
            node.register_collector(Box::new(vnodes::PerVnode(Arc::clone(runtime))));
        }
        self
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

struct NodeCollector {
    coordinator: Arc<Coordinator>,
    engine: Arc<Engine>,
    started: Instant,
}

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCollector")
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        self.commands(&mut encoder)?;
        self.durations(&mut encoder)?;
        self.transfers(&mut encoder)?;
        strong::encode(&self.coordinator.runtime.view(), &mut encoder)?;
        certificates::encode(&self.coordinator.health, &mut encoder)?;
        access::encode(&self.coordinator.runtime.access.counts, &mut encoder)?;
        web::encode(&self.coordinator.health, &mut encoder)?;
        effects::encode(&self.coordinator.runtime, &mut encoder)?;
        overload::encode(&self.coordinator.runtime, &mut encoder)?;
        ranges::encode(&self.coordinator.runtime, &mut encoder)?;
        cluster::encode(&self.coordinator, &mut encoder)?;
        vnodes::encode(&self.coordinator.runtime, &mut encoder)?;
        disk::encode(&self.engine, &mut encoder)?;
        disk::encode_purge(&self.coordinator.runtime, &mut encoder)?;
        self.clients(&mut encoder)?;
        self.node(&mut encoder)
    }
}

impl NodeCollector {
    fn each_command(
        &self,
        mut each: impl FnMut(&[(&str, &str)], &CommandTotals) -> fmt::Result,
    ) -> fmt::Result {
        for service in self.coordinator.runtime.services() {
            for (command, spec) in (0..).zip(service.commands()) {
                let totals = CommandTotals::answered(service, command);
                let labels = [("service", service.name()), ("command", &spec.name)];
                each(&labels, &totals)?;
            }
        }
        Ok(())
    }

    /// Calls `each` for every command of every loaded guest version. A version stays loaded while
    /// vnodes run it or may roll back to it.
    fn each_command_of_versions(
        &self,
        mut each: impl FnMut(&[(&str, &str)], &CommandTotals) -> fmt::Result,
    ) -> fmt::Result {
        for service in self.coordinator.runtime.services() {
            for guest_version in service.guest_versions() {
                for number in 0..u16::try_from(service.commands().len()).unwrap_or(u16::MAX) {
                    let Some(spec) = guest_version.command(number) else {
                        continue;
                    };
                    let labels = [
                        ("service", service.name()),
                        ("version", guest_version.version()),
                        ("digest", guest_version.digest()),
                        ("command", &spec.name),
                    ];
                    each(&labels, &CommandTotals::of_version(&guest_version, number))?;
                }
            }
        }
        Ok(())
    }

    fn commands(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Number of guest commands from this node's clients, by outcome";
        let mut family = encoder.encode_descriptor("commands", help, None, MetricType::Counter)?;
        self.each_command(|labels, totals| outcomes(&mut family, labels, totals))?;
        let help = "Number of guest commands, by guest version and outcome";
        let name = "version_commands";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        self.each_command_of_versions(|labels, totals| outcomes(&mut family, labels, totals))
    }

    fn durations(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let unit = Some(&Unit::Seconds);
        let help = "Time from a command's arrival to its reply";
        let name = "command_duration";
        let mut family = encoder.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        self.each_command(|labels, totals| duration(&mut family, labels, totals))?;
        let help = "Time from a command's arrival to its reply, by guest version";
        let name = "version_command_duration";
        let mut family = encoder.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        self.each_command_of_versions(|labels, totals| duration(&mut family, labels, totals))
    }

    fn clients(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let observations = &self.coordinator.runtime.observations;
        let help = "Number of RESP requests that were malformed or beyond a size limit";
        let errors = observations.refusals.protocol_errors();
        family::counter(encoder, "resp_protocol_errors", help, errors)?;
        let help = "Number of commands that have entered the slow log";
        family::counter(
            encoder,
            "slow_commands",
            help,
            observations.slow_log.total(),
        )
    }

    fn transfers(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let transfers = self.coordinator.handoff.transfers();
        let help = "Number of outgoing and node-local transfers on this node";
        let mut family = encoder.encode_descriptor("transfers", help, None, MetricType::Gauge)?;
        for kind in Kind::ALL {
            let (running, waiting) = transfers.count(kind);
            for (state, count) in [("running", running), ("waiting", waiting)] {
                let labels = [("kind", kind.as_str()), ("state", state)];
                let count = i64::try_from(count).unwrap_or(i64::MAX);
                family.encode_family(&labels)?.encode_gauge(&count)?;
            }
        }
        type Of = fn(&Totals) -> u64;
        let counters: [(&str, &str, Of); 4] = [
            ("transfer_bytes", "Bytes of rows sent", |totals| {
                totals.sent.bytes
            }),
            ("transfer_rows", "Rows sent", |totals| totals.sent.objects),
            ("transfers_finished", "Transfers that completed", |totals| {
                totals.finished
            }),
            (
                "transfers_failed",
                "Transfer attempts that failed",
                |totals| totals.failed,
            ),
        ];
        for (name, help, of) in counters {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for kind in Kind::ALL {
                let total = of(&transfers.totals(kind));
                family
                    .encode_family(&[("kind", kind.as_str())])?
                    .encode_counter::<NoLabelSet, _, u64>(&total, None)?;
            }
        }
        let help = "Age of the longest-waiting transfer";
        let oldest = transfers.oldest_wait(self.coordinator.runtime.clock.steady_ms()) / 1000;
        let gauge = ConstGauge::new(i64::try_from(oldest).unwrap_or(i64::MAX));
        let unit = Some(&Unit::Seconds);
        gauge.encode(encoder.encode_descriptor(
            "transfer_oldest_wait",
            help,
            unit,
            gauge.metric_type(),
        )?)
    }

    fn pauses(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Time that a vnode's commands waited while its guest version was swapped";
        let unit = Some(&Unit::Seconds);
        let (counts, total_us) = self.coordinator.rollouts.pauses().counts();
        encoder
            .encode_descriptor("swap_pause", help, unit, MetricType::Histogram)?
            .encode_histogram::<NoLabelSet>(
                total_us as f64 / 1e6,
                counts.iter().sum(),
                &buckets(&PAUSE_BUCKETS_US, counts),
                None,
            )
    }

    /// Encodes the comparison counters of this node's shadow runs. They cover versions that an
    /// operator is testing, and the old version that a rollout runs on its canaries.
    fn shadows(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Number of commands that a shadow version ran, by comparison result";
        let name = "shadow_commands";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for ((service, command), seen) in self.coordinator.rollouts.shadowed() {
            let outcomes = [
                ("equal", seen.compared - seen.differ),
                ("different", seen.differ),
                ("trap", seen.traps),
                ("overrun", seen.overruns),
            ];
            for (outcome, count) in outcomes {
                let labels = [
                    ("service", service.as_str()),
                    ("command", command.as_str()),
                    ("outcome", outcome),
                ];
                family
                    .encode_family(&labels)?
                    .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
            }
        }
        Ok(())
    }

    fn node(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let connections: usize = self
            .coordinator
            .runtime
            .scheduler
            .inboxes()
            .iter()
            .map(|inbox| inbox.connected())
            .sum();
        let memory = self.engine.memory_budget();
        let writable = matches!(self.engine.health(), Health::Good)
            && !memory.is_some_and(MemoryBudget::is_full);
        let ready = readiness::is_ready(&self.coordinator.runtime);
        let incomplete = self.coordinator.runtime.replica_state.incomplete().len();
        let gauges = [
            (
                "resp_connections",
                "Clients connected by RESP",
                i64::try_from(connections).unwrap_or(i64::MAX),
            ),
            (
                "partitions",
                "Number of partitions that this node owns, counted once per service",
                {
                    let view = self.coordinator.runtime.view();
                    let owned = view.ring().partitions_of(view.me()).count();
                    let vnodes = self.coordinator.runtime.services().len() * owned;
                    i64::try_from(vnodes).unwrap_or(i64::MAX)
                },
            ),
            (
                "ready",
                "1 if the node is ready (/readyz returns 200), otherwise 0",
                i64::from(ready),
            ),
            (
                "incomplete_partitions",
                "Number of owned partitions that may lack rows until the rows are copied from \
                 other replicas",
                i64::try_from(incomplete).unwrap_or(i64::MAX),
            ),
            (
                "storage_writable",
                "1 if the store accepts writes, otherwise 0",
                i64::from(writable),
            ),
            (
                "storage_used_bytes",
                "Size of the store, on disk or in memory",
                i64::try_from(self.engine.used_bytes()).unwrap_or(i64::MAX),
            ),
            (
                "storage_max_bytes",
                "Size at which the in-memory store refuses writes, or 0 if there is no limit",
                i64::try_from(memory.and_then(MemoryBudget::max).unwrap_or(0)).unwrap_or(i64::MAX),
            ),
            (
                "resident_memory_bytes",
                "Resident memory of the process",
                i64::try_from(resident_bytes()).unwrap_or(i64::MAX),
            ),
            (
                "uptime_seconds",
                "Time since the node started",
                i64::try_from(self.started.elapsed().as_secs()).unwrap_or(i64::MAX),
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let help = "Number of rows sent to replicas that lacked them, by repair mechanism";
        let mut family =
            encoder.encode_descriptor("healed_rows", help, None, MetricType::Counter)?;
        for (noticed, rows) in self.coordinator.runtime.repairs.counts() {
            family
                .encode_family(&[("noticed", noticed)])?
                .encode_counter::<NoLabelSet, _, u64>(&rows, None)?;
        }
        let help = "Number of tombstones that were removed from all replicas";
        encoder
            .encode_descriptor("reaped_tombstones", help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(
                &self.coordinator.runtime.repairs.reaped_tombstones(),
                None,
            )?;
        let help = "Number of expired rows that this node has emptied or removed";
        let services = self.coordinator.runtime.registry.all();
        let expired: u64 = services.map(|one| one.expiry.expired_rows()).sum();
        encoder
            .encode_descriptor("expired_rows", help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&expired, None)?;
        let help = "Number of times that a background task panicked and was restarted";
        let panics = self.coordinator.health.supervisor.panic_count();
        encoder
            .encode_descriptor("task_panics", help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&panics, None)?;
        self.shadows(encoder)?;
        self.pauses(encoder)?;
        let help = "Always 1, with one series for each guest version that this node runs";
        let mut family = encoder.encode_descriptor("guest_info", help, None, MetricType::Gauge)?;
        for service in self.coordinator.runtime.services() {
            for guest_version in service.guest_versions() {
                let labels = [
                    ("service", service.name()),
                    ("version", guest_version.guest.descriptor().version.as_str()),
                    ("digest", guest_version.guest.digest()),
                ];
                family.encode_family(&labels)?.encode_gauge(&1_i64)?;
            }
        }
        let help = "Host version, in the version label; the value is always 1";
        encoder
            .encode_descriptor("build_info", help, None, MetricType::Gauge)?
            .encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?
            .encode_gauge(&1_i64)
    }
}

/// Encodes one counter for each command outcome.
fn outcomes(
    family: &mut MetricEncoder<'_>,
    labels: &[(&str, &str)],
    totals: &CommandTotals,
) -> fmt::Result {
    for (outcome, count) in totals.outcomes() {
        let labels = [labels, &[("outcome", outcome)]].concat();
        family
            .encode_family(&labels)?
            .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
    }
    Ok(())
}

/// Encodes a histogram of command durations.
fn duration(
    family: &mut MetricEncoder<'_>,
    labels: &[(&str, &str)],
    totals: &CommandTotals,
) -> fmt::Result {
    family
        .encode_family(&labels.to_vec())?
        .encode_histogram::<NoLabelSet>(
            totals.duration_us as f64 / 1e6,
            totals.durations.iter().sum(),
            &buckets(&DURATION_BUCKETS_US, totals.durations),
            None,
        )
}

/// Pairs each bucket's count with its upper bound in seconds; the last bound is infinite.
fn buckets(bounds_us: &[u64], counts: impl IntoIterator<Item = u64>) -> Vec<(f64, u64)> {
    let bounds = bounds_us.iter().map(|us| *us as f64 / 1e6);
    let bounds = bounds.chain(std::iter::once(f64::INFINITY));
    bounds.zip(counts).collect()
}

/// Converts OpenMetrics text to the classic Prometheus format, in which the `# HELP` and `# TYPE`
/// lines of a counter include the `_total` suffix.
pub fn to_prometheus_text(text: &str) -> String {
    let counter = |line: &str| {
        let family = line.strip_prefix("# TYPE ")?.strip_suffix(" counter")?;
        Some(family.to_owned())
    };
    let counters: BTreeSet<String> = text.lines().filter_map(counter).collect();
    let mut classic = String::with_capacity(text.len());
    for line in text.lines().filter(|line| *line != "# EOF") {
        let mut words = line.splitn(4, ' ');
        let named = (words.next(), words.next(), words.next());
        match (named, words.next()) {
            ((Some("#"), Some(about), Some(family)), Some(rest)) if counters.contains(family) => {
                classic.push_str(&format!("# {about} {family}_total {rest}"));
            }
            _ => classic.push_str(line),
        }
        classic.push('\n');
    }
    classic
}

/// Alias of [`to_prometheus_text`], kept for API compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `to_prometheus_text`")]
pub fn classic(text: &str) -> String {
    to_prometheus_text(text)
}

/// Resident memory of this process in bytes; 0 if the system does not report it.
pub fn resident_bytes() -> u64 {
    status_bytes("VmRSS:").unwrap_or(0)
}

/// Peak resident memory of this process in bytes; 0 if the system does not report it.
pub fn peak_bytes() -> u64 {
    status_bytes("VmHWM:").unwrap_or(0)
}

/// Reads a memory size from `/proc/self/status`.
fn status_bytes(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(size.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_format_adds_the_total_suffix_to_counter_metadata_lines() {
        let newer = "\
# HELP vnode_commands Commands, by outcome.
# TYPE vnode_commands counter
vnode_commands_total{outcome=\"ok\"} 7
# HELP vnode_ready 1 while it does.
# TYPE vnode_ready gauge
vnode_ready 1
# EOF
";
        let older = "\
# HELP vnode_commands_total Commands, by outcome.
# TYPE vnode_commands_total counter
vnode_commands_total{outcome=\"ok\"} 7
# HELP vnode_ready 1 while it does.
# TYPE vnode_ready gauge
vnode_ready 1
";
        assert_eq!(to_prometheus_text(newer), older);
    }
}
