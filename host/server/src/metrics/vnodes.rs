//! The metrics of guest instances, mailboxes and rows.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use vnode_runtime::Runtime;
use vnode_runtime::scheduler::cell::CellView;

use super::family::{Exposition, Times};

/// This node's vnodes, each with the name of its service. Purged services are left out.
fn cells(runtime: &Runtime) -> Vec<(&str, CellView)> {
    let cells = runtime.scheduler.cells().views(runtime.ring_size());
    let named = cells.filter_map(|cell| {
        let service = runtime.service_at(cell.service)?;
        (!service.is_retired()).then(|| (service.name(), cell))
    });
    named.collect()
}

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let cells = cells(runtime);
    let mut sum = |name, help, value: fn(&CellView) -> u64| {
        let mut sums = BTreeMap::<_, u64>::new();
        for (service, cell) in &cells {
            *sums.entry([("service", *service)]).or_default() += value(cell);
        }
        out.gauges(name, help)?.extend(sums)
    };
    let help = "Linear memory of the vnodes' guest instances";
    sum("guest_memory_bytes", help, |cell| {
        cell.figures.memory_bytes as u64
    })?;
    let help = "Estimated size of the rows on this node, with tombstones and hints";
    sum("storage_bytes", help, |cell| cell.figures.store.bytes)?;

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
    out.gauges("guest_vnodes", help)?.extend(versions)?;

    let help = "Number of commands in the fullest mailbox";
    let fullest = cells.iter().map(|(_, cell)| cell.mailbox).max();
    out.gauge("mailbox_commands_max", help, fullest.unwrap_or(0))?;
    let help = "Number of requests that were refused because a mailbox was full";
    let rejected = runtime.observations.refusals.full_mailbox();
    out.counter("mailbox_rejected", help, rejected)?;
    guests(runtime, out)
}

fn guests(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let series = runtime.services().flat_map(|service| {
        let failures = service.guest_stats.failures();
        failures.map(|(reason, count)| ([("service", service.name()), ("reason", reason)], count))
    });
    let help = "Number of failed guest calls and failed instance starts";
    out.counters("guest_traps", help)?.extend(series)?;
    let services = runtime.services();
    let series = services.map(|one| ([("service", one.name())], one.guest_stats.restarts()));
    let help = "Number of guest instance restarts after a failure or an exceeded time budget";
    out.counters("guest_restarts", help)?.extend(series)?;

    let help = "Time that a command runs in its guest, measured on a sample of the calls";
    let mut family = out.histograms("guest_call_duration_seconds", help)?;
    for service in runtime.services() {
        let commands = service.commands();
        for (number, times) in service.guest_stats.call_times() {
            if let Some(command) = commands.get(usize::from(number)) {
                let labels = [("service", service.name()), ("command", &command.name)];
                family.add(labels, Times::from(&times))?;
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
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let cells = cells(&self.0).into_iter();
        let cells = cells.filter(|(_, cell)| cell.owned || cell.figures.store.bytes > 0);
        let (cells, mut out) = (Vec::from_iter(cells), Exposition(encoder));
        let mut gauge = |name, help, value: fn(&CellView) -> u64| {
            let mut family = out.gauges(name, help)?;
            cells.iter().try_for_each(|(service, cell)| {
                let number = cell.partition.number().to_string();
                family.add([("service", *service), ("partition", &number)], value(cell))
            })
        };
        let help = "Number of live rows of the vnode";
        gauge("partition_keys", help, |cell| cell.figures.store.live)?;
        let help = "Size of the vnode's rows";
        gauge("partition_bytes", help, |cell| cell.figures.store.bytes)?;
        let help = "Number of commands queued for the vnode";
        gauge("partition_mailbox_commands", help, |cell| {
            cell.mailbox as u64
        })?;
        let help = "Linear memory of the vnode's guest instance";
        gauge("partition_guest_memory_bytes", help, |cell| {
            cell.figures.memory_bytes as u64
        })
    }
}
