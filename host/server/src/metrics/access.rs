//! The counters of access control.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use vnode_access::Counts;

use super::family::Exposition;

pub(super) fn encode(counts: &Counts, out: &mut Exposition<'_>) -> fmt::Result {
    let outcomes = [
        ("ok", &counts.accepted),
        ("failed", &counts.failed),
        ("throttled", &counts.throttled),
    ];
    let logins = outcomes.map(|(outcome, count)| ([("outcome", outcome)], count.load(Relaxed)));
    let help = "Number of authentication attempts; every HTTP request counts as one";
    out.counters("access_logins", help)?.extend(logins)?;
    let help = "Number of requests denied because of the user's role or limits";
    out.counter("access_denied", help, counts.denied.load(Relaxed))
}
