use std::time::Duration;

use super::super::client::NodeFacts;
use super::super::faults::Mark;
use super::super::windows::{Failures, Windows};
use super::super::workload::Workload;
use super::super::{graphs, markdown};
use super::*;

pub(crate) fn settings(workers: u16) -> Settings {
    Settings {
        workload: Workload::named("rkv").unwrap(),
        nodes: Vec::new(),
        dialer: crate::Dialer::default(),
        workers,
        threads: 1,
        pipeline: 1,
        first_key: 0,
        keys: 100_000,
        zipf: None,
        value_bytes: 100,
        rate: None,
        duration: Duration::from_secs(3),
        window: Duration::from_secs(1),
        timeout: Duration::from_secs(10),
        seed: 1,
        faults: Vec::new(),
    }
}

/// Builds a sample report of a three-second run. Its puts take 100 µs or 1 ms, its one get takes 2
/// s, and all its `get-own-puts` operations fail as `missing`.
pub(crate) fn sample(workers: u16) -> Report {
    let second = Duration::from_secs(1);
    let mut windows = Windows::new(vec![Cell::empty().unwrap(); 3], second, 3 * second);
    let mut failures = Failures::default();
    let mut closed = Vec::new();
    for number in 0..3_u32 {
        (0..99).for_each(|_| windows.succeed(0, Duration::from_micros(100)));
        windows.succeed(0, Duration::from_millis(1));
        windows.fail(1);
        failures.add(1, "missing", || "key 7: 3 was acknowledged | nil".into());
        if number == 1 {
            windows.succeed(2, 2 * second);
        }
        closed.extend(windows.next(second * (number + 1)));
    }
    closed.push(windows.end(3 * second));
    let mut operations = vec![Measured::new(Cell::empty().unwrap()); 3];
    for window in &closed {
        for (operation, cell) in operations.iter_mut().zip(&window.cells) {
            operation.add(window, cell);
        }
    }
    let outcome = Outcome {
        nodes: vec![NodeFacts {
            address: "127.0.0.1:7379".parse().unwrap(),
            name: Some("a@x".into()),
            version: None,
            process_id: None,
        }],
        filled: None,
        operations,
        elapsed: 3 * second,
        failures,
        not_sent: 5,
        connections_lost: 0,
        marks: vec![Mark {
            at: second,
            label: "kill b".into(),
            error: None,
            command: None,
        }],
        interrupted: true,
    };
    Report::new(
        &settings(workers),
        outcome,
        None,
        std::time::SystemTime::UNIX_EPOCH,
    )
}

#[test]
fn report_totals_equal_the_sum_over_all_sampling_windows() {
    let report = sample(2);
    assert_eq!(
        (report.successful, report.failed, report.lies()),
        (301, 3, 3)
    );
    assert_eq!(
        (report.elapsed_seconds, report.rate_per_second),
        (3.0, 100.3)
    );
    let put = &report.operations[0];
    assert_eq!(
        (
            put.name.as_str(),
            put.successful,
            put.rate_per_second,
            put.windows.len()
        ),
        ("put", 300, 100.0, 3)
    );
    let times = put.latency_microseconds;
    assert_eq!(
        (
            times.min,
            times.median,
            times.p95,
            times.p99,
            times.p99_9,
            times.max
        ),
        (100, 100, 100, 100, 1000, 1000)
    );
    assert!((times.mean - 109.0).abs() < 0.11, "{}", times.mean);
    assert_eq!(
        put.percentiles
            .last()
            .map(|(percentile, micros)| (*percentile, *micros)),
        Some((100.0, 1000))
    );
    // A window without a successful reply has no latency.
    assert_eq!(
        report.operations[2].windows[0].latency_microseconds,
        Latency::default()
    );
    assert_eq!(report.operations[1].windows[2].failed, 1);
    assert_eq!(
        report.title(),
        "rkv: 2 workers, closed loop, 100 000 keys, 100 B values, 1 node"
    );
}

