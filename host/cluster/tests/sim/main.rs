//! Runs the real control plane on a simulated network. Under any fault the cluster map's invariants
//! must hold, and the cluster must converge afterwards.
//!
//! `board` checks the invariants after every step, and `world` defines convergence. Each run is
//! determined by its seed: `SIM_SEEDS` sets the number of seeds and `SIM_FROM` the first. Seeds
//! that once failed are in `seeds.txt`, and run first unless `SIM_FROM` is set.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a test ends where it fails"
)]

mod board;
mod disks;
mod features;
mod latency;
mod moments;
mod node;
mod recoveries;
mod restores;
mod same;
mod scenarios;
mod silence;
mod storm;
mod vnodes;
mod world;

/// Reads a number from an environment variable, or returns `otherwise` if the variable is not set.
fn number(variable: &str, otherwise: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}
