//! The counters of access control.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::encoding::DescriptorEncoder;
use vnode_access::Counts;

use super::family::{counter, counters};

pub(super) fn encode(counts: &Counts, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let outcomes = [
        ("ok", &counts.accepted),
        ("failed", &counts.failed),
        ("throttled", &counts.throttled),
    ];
    let logins = outcomes.map(|(outcome, count)| ([("outcome", outcome)], count.load(Relaxed)));
    let help = "Number of authentication attempts; every HTTP request counts as one";
    counters(encoder, "access_logins", help, logins)?;
    let help = "Number of requests denied because of the user's role or limits";
    counter(encoder, "access_denied", help, counts.denied.load(Relaxed))
}
