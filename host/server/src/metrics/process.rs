//! The standard `process_*` metrics that Prometheus client libraries export. Metrics read from
//! `/proc` are omitted on systems without it.

use std::fmt;
use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rustix::time::{ClockId, clock_gettime};

use super::family::Exposition;

/// The metrics read from `/proc/self/status`: the line's prefix, a unit conversion factor, the
/// metric name and the help text.
const STATUS: [(&str, i64, &str, &str); 3] = [
    ("VmRSS:", 1024, "resident_memory_bytes", "Resident memory"),
    ("VmSize:", 1024, "virtual_memory_bytes", "Virtual memory"),
    ("Threads:", 1, "threads", "Number of OS threads"),
];

#[derive(Debug)]
pub(super) struct Process {
    /// Start time of the node, in milliseconds since the Unix epoch.
    pub(super) started_ms: u64,
}

impl Collector for Process {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Exposition(encoder);
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let seconds = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        let help = "User and system CPU time";
        out.counter("cpu_seconds", help, seconds)?;
        let (help, seconds) = ("Unix time of the node's start", self.started_ms / 1000);
        out.gauge("start_time_seconds", help, seconds)?;
        if let Ok((soft, _)) = rlimit::Resource::NOFILE.get() {
            out.gauge("max_fds", "Limit of open files", soft)?;
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            out.gauge("open_fds", "Open files", files.count())?;
        }
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        for (label, factor, name, help) in STATUS {
            let line = status.lines().find_map(|line| line.strip_prefix(label));
            let number = line.and_then(|line| line.split_whitespace().next());
            if let Some(Ok(number)) = number.map(str::parse::<i64>) {
                out.gauge(name, help, number.saturating_mul(factor))?;
            }
        }
        Ok(())
    }
}
