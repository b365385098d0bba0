//! The command line of the benchmark runner.

use clap::Parser;

fn main() {
    benchmarks::Bench::parse().run();
}
