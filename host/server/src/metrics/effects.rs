//! The metrics of timers, messages, HTTP requests, publications and waiting commands.

use std::fmt;

use vnode::service::TaskOutcome;
use vnode_runtime::Runtime;
use vnode_runtime::tasks::{self, Kind};

use super::family::Exposition;

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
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

    let help = "Number of pending timers, messages and HTTP requests in ranges this node leads";
    let mut family = out.gauges("tasks_pending", help)?;
    for (service, backlog) in &services {
        for (kind, count) in Kind::ALL.into_iter().zip(backlog.pending) {
            let labels = [("service", service.name()), ("kind", kind.name())];
            family.add(labels, count)?;
        }
    }
    let help = "Number of dead letters in the ranges for which this node is the primary or \
                coordinating replica";
    let mut family = out.gauges("dead_letters", help)?;
    for (service, backlog) in &services {
        let labels = [("service", service.name())];
        family.add(labels, backlog.dead)?;
    }
    let help = "1 if an operator has paused the service's effects, otherwise 0";
    let series = services.iter().map(|(service, _)| {
        let is_paused = view.map().has_paused_effects(service.name());
        ([("service", service.name())], is_paused)
    });
    out.gauges("effects_paused", help)?.extend(series)?;
    let help = "Number of attempts to run a timer, message or HTTP request";
    let mut family = out.counters("task_attempts", help)?;
    for (service, _) in &services {
        for kind in Kind::ALL {
            for (outcome, label) in TaskOutcome::ALL {
                let labels = [
                    ("service", service.name()),
                    ("kind", kind.name()),
                    ("outcome", label),
                ];
                family.add(labels, service.tasks.get(kind, outcome))?;
            }
        }
    }

    let figures = runtime.pubsub.figures();
    let help = "Number of messages that commands on this node have published";
    out.counter("publications", help, figures.published)?;
    let help = "Number of pub/sub messages and key change notifications that may not have reached \
                a peer";
    out.counter("publications_lost", help, figures.lost_notices)?;
    let help = "Number of subscribers disconnected for being too slow";
    out.counter("subscribers_dropped", help, figures.dropped_subscribers)?;
    let help = "Number of channel and pattern subscriptions of this node's clients";
    out.gauge("subscriptions", help, figures.subscriptions)?;
    let help = "Number of blocking commands that are waiting for a write to their tag";
    out.gauge("waiting_commands", help, figures.waiting)
}
