//! The metrics of transactions across entities.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use vnode::atomic::Ending;
use vnode_runtime::Runtime;

use super::family::Exposition;

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let services = Vec::from_iter(runtime.services().filter(|service| service.is_strong()));
    if services.is_empty() {
        return Ok(());
    }
    let help = "Number of attempts of transactions across entities";
    let mut family = out.counters("transactions", help)?;
    for service in &services {
        for (ending, label) in Ending::ALL {
            family.add(
                [("service", service.name()), ("outcome", label)],
                service.transactions.get(ending),
            )?;
        }
    }
    let help = "Number of entities that transactions have locked in ranges this node leads";
    let mut family = out.gauges("transaction_locks", help)?;
    for service in &services {
        family.add(
            [("service", service.name())],
            service.transactions.locks.load(Relaxed) as u64,
        )?;
    }
    Ok(())
}
