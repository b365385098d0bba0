//! Compares two benchmark reports.

use std::collections::BTreeMap;

use serde::Serialize;

use super::report::{Operation, Report};

/// The comparison of two runs.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The settings and machine properties that differ between the two runs, and so may make the
    /// comparison misleading.
    pub differences: Vec<Difference>,
    /// The metrics of both reports for each operation, plus an entry named `all` for all operations
    /// combined.
    pub operations: Vec<Pair>,
    /// Operations that only the first report has.
    pub only_in_a: Vec<String>,
    /// Operations that only the second report has.
    pub only_in_b: Vec<String>,
}

/// A setting or property that differs between the reports.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Name of the setting or property.
    pub what: String,
    /// The value of the setting or property in the first report.
    pub a: String,
    /// The value of the setting or property in the second report.
    pub b: String,
}

/// The metrics of one operation in both reports.
#[derive(Debug, Serialize)]
pub struct Pair {
    /// Name of the operation, or `all`.
    pub name: String,
    /// The operation's throughput, failure count and latencies.
    pub figures: Vec<Figure>,
}

/// One metric, with its value in each of the two compared reports.
#[derive(Debug, PartialEq, Serialize)]
pub struct Figure {
    /// Name with its unit, such as `p99_microseconds`.
    pub name: &'static str,
    /// The metric's value in the first report.
    pub a: f64,
    /// The value in the second report.
    pub b: f64,
    /// `b / a`, or `None` if `a` is 0.
    pub ratio: Option<f64>,
}

impl Comparison {
    /// Compares report `b` with the baseline `a`.
    pub fn new(a: &Report, b: &Report) -> Self {
        let only_in = |own: &Report, other: &Report| {
            let names = own.operations.iter().map(|one| one.name.clone());
            let is_missing = |name: &String| other.operations.iter().all(|one| one.name != *name);
            names.filter(is_missing).collect()
        };
        let mut operations = Vec::new();
        if a.operations.len() > 1 || b.operations.len() > 1 {
            let figures = vec![
                Figure::new("rate_per_second", a.rate_per_second, b.rate_per_second),
                Figure::new("failed", a.failed as f64, b.failed as f64),
            ];
            operations.push(Pair {
                name: "all".into(),
                figures,
            });
        }
        for own in &a.operations {
            if let Some(other) = b.operations.iter().find(|other| other.name == own.name) {
                operations.push(Pair {
                    name: own.name.clone(),
                    figures: figures(own, other),
                });
            }
        }
        Self {
            differences: differences(a, b),
            operations,
            only_in_a: only_in(a, b),
            only_in_b: only_in(b, a),
        }
    }
}

impl Figure {
    fn new(name: &'static str, a: f64, b: f64) -> Self {
        let ratio = (a > 0.0).then(|| (b / a * 1000.0).round() / 1000.0);
        Self { name, a, b, ratio }
    }
}

fn figures(a: &Operation, b: &Operation) -> Vec<Figure> {
    let (own, other) = (&a.latency_microseconds, &b.latency_microseconds);
    let micros = |name, a: u64, b: u64| Figure::new(name, a as f64, b as f64);
    let mut figures = vec![
        Figure::new("rate_per_second", a.rate_per_second, b.rate_per_second),
        Figure::new("failed", a.failed as f64, b.failed as f64),
    ];
    // Omit the latency figures if the operation never succeeded in one of the runs.
    if a.successful == 0 || b.successful == 0 {
        return figures;
    }
    figures.extend([
        Figure::new("mean_microseconds", own.mean, other.mean),
        micros("median_microseconds", own.median, other.median),
        micros("p95_microseconds", own.p95, other.p95),
        micros("p99_microseconds", own.p99, other.p99),
        micros("p99_9_microseconds", own.p99_9, other.p99_9),
        micros("max_microseconds", own.max, other.max),
    ]);
    figures
}

fn differences(a: &Report, b: &Report) -> Vec<Difference> {
    let (of_a, mut of_b) = (conditions(a), conditions(b));
    let mut found = Vec::new();
    for (what, a) in of_a {
        let b = of_b.remove(&what).unwrap_or_default();
        if a != b {
            found.push(Difference { what, a, b });
        }
    }
    found.extend(of_b.into_iter().map(|(what, b)| Difference {
        what,
        a: String::new(),
        b,
    }));
    found
}

/// Returns the settings and machine properties that should match for a fair comparison, keyed by
/// name.
fn conditions(report: &Report) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut put = |name: String, value: String| drop(all.insert(name, value));
    for (part, value) in [
        ("machine", serde_json::to_value(&report.machine)),
        ("settings", serde_json::to_value(&report.settings)),
    ] {
        // Ignore serialization errors, which cannot occur for these plain structs.
        for (name, value) in value
            .iter()
            .filter_map(serde_json::Value::as_object)
            .flatten()
        {
            put(format!("{part} {name}"), plain(value));
        }
    }
    put("host version".into(), report.host_version.clone());
    put("nodes".into(), report.nodes.len().to_string());
    for operation in &report.operations {
        put(
            format!("operation {}", operation.name),
            format!("{} times {}", operation.weight, operation.command),
        );
    }
    let faults: Vec<&str> = report
        .marks
        .iter()
        .map(|mark| mark.label.as_str())
        .collect();
    put("faults".into(), faults.join(", "));
    if let Some(cluster) = &report.cluster {
        put("ring size".into(), cluster.ring_size.to_string());
        put("storage".into(), cluster.storage.to_string());
        for service in &cluster.services {
            let digest = service.digest.get(..12).unwrap_or_default();
            let text = format!(
                "{} sha256 {digest} n={} r={} w={}",
                service.version, service.n, service.r, service.w
            );
            put(format!("service {}", service.name), text);
        }
    }
    all
}

fn plain(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::sample;
    use super::*;

    #[test]
    fn benchmark_comparison_reports_metric_ratios_and_differing_settings() {
        let (a, mut b) = (sample(2), sample(4));
        b.operations[0].rate_per_second = 150.0;
        b.operations[2].name = "got".into();
        let comparison = Comparison::new(&a, &b);
        let names: Vec<&str> = comparison
            .operations
            .iter()
            .map(|pair| pair.name.as_str())
            .collect();
        assert_eq!(names, ["all", "put", "get-own-puts"]);
        let rate = Figure {
            name: "rate_per_second",
            a: 100.0,
            b: 150.0,
            ratio: Some(1.5),
        };
        assert_eq!(comparison.operations[1].figures[0], rate);
        // There is no ratio if the baseline is 0.
        assert_eq!(comparison.operations[1].figures[1].ratio, None);
        let names = |pair: &Pair| pair.figures.iter().map(|figure| figure.name).collect();
        let (put, own): (Vec<_>, Vec<_>) = (
            names(&comparison.operations[1]),
            names(&comparison.operations[2]),
        );
        assert!(put.contains(&"p99_microseconds"), "{put:?}");
        assert_eq!(own, ["rate_per_second", "failed"]);
        assert_eq!(
            (comparison.only_in_a, comparison.only_in_b),
            (vec!["get".to_owned()], vec!["got".to_owned()])
        );
        let workers = Difference {
            what: "settings workers".into(),
            a: "2".into(),
            b: "4".into(),
        };
        assert!(
            comparison.differences.contains(&workers),
            "{:?}",
            comparison.differences
        );
        assert!(Comparison::new(&a, &a).differences.is_empty());
    }
}
