//! Observability of a running cluster: metrics, logs, slow commands and hot keys.

mod commands;
mod logs;
mod metrics;
mod shipped;
mod traces;

use serde_json::Value;
use tests::{Node, eventually};

/// Flags for a small in-memory ring.
const SMALL: &[&str] = &["--storage", "memory", "--ring-size", "8"];

/// The sum of the series of a metric whose labels contain `labels`.
fn total(node: &Node, metric: &str, labels: &str) -> f64 {
    let (_, text) = node.get("/metrics");
    let values = text.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let is_wanted = series.split('{').next() == Some(metric) && series.contains(labels);
        is_wanted.then(|| value.parse::<f64>().unwrap())
    });
    values.sum()
}

fn await_above_zero(node: &Node, metric: &str, labels: &str) {
    eventually(metric, || (total(node, metric, labels) > 0.0).then_some(()));
}

fn items(list: &Value) -> &[Value] {
    list.as_array().expect("the JSON field is an array")
}
