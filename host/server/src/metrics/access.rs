//! The counters of access control.

use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use vnode_access::Counts;

pub(super) fn encode(counts: &Counts, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Checks of credentials; HTTP has one for each request";
    let mut logins = encoder.encode_descriptor("access_logins", help, None, MetricType::Counter)?;
    for (outcome, count) in [
        ("ok", &counts.accepted),
        ("failed", &counts.failed),
        ("throttled", &counts.throttled),
    ] {
        logins
            .encode_family(&[("outcome", outcome)])?
            .encode_counter::<NoLabelSet, _, u64>(&count.load(Ordering::Relaxed), None)?;
    }
    let help = "Requests that their user's role or limits did not allow";
    encoder
        .encode_descriptor("access_denied", help, None, MetricType::Counter)?
        .encode_counter::<NoLabelSet, _, u64>(&counts.denied.load(Ordering::Relaxed), None)
}
