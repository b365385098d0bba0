//! Runs `host bench` in the background, to generate load whose replies are verified or whose
//! requests are sent on a fixed schedule.

use serde_json::Value;
use tests::Node;

use crate::row::median;
use crate::system::Process;

/// The length of the windows in which a probe counts.
const WINDOW_MS: f64 = 100.0;

pub(crate) struct Probe(Process);

/// The failure count, throughput and latencies that a probe's clients measured.
pub(crate) struct Seen {
    pub(crate) failed: f64,
    /// This field and the following ones describe only the workload's first operation.
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) slowest_ms: f64,
    /// The successes and the p99 in milliseconds of each window but the last, which also has the
    /// replies that came after the load had stopped.
    windows: Vec<(f64, f64)>,
}

impl Seen {
    /// The successes per second in the second half of the run, and the median of its windows' p99.
    pub(crate) fn steady(&self) -> (f64, f64) {
        let windows = &self.windows[self.windows.len() / 2..];
        let (successes, p99): (Vec<_>, Vec<_>) = windows.iter().copied().unzip();
        let seconds = WINDOW_MS / 1e3 * successes.len() as f64;
        (successes.iter().sum::<f64>() / seconds, median(p99))
    }
}

impl Probe {
    /// Starts `host bench run` against `nodes`, and waits for its first progress line. `command` is
    /// the template for `--command`; pass `None` if `flags` select a workload.
    pub(crate) fn start(nodes: &[Node], command: Option<&str>, flags: &str) -> Probe {
        let mut bench = tests::command();
        bench.args(["--endpoint", &format!("http://{}", nodes[0].http)]);
        bench.args("bench run --duration 1h --out report".split(' '));
        bench.arg(format!("--window={WINDOW_MS}ms"));
        bench.args(nodes.iter().map(|node| format!("--node={}", node.resp)));
        bench
            .args(command.map(|command| format!("--command={command}")))
            .args(flags.split(' '));
        let mut process = Process::start(&mut bench);
        let is_progress = |line: &str| {
            line.trim()
                .split("s ")
                .next()
                .is_some_and(|time| time.parse::<f64>().is_ok())
        };
        process.await_log(|log| log.lines().any(is_progress));
        Probe(process)
    }

    /// Runs `action`, then stops the load and returns its results. A wrong reply fails the run.
    pub(crate) fn during(mut self, action: impl FnOnce()) -> Seen {
        action();
        tests::signal("INT", &self.0.pid().to_string());
        self.0.finish();
        let report: Value =
            serde_json::from_str(&self.0.read("report/report.json")).expect("a report");
        let number = |path: &str| {
            report
                .pointer(path)
                .and_then(Value::as_f64)
                .expect("a figure")
        };
        let latency = |name| number(&format!("/operations/0/latency_microseconds/{name}")) / 1e3;
        let windows = report["operations"][0]["windows"].as_array();
        let windows = (0..windows.map_or(0, Vec::len).saturating_sub(1)).map(|nth| {
            let of_window = |name| number(&format!("/operations/0/windows/{nth}/{name}"));
            (
                of_window("successful"),
                of_window("latency_microseconds/p99") / 1e3,
            )
        });
        Seen {
            windows: windows.collect(),
            failed: number("/failed"),
            per_second: number("/operations/0/rate_per_second"),
            p50_ms: latency("median"),
            p99_ms: latency("p99"),
            slowest_ms: latency("max"),
        }
    }
}
