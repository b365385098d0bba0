//! The metrics of range reads and deletes.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use vnode::service::{RangeOperation, RangeTotals};
use vnode_runtime::Runtime;

type Field = fn(&RangeTotals) -> &AtomicU64;

const COUNTERS: [(&str, &str, Field); 3] = [
    (
        "range_calls",
        "Number of range reads and range deletes by guests; each page counts as one",
        |totals| &totals.calls,
    ),
    (
        "range_rows",
        "Number of rows returned by range reads or removed by range deletes",
        |totals| &totals.rows,
    ),
    (
        "range_examined_rows",
        "Number of rows scanned by range reads and deletes, including deleted and expired rows",
        |totals| &totals.examined,
    ),
];
const OPERATIONS: [(RangeOperation, &str); 2] = [
    (RangeOperation::Read, "read"),
    (RangeOperation::Delete, "delete"),
];

pub(super) fn encode(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, help, field) in COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for service in runtime.services() {
            for (operation, label) in OPERATIONS {
                let count = field(service.ranges.of(operation)).load(Ordering::Relaxed);
                family
                    .encode_family(&[("service", service.name()), ("operation", label)])?
                    .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
            }
        }
    }
    Ok(())
}
