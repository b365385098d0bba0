//! The clap definitions of `host bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use vnode_bench::Fault;

/// Subcommands of `host bench`.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Generate load and write a report with graphs; exit 1 if a reply was incorrect
    Run(BenchRun),
    /// Compare two reports
    Compare {
        /// The baseline: a report.json or its folder
        a: PathBuf,
        /// The report to compare with the baseline
        b: PathBuf,
    },
    /// Redraw the graphs of a report
    Plot {
        /// report.json or its folder, or the CSV file of an operation
        file: PathBuf,
        /// Directory for the graphs [default: that of the input file]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
    },
}

/// Arguments of `host bench run`.
#[derive(Args, Debug)]
pub struct BenchRun {
    /// Built-in workload: rkv (10 put, 3 get-own-puts, 2 get), read, write, mixed, counter or scan
    #[arg(long, default_value = "rkv", value_name = "NAME")]
    pub workload: String,
    /// Custom command with {key} and {value} placeholders, such as "SET key:{key} {value}";
    /// repeatable
    #[arg(long, value_name = "TEMPLATE", conflicts_with = "workload")]
    pub command: Vec<String>,
    /// Weights of the operations, by name (put=10,get=2) or in order (10:3:2)
    #[arg(long, value_name = "MIX")]
    pub mix: Option<String>,
    /// Number of client connections
    #[arg(long, default_value = "2", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub workers: u16,
    /// Operations in flight per connection
    #[arg(long, default_value = "1", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub pipeline: u16,
    /// Total operations per second, sent on schedule (open loop) [default: as fast as replies
    /// arrive]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub rate: Option<u64>,
    /// Duration of the run
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = duration)]
    pub duration: Duration,
    /// Sampling interval of the graphs, CSV files and progress lines
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = window)]
    pub window: Duration,
    /// Number of keys, chosen uniformly unless --zipf is given
    #[arg(long, default_value = "100000", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: u64,
    /// Index of the first key; give concurrent runs separate key ranges, or they will report each
    /// other's writes as wrong values
    #[arg(long, default_value = "0", value_name = "N")]
    pub first_key: u64,
    /// Choose keys from a Zipf distribution with this exponent, such as 0.99
    #[arg(long, value_name = "EXPONENT", value_parser = exponent)]
    pub zipf: Option<f64>,
    /// Size of each value
    #[arg(long, default_value = "100B", value_name = "SIZE", value_parser = value_size)]
    pub value: bytesize::ByteSize,
    /// Number of threads that generate load
    #[arg(long, default_value = "1", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// RESP address of a node to send load to; repeatable [default: all members that are up]
    #[arg(long, value_name = "HOST:PORT")]
    pub node: Vec<String>,
    /// Inject a fault at a given time, such as "10s:kill node2"; the actions are kill NODE, stop
    /// NODE, cont NODE and run COMMAND; repeatable
    #[arg(long, value_name = "TIME:ACTION")]
    pub during: Vec<Fault>,
    /// Random seed for the choice of operations and keys
    #[arg(long, default_value = "1", value_name = "N")]
    pub seed: u64,
    /// Directory for the report [default: bench-TIME]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

/// Parses `--duration`, from 100 ms to 7 days.
fn duration(text: &str) -> Result<Duration, String> {
    let duration = super::values::duration(text).map_err(|error| error.to_string())?;
    let sensible = Duration::from_millis(100)..=Duration::from_secs(7 * 86_400);
    match sensible.contains(&duration) {
        true => Ok(duration),
        false => Err("the duration must be from 100ms to 7days".into()),
    }
}

/// Parses `--window`, from 10 ms to 1 h.
fn window(text: &str) -> Result<Duration, String> {
    let window = super::values::duration(text).map_err(|error| error.to_string())?;
    let sensible = Duration::from_millis(10)..=Duration::from_secs(3600);
    match sensible.contains(&window) {
        true => Ok(window),
        false => Err("the window must be from 10ms to 1h".into()),
    }
}

/// Parses the exponent of a Zipf distribution.
fn exponent(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(exponent) if (0.0..=10.0).contains(&exponent) => Ok(exponent),
        _ => Err("the exponent must be a number from 0 to 10".into()),
    }
}

/// Parses `--value`, up to the largest size that a node can be configured to accept.
fn value_size(text: &str) -> Result<bytesize::ByteSize, String> {
    let size: bytesize::ByteSize = text.parse()?;
    match size.as_u64() <= 64 << 20 {
        true => Ok(size),
        false => Err("the value size must be at most 64MiB".into()),
    }
}
