//! Simulations of whole nodes on a simulated network, with the real control plane, data plane and
//! guests.
//!
//! Under any fault, no acknowledged write may be lost, no command may run twice, and replicas must
//! converge. Each run is a function of its seed: `SIM_SEEDS` sets the number of seeds and
//! `SIM_FROM` the first. A separate test runs the regression seeds in `seeds.txt`.
//! `SIM_LOG=vnode_runtime=debug` shows the nodes' logs.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a test fails by panicking"
)]

mod board;
mod book;
mod client;
mod copies;
mod couriers;
mod coverage;
mod damage;
mod deaths;
mod deploys;
mod disk;
mod end;
mod failpoints;
mod judge;
mod links;
mod node;
mod promises;
mod queues;
mod same;
mod scale;
mod storm;
mod strong;
mod syncs;
mod transactions;
mod world;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Prepares the process for simulations, and shows the nodes' log if `SIM_LOG` is set.
fn init() {
    vnode_cluster::simulation::enter();
    if let Ok(filter) = std::env::var("SIM_LOG") {
        let log = tracing_subscriber::fmt().with_env_filter(filter);
        // Ignore the error: another test in this process may already have installed the subscriber.
        drop(log.with_timer(SimulatedTime).with_ansi(false).try_init());
    }
}

/// Milliseconds since the beginning of a run.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        write!(writer, "{}", now.as_millis())
    }
}

/// Whether to run every case instead of a subset. True if `SIM_SEEDS` is set, as it is by
/// `make soak`.
fn is_soak() -> bool {
    std::env::var_os("SIM_SEEDS").is_some()
}

/// Runs the seeds that the environment selects, or the first `default_count`, on all cores.
fn for_each_seed(default_count: u64, run: impl Fn(u64) + Sync) {
    let first = number("SIM_FROM", 1);
    let (next, end) = (
        AtomicU64::new(first),
        first + number("SIM_SEEDS", default_count),
    );
    let take = || Some(next.fetch_add(1, Relaxed)).filter(|seed| *seed < end);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| std::iter::from_fn(take).for_each(&run));
        }
    });
}

/// Parses an environment variable as a number. Returns `otherwise` if it is unset or invalid.
fn number(variable: &str, otherwise: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}
