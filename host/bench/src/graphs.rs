//! The graphs of a report: throughput and latency over time, and latency by percentile.

use plotters::style::RGBColor;

use super::plot::scale::{Axis, log, nines, nines_of};
use super::plot::{Panel, Series, picture};
use super::report::{Latency, Operation, Report, Row, per_second};

/// A colour-blind-safe palette (Okabe and Ito 2008), assigned to operations in order.
const COLOURS: [RGBColor; 7] = [
    RGBColor(0x00, 0x72, 0xb2),
    RGBColor(0xd5, 0x5e, 0x00),
    RGBColor(0x00, 0x9e, 0x73),
    RGBColor(0xcc, 0x79, 0xa7),
    RGBColor(0x56, 0xb4, 0xe9),
    RGBColor(0xe6, 0x9f, 0x00),
    RGBColor(0x7a, 0x6a, 0x00),
];
const ALL: RGBColor = RGBColor(0x44, 0x44, 0x44);

/// One line of the latency graph: its label, its colour, and a function that selects its
/// percentile.
type Line = (&'static str, RGBColor, fn(&Latency) -> u64);
const LATENCIES: [Line; 5] = [
    ("p50", RGBColor(0x74, 0xb3, 0xd8), |latency| latency.median),
    ("p95", RGBColor(0x2f, 0x86, 0xc0), |latency| latency.p95),
    ("p99", RGBColor(0x0b, 0x4f, 0x94), |latency| latency.p99),
    ("p99.9", RGBColor(0xe0, 0x82, 0x14), |latency| latency.p99_9),
    ("max", RGBColor(0xb2, 0x18, 0x2b), |latency| latency.max),
];

/// Returns the file name and SVG of each graph of a report.
pub fn of_report(report: &Report) -> Vec<(&'static str, String)> {
    let (title, end) = (report.title(), report.elapsed_seconds);
    let marks: Vec<(f64, String)> = report
        .marks
        .iter()
        .map(|mark| (mark.at_seconds, mark.label.clone()))
        .collect();
    let all: Vec<(&str, &[Row])> = report
        .operations
        .iter()
        .map(|operation| (operation.name.as_str(), operation.windows.as_slice()))
        .collect();
    let throughput = picture(
        "Throughput over time",
        &title,
        &throughput(&all, end, &marks),
    );
    let latency = picture("Latency over time", &title, &latencies(&all, end, &marks));
    let percentiles = picture(
        "Latency by percentile",
        &title,
        &[percentiles(&report.operations)],
    );
    vec![
        ("throughput.svg", throughput),
        ("latency.svg", latency),
        ("percentiles.svg", percentiles),
    ]
}

/// Returns the throughput and latency graphs for the CSV rows of one operation.
pub fn of_rows(name: &str, rows: &[Row]) -> Vec<(&'static str, String)> {
    let end = rows.last().map_or(0.0, |row| row.elapsed_seconds);
    let all = [(name, rows)];
    vec![
        (
            "throughput.svg",
            picture("Throughput over time", name, &throughput(&all, end, &[])),
        ),
        (
            "latency.svg",
            picture("Latency over time", name, &latencies(&all, end, &[])),
        ),
    ]
}

/// The result of offering one fixed rate of commands.
#[doc(hidden)]
pub struct LoadStep {
    /// The offered commands per second.
    pub offered: f64,
    /// The successful commands per second.
    pub goodput: f64,
    /// The 99th percentile of the latency of the successful commands, in milliseconds.
    pub p99_ms: f64,
}

/// Returns an SVG of goodput and latency against the offered load.
#[doc(hidden)]
pub fn of_offered_load(steps: &[LoadStep]) -> String {
    let points = Vec::from_iter(
        steps
            .iter()
            .map(|one| [one.offered, one.goodput, one.p99_ms]),
    );
    of_rates(
        "Goodput and latency by offered load",
        "offered commands per second",
        &points,
    )
}

/// Returns an SVG of goodput and latency. A point is a position on the x axis, the successes per
/// second there, and their p99 in milliseconds.
#[doc(hidden)]
pub fn of_rates(title: &str, x_label: &str, points: &[[f64; 3]]) -> String {
    type Pick = fn(&[f64; 3]) -> f64;
    let largest = |pick: Pick| points.iter().map(pick).fold(0.0, f64::max);
    let panel = |name: &str, unit: &str, pick: Pick| Panel {
        title: String::new(),
        x: Axis::from_zero(x_label, largest(|[x, ..]| *x)),
        y: Axis::from_zero(unit, largest(pick)),
        series: vec![Series {
            name: name.into(),
            colour: ALL,
            points: Vec::from_iter(points.iter().map(|one| (one[0], Some(pick(one))))),
        }],
        marks: Vec::new(),
    };
    let panels = [
        panel("goodput", "successes per second", |[_, rate, _]| *rate),
        panel("p99", "milliseconds", |[.., p99]| *p99),
    ];
    picture(title, "", &panels)
}

/// Plots operations per second. Failures get their own panel, since a few would be invisible on the
/// same scale.
fn throughput(all: &[(&str, &[Row])], end: f64, marks: &[(f64, String)]) -> Vec<Panel> {
    let panel = |title: &str, label: &str, pick: fn(&Row) -> u64| {
        let mut series: Vec<Series> = Vec::new();
        if let ([_, _, ..], Some((_, first))) = (all, all.first()) {
            let rows = |number: usize| all.iter().filter_map(move |(_, rows)| rows.get(number));
            let sum = |number: usize| {
                rows(number)
                    .map(|row| per_second(pick(row), row))
                    .sum::<f64>()
            };
            let points = first
                .iter()
                .enumerate()
                .map(|(number, row)| (row.elapsed_seconds, Some(sum(number))));
            series.push(Series {
                name: "all".into(),
                colour: ALL,
                points: points.collect(),
            });
        }
        for ((name, rows), colour) in all.iter().zip(COLOURS.iter().cycle()) {
            let points = rows
                .iter()
                .map(|row| (row.elapsed_seconds, Some(per_second(pick(row), row))));
            series.push(Series {
                name: (*name).into(),
                colour: *colour,
                points: points.collect(),
            });
        }
        let values = series
            .iter()
            .flat_map(|series| &series.points)
            .filter_map(|(_, value)| *value);
        let y = Axis::from_zero(label, values.fold(0.0, f64::max));
        Panel {
            title: title.into(),
            x: Axis::seconds(end),
            y,
            series,
            marks: marks.to_vec(),
        }
    };
    let failed = all
        .iter()
        .any(|(_, rows)| rows.iter().any(|row| row.failed > 0));
    let title = if failed { "successful" } else { "" };
    let mut panels = vec![panel(title, "operations per second", |row| row.successful)];
    if failed {
        panels.push(panel("failed", "failures per second", |row| row.failed));
    }
    panels
}

fn latencies(all: &[(&str, &[Row])], end: f64, marks: &[(f64, String)]) -> Vec<Panel> {
    let rows = all.iter().flat_map(|(_, rows)| *rows);
    let rows = rows.filter(|row| row.successful > 0);
    // All panels share one y axis, so that they can be compared.
    let y = latency_axis(rows.map(|row| row.latency_microseconds), |one| one.median);
    let panel = |(name, rows): &(&str, &[Row])| {
        let line = |(title, colour, pick): &Line| {
            let value = |row: &Row| {
                (row.successful > 0).then(|| log(pick(&row.latency_microseconds) as f64))
            };
            let points = rows.iter().map(|row| (row.elapsed_seconds, value(row)));
            Series {
                name: (*title).into(),
                colour: *colour,
                points: points.collect(),
            }
        };
        let mut series: Vec<Series> = LATENCIES.iter().map(line).collect();
        // Order the legend as the lines appear in the graph, with the highest latency first.
        series.reverse();
        Panel {
            title: (*name).into(),
            x: Axis::seconds(end),
            y: y.clone(),
            series,
            marks: marks.to_vec(),
        }
    };
    all.iter().map(panel).collect()
}

fn percentiles(operations: &[Operation]) -> Panel {
    let some = operations.iter().filter(|one| one.successful > 0);
    let most = some.clone().map(|one| one.successful).max().unwrap_or(1);
    let line = |(operation, colour): (&Operation, &RGBColor)| {
        let end = nines_of(operation.successful);
        let point = |(percentile, micros): &(f64, u64)| {
            (nines(*percentile).min(end), Some(log(*micros as f64)))
        };
        Series {
            name: operation.name.clone(),
            colour: *colour,
            points: operation.percentiles.iter().map(point).collect(),
        }
    };
    Panel {
        title: String::new(),
        x: Axis::percentiles(most),
        y: latency_axis(some.map(|one| one.latency_microseconds), |one| one.min),
        series: operations
            .iter()
            .zip(COLOURS.iter().cycle())
            .map(line)
            .collect(),
        marks: Vec::new(),
    }
}

/// An axis from the smallest `low` figure of these latencies to their maximum.
fn latency_axis(all: impl Iterator<Item = Latency> + Clone, low: fn(Latency) -> u64) -> Axis {
    let smallest = all.clone().map(low).min().unwrap_or(1);
    let largest = all.map(|one| one.max).max().unwrap_or(1);
    Axis::latency(smallest as f64, largest as f64)
}
