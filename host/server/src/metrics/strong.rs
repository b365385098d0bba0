//! The gauges of strong services.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use vnode_ring::View;
use vnode_runtime::strong::health::{self, RangeCounts};

/// Name, help text and value.
type Gauge = (&'static str, &'static str, fn(&RangeCounts) -> usize);

const GAUGES: [Gauge; 4] = [
    (
        "strong_ranges_unavailable",
        "Ranges with too few in-sync copies up",
        |counts| counts.unavailable,
    ),
    (
        "strong_ranges_degraded",
        "Ranges whose in-sync set lacks a node",
        |counts| counts.degraded,
    ),
    (
        "strong_ranges_primary",
        "Ranges of which this node is the primary",
        |counts| counts.primary_here,
    ),
    (
        "strong_ranges_in_sync",
        "Ranges whose in-sync set has this node",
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
