//! The metrics of the web listener.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;

use super::family::{counter, counters, gauge, int};
use crate::health::HealthReport;

pub(super) fn encode(health: &HealthReport, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let Some(listener) = health.web.get() else {
        return Ok(());
    };
    let help = "Number of open connections of the web listener";
    gauge(
        encoder,
        "web_connections",
        help,
        int(listener.web.connections()),
    )?;
    let (watches, queries, runs) = listener.web.live_figures();
    gauge(
        encoder,
        "live_watches",
        "Number of open watches of live queries",
        int(watches),
    )?;
    gauge(
        encoder,
        "live_queries",
        "Number of distinct live queries",
        int(queries),
    )?;
    counter(
        encoder,
        "live_query_runs",
        "Number of runs of live queries",
        runs,
    )?;
    let refusals = listener.web.refusals().into_iter();
    let refusals = refusals.map(|(limit, count)| ([("limit", limit)], count));
    let help = "Number of refusals of the web listener, by the limit that was exceeded";
    counters(encoder, "web_refusals", help, refusals)?;
    let responses = (listener.web.responses()).map(|(class, count)| ([("status", class)], count));
    let help = "Number of responses of the web listener, by the class of their status";
    counters(encoder, "web_responses", help, responses)
}
