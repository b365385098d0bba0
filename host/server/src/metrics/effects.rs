//! The metrics of timers, messages, HTTP requests, publications and waiting commands.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use vnode::service::TaskOutcome;
use vnode_runtime::Runtime;
use vnode_runtime::tasks::{self, Kind};

pub(super) fn encode(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let view = runtime.view();
    let services = runtime.services().filter(|service| {
        let entry = view.map().services().get(service.name());
        entry.is_some_and(|entry| entry.has_tasks)
    });
    let services: Vec<_> = services
        .map(|one| (one, tasks::backlog(&view, one)))
        .collect();
    if services.is_empty() {
        return Ok(());
    }
    let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);

    let help = "Number of pending timers, messages and HTTP requests in ranges this node leads";
    let mut family = encoder.encode_descriptor("tasks_pending", help, None, MetricType::Gauge)?;
    for (service, backlog) in &services {
        for (kind, count) in Kind::ALL.into_iter().zip(backlog.pending) {
            let labels = [("service", service.name()), ("kind", kind.name())];
            family.encode_family(&labels)?.encode_gauge(&gauge(count))?;
        }
    }
    let help = "Number of dead letters in the ranges for which this node is the primary or \
                coordinating replica";
    let mut family = encoder.encode_descriptor("dead_letters", help, None, MetricType::Gauge)?;
    for (service, backlog) in &services {
        let labels = [("service", service.name())];
        family
            .encode_family(&labels)?
            .encode_gauge(&gauge(backlog.dead))?;
    }
    let help = "1 if an operator has paused the service's effects, otherwise 0";
    let series = services.iter().map(|(service, _)| {
        let is_paused = view.map().has_paused_effects(service.name());
        ([("service", service.name())], i64::from(is_paused))
    });
    super::family::gauges(encoder, "effects_paused", help, series)?;
    let help = "Number of attempts to run a timer, message or HTTP request";
    let mut family = encoder.encode_descriptor("task_attempts", help, None, MetricType::Counter)?;
    for (service, _) in &services {
        for kind in Kind::ALL {
            for (outcome, label) in TaskOutcome::ALL {
                let labels = [
                    ("service", service.name()),
                    ("kind", kind.name()),
                    ("outcome", label),
                ];
                let mut counter = family.encode_family(&labels)?;
                counter.encode_counter::<NoLabelSet, _, u64>(
                    &service.tasks.get(kind, outcome),
                    None,
                )?;
            }
        }
    }

    let figures = runtime.pubsub.figures();
    for (name, help, count) in [
        (
            "publications",
            "Number of messages that commands on this node have published",
            figures.published,
        ),
        (
            "publications_lost",
            "Number of pub/sub messages and key change notifications that may not have reached a \
             peer",
            figures.lost_notices,
        ),
        (
            "subscribers_dropped",
            "Number of subscribers disconnected for being too slow",
            figures.dropped_subscribers,
        ),
    ] {
        let mut counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        counter.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
    }
    for (name, help, count) in [
        (
            "subscriptions",
            "Number of channel and pattern subscriptions of this node's clients",
            figures.subscriptions,
        ),
        (
            "waiting_commands",
            "Number of blocking commands that are waiting for a write to their tag",
            figures.waiting,
        ),
    ] {
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        metric.encode_gauge(&gauge(count))?;
    }
    Ok(())
}
