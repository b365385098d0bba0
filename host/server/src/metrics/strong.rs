//! The gauges of strong services.

use std::fmt;

use vnode_ring::View;
use vnode_runtime::strong::health::{self, RangeCounts};

use super::family::Exposition;

pub(super) fn encode(view: &View, out: &mut Exposition<'_>) -> fmt::Result {
    let services = health::counts(view);
    if services.is_empty() {
        return Ok(());
    }
    let mut gauge = |name, help, value: fn(&RangeCounts) -> usize| {
        let series = services.iter();
        let series = series.map(|(service, counts)| ([("service", *service)], value(counts)));
        out.gauges(name, help)?.extend(series)
    };
    let help =
        "Number of ranges that are unavailable because too few of their in-sync copies are up";
    gauge("strong_ranges_unavailable", help, |of| of.unavailable)?;
    let help = "Number of ranges with fewer in-sync copies than they should have";
    gauge("strong_ranges_degraded", help, |of| of.degraded)?;
    let help = "Number of ranges of which this node is the primary";
    gauge("strong_ranges_primary", help, |of| of.primary_here)?;
    let help = "Number of ranges whose in-sync set includes this node";
    gauge("strong_ranges_in_sync", help, |of| of.in_sync_here)
}
