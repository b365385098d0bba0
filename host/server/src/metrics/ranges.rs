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
        "Range reads and deletes of guests, one for each page",
        |totals| &totals.calls,
    ),
    (
        "range_rows",
        "Rows that range reads have returned and range deletes have deleted",
        |totals| &totals.rows,
    ),
    (
        "range_examined_rows",
        "Stored rows that range reads and deletes have examined, deleted and expired ones included",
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