#[test]
fn benchmark_report_round_trips_through_json_and_a_newer_format_is_rejected() {
    let text = serde_json::to_string(&sample(2)).unwrap();
    let again = Report::parse(&text).unwrap();
    assert_eq!(serde_json::to_string(&again).unwrap(), text);
    let newer = text.replacen("\"format\":1", "\"format\":2", 1);
    assert!(Report::parse(&newer).is_err_and(|why| why.contains("format is 2")));
    assert!(Report::parse("{}").is_err() && Report::parse("no").is_err());
}

#[test]
fn markdown_report_lists_failures_injected_faults_and_unsent_operations() {
    let page = markdown(&sample(2));
    for words in [
        "| put | 100 | 0 | 100 µs | 109 µs | 100 µs | 100 µs | 100 µs | 1.00 ms | 1.00 ms |",
        "| get-own-puts | 0 | 3 | - | - | - | - | - | - | - |",
        "| get-own-puts | missing | 3 | key 7: 3 was acknowledged \\| nil |",
        "after 1.0 s: kill b",
        "**The requested rate was not reached**: 5 operations",
        "301 in 3.0 s, ended early:",
        "- a@x at 127.0.0.1:7379, version unknown",
        "![Throughput over time](throughput.svg)",
    ] {
        assert!(page.contains(words), "{words}: {page}");
    }
}

#[test]
fn benchmark_graphs_label_every_series_and_injected_fault() {
    let pictures = graphs::of_report(&sample(2));
    // Each series has an entry in the legend, and a curve if it has values.
    let lines = |svg: &str| svg.matches("stroke-width=\"3\" points").count();
    let curves = |(_, svg): &(_, String)| svg.matches("stroke-width=\"2\" points").count();
    assert_eq!(pictures.iter().map(curves).collect::<Vec<_>>(), [8, 10, 2]);
    let expected: [(&str, usize, &[&str]); 3] = [
        (
            "throughput.svg",
            8,
            &[
                "successful",
                "failures per second",
                "all",
                "put",
                "get-own-puts",
                "get",
                "failed",
                "kill b",
                "operations per second",
                "seconds since the run started",
            ],
        ),
        (
            "latency.svg",
            15,
            &[
                "p50", "p95", "p99", "p99.9", "max", "kill b", "100 µs", "10 ms", "1 s",
            ],
        ),
        (
            "percentiles.svg",
            3,
            &["put", "get", "50%", "99%", "percentile", "latency"],
        ),
    ];
    for ((name, svg), (file, count, words)) in pictures.iter().zip(expected) {
        assert_eq!((*name, lines(svg)), (file, count));
        for word in words {
            assert!(svg.contains(&format!(">{word}</text>")), "{name}: {word}");
        }
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{name}");
    }
}

#[test]
fn benchmark_without_any_replies_produces_valid_graphs() {
    let mut report = sample(2);
    report.operations.iter_mut().for_each(|operation| {
        operation.windows.clear();
        operation.percentiles.clear();
        operation.successful = 0;
    });
    report.elapsed_seconds = 0.0;
    for (name, svg) in graphs::of_report(&report) {
        assert!(!svg.contains("NaN") && svg.ends_with("</svg>\n"), "{name}");
    }
}

#[test]
fn benchmark_report_escapes_markup_from_users_and_servers() {
    let mut report = sample(2);
    report.marks[0].label = "echo `date` <b>\n# *now*".into();
    report.failures[0].first = "ERR <b> a\\|b".into();
    report.operations[0].command = "SET `k`".into();
    let page = markdown(&report);
    for expected in [
        r"echo \`date\` &lt;b&gt; # \*now\*",
        r"| ERR &lt;b&gt; a\\\|b |",
        "`` SET `k` ``",
    ] {
        assert!(
            page.contains(expected),
            "the report page does not contain {expected}: {page}"
        );
    }
}

#[test]
fn lost_connection_is_labelled_disconnected_in_markdown() {
    let mut report = sample(2);
    report.failures[0].kind = "lost".into();
    let page = markdown(&report);
    assert!(
        page.contains("| get-own-puts | disconnected | 3 |"),
        "{page}"
    );
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["failures"][0]["kind"], "lost");
}
