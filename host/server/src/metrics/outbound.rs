//! The metrics of the HTTP requests that guests make, as fetches, effects or steps.

use std::fmt;

use vnode_runtime::Runtime;

use super::family::Exposition;

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let requests = &runtime.registry.requests;
    let services = runtime
        .services()
        .filter_map(|one| Some((one.name(), requests.counts(one.index)?)));
    let services = Vec::from_iter(services);
    if services.is_empty() {
        return Ok(());
    }
    let help = "Number of HTTP requests of guests whose response has not ended";
    let mut family = out.gauges("outbound_open", help)?;
    for (name, counts) in &services {
        family.add([("service", *name)], counts.open)?;
    }
    let help = "Number of HTTP requests of guests that have ended";
    let mut family = out.counters("outbound_requests", help)?;
    for (name, counts) in &services {
        for (outcome, count) in &counts.ended {
            family.add([("service", *name), ("outcome", *outcome)], *count)?;
        }
    }
    Ok(())
}
