//! The metrics of guest instances, mailboxes and rows.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use vnode_runtime::Runtime;
use vnode_runtime::scheduler::cell::CellView;

use super::family::{counter, counters, gauge, gauges, histogram, int};

/// A gauge: its name, its help text, and a function that reads its value.
type Gauge = (&'static str, &'static str, fn(&CellView) -> i64);

const OF_SERVICE: [Gauge; 2] = [
    (
        "guest_memory_bytes",
        "Linear memory of the vnodes' guest instances",
        |cell| int(cell.figures.memory_bytes),
    ),
    (
        "storage_bytes",
        "Estimated size of the rows on this node, with tombstones and hints",
        |cell| int(cell.figures.store.bytes),
    ),
];

const OF_PARTITION: [Gauge; 4] = [
    (
        "partition_keys",
        "Number of live rows of the vnode",
        |cell| int(cell.figures.store.live),
    ),
    ("partition_bytes", "Size of the vnode's rows", |cell| {
        int(cell.figures.store.bytes)
    }),
    (
        "partition_mailbox_commands",
        "Number of commands queued for the vnode",
        |cell| int(cell.mailbox),
    ),
    (
        "partition_guest_memory_bytes",
        "Linear memory of the vnode's guest instance",
        |cell| int(cell.figures.memory_bytes),
    ),
];

/// This node's vnodes, each with the name of its service. Purged services are left out.
fn cells(runtime: &Runtime) -> Vec<(&str, CellView)> {
    let cells = runtime.scheduler.cells().views(runtime.ring_size());
    let named = cells.filter_map(|cell| {
        let service = runtime.service_at(cell.service)?;
        (!service.is_retired()).then(|| (service.name(), cell))
    });
    named.collect()
}

pub(super) fn encode(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let cells = cells(runtime);
    for (name, help, value) in OF_SERVICE {
        let mut sums = BTreeMap::<_, i64>::new();
        for (service, cell) in &cells {
            *sums.entry([("service", *service)]).or_default() += value(cell);
        }
        gauges(encoder, name, help, sums)?;
    }
    let mut versions = BTreeMap::<_, i64>::new();
    for (service, CellView { figures, .. }) in cells.iter().filter(|(_, cell)| cell.owned) {
        let labels = [
            ("service", *service),
            ("version", &*figures.version),
            ("digest", &*figures.digest),
        ];
        *versions.entry(labels).or_default() += 1;
    }
    let help = "Number of vnodes that this node owns, by the version of their guest";
    gauges(encoder, "guest_vnodes", help, versions)?;

    let help = "Number of commands in the fullest mailbox";
    let fullest = cells.iter().map(|(_, cell)| cell.mailbox).max();
    gauge(
        encoder,
        "mailbox_commands_max",
        help,
        int(fullest.unwrap_or(0)),
    )?;
    let help = "Number of requests that were refused because a mailbox was full";
    let rejected = runtime.observations.refusals.full_mailbox();
    counter(encoder, "mailbox_rejected", help, rejected)?;
    guests(runtime, encoder)
}

fn guests(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let series = runtime.services().flat_map(|service| {
        let failures = service.guest_stats.failures();
        failures.map(|(reason, count)| ([("service", service.name()), ("reason", reason)], count))
    });
    let help = "Number of failed guest calls and failed instance starts";
    counters(encoder, "guest_traps", help, series)?;
    let services = runtime.services();
    let series = services.map(|one| ([("service", one.name())], one.guest_stats.restarts()));
    let help = "Number of guest instance restarts after a failure or an exceeded time budget";
    counters(encoder, "guest_restarts", help, series)?;

    let help = "Time that a command runs in its guest, measured on a sample of the calls";
    let name = "guest_call_duration_seconds";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for service in runtime.services() {
        let commands = service.commands();
        for (number, times) in service.guest_stats.call_times() {
            if let Some(command) = commands.get(usize::from(number)) {
                let labels = [("service", service.name()), ("command", &command.name)];
                histogram(&mut family.encode_family(&labels)?, &times)?;
            }
        }
    }
    Ok(())
}

/// The series with a `partition` label, which `--metrics-per-vnode` turns on.
pub(super) struct PerVnode(pub(super) Arc<Runtime>);

impl fmt::Debug for PerVnode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PerVnode")
    }
}

impl Collector for PerVnode {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let cells = cells(&self.0).into_iter();
        let cells = cells.filter(|(_, cell)| cell.owned || cell.figures.store.bytes > 0);
        let cells =
            cells.map(|(service, cell)| (service, cell.partition.number().to_string(), cell));
        let cells: Vec<_> = cells.collect();
        for (name, help, value) in OF_PARTITION {
            let series = cells.iter().map(|(service, partition, cell)| {
                (
                    [("service", *service), ("partition", &**partition)],
                    value(cell),
                )
            });
            gauges(&mut encoder, name, help, series)?;
        }
        Ok(())
    }
}
