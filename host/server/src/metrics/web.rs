//! The metrics of the web listener.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;

use super::family::{counters, gauge, int};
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
    let responses = (listener.web.responses()).map(|(class, count)| ([("status", class)], count));
    let help = "Number of responses of the web listener, by the class of their status";
    counters(encoder, "web_responses", help, responses)
}
