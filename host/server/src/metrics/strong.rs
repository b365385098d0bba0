//! The gauges of strong services.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use vnode_ring::View;
use vnode_runtime::strong::health::{self, RangeCounts};

/// A gauge: its name, its help text, and a function that reads its value.
type Gauge = (&'static str, &'static str, fn(&RangeCounts) -> usize);

const GAUGES: [Gauge; 4] = [
    (
        "strong_ranges_unavailable",
        "Number of ranges that are unavailable because too few of their in-sync copies are up",
        |counts| counts.unavailable,
    ),
    (
        "strong_ranges_degraded",
        "Number of ranges with fewer in-sync copies than they should have",
        |counts| counts.degraded,
    ),
    (
        "strong_ranges_primary",
        "Number of ranges of which this node is the primary",
        |counts| counts.primary_here,
    ),
    (
        "strong_ranges_in_sync",
        "Number of ranges whose in-sync set includes this node",
        |counts| counts.in_sync_here,
    ),
];

pub(super) fn encode(view: &View, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let services = health::counts(view);
    for (name, help, value) in GAUGES.into_iter().filter(|_| !services.is_empty()) {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (service, counts) in &services {
            let ranges = i64::try_from(value(counts)).unwrap_or(i64::MAX);
            family
                .encode_family(&[("service", *service)])?
                .encode_gauge(&ranges)?;
        }
    }
    Ok(())
}
