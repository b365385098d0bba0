//! The metrics of range reads and deletes.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use vnode::service::RangeOperation::{Delete, Read};
use vnode::service::RangeTotals;
use vnode_runtime::Runtime;

use super::family::Exposition;

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let mut counter = |name, help, field: fn(&RangeTotals) -> &AtomicU64| -> fmt::Result {
        let mut family = out.counters(name, help)?;
        for service in runtime.services() {
            for (operation, label) in [(Read, "read"), (Delete, "delete")] {
                let count = field(service.ranges.of(operation)).load(Ordering::Relaxed);
                family.add([("service", service.name()), ("operation", label)], count)?;
            }
        }
        Ok(())
    };
    let help = "Number of range reads and range deletes by guests; each page counts as one";
    counter("range_calls", help, |totals| &totals.calls)?;
    let help = "Number of rows returned by range reads or removed by range deletes";
    counter("range_rows", help, |totals| &totals.rows)?;
    let help =
        "Number of rows scanned by range reads and deletes, including deleted and expired rows";
    counter("range_examined_rows", help, |totals| &totals.examined)
}
