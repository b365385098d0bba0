//! Tests that simulations are deterministic: the same seed gives the same run. Each run needs its
//! own process, because the order in which tokio drops a crashed node's tasks depends on how many
//! tasks the process has spawned before.

use std::process::Command;

use crate::node::Served;
use crate::{is_soak, number, storm, strong};

/// The seeds that are run twice and compared. The first two resize the ring, which would expose any
/// nondeterminism from work on another thread.
const SEEDS: [u64; 5] = [1004, 1006, 1007, 1008, 1009];
/// This seed runs transactions in place of a storm.
const OF_TRANSACTIONS: u64 = 2;
/// The environment variable that passes a seed to a child process. If it is set, the test only
/// prints that seed's trace.
const SEED: &str = "SIM_PRINT";

fn in_a_process(seed: u64) -> Vec<String> {
    let test = "same::simulation_with_the_same_seed_produces_the_same_trace";
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(SEED, seed.to_string())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    let lines = text.lines().filter(|line| !line.starts_with("test "));
    lines.map(str::to_owned).collect()
}

#[test]
fn simulation_with_the_same_seed_produces_the_same_trace() {
    if number(SEED, 0) == OF_TRANSACTIONS {
        strong::run(OF_TRANSACTIONS, &strong::served(&["vault", "teller"]), true);
        return;
    }
    if std::env::var_os(SEED).is_some() {
        let report = storm::run(number(SEED, 0), &Served::default());
        println!("{}", report.trace.join("\n"));
        return;
    }
    assert_eq!(in_a_process(OF_TRANSACTIONS), in_a_process(OF_TRANSACTIONS));
    let count = if is_soak() { SEEDS.len() } else { 2 };
    for seed in SEEDS.into_iter().take(count) {
        let (one, other) = (in_a_process(seed), in_a_process(seed));
        assert!(one.len() > 1000, "{one:?}");
        for (at, (one, other)) in one.iter().zip(&other).enumerate() {
            assert_eq!(one, other, "seed {seed}, line {at}");
        }
        assert_eq!(one.len(), other.len(), "seed {seed}");
    }
}
