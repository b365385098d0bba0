//! Tests that two simulation runs with the same seed are identical. Each run has its own process,
//! because tokio drops a crashed node's tasks in an order that depends on how many tasks the
//! process has spawned.

use std::process::Command;

use crate::{number, storm};

/// Number of faults and operator actions in one run. It is lower than in the other tests, since
/// each seed runs twice.
const ROUNDS: usize = 25;

/// The environment variable that makes a child process of this test print the trace of one seed.
const SEED: &str = "SIM_PRINT";

fn in_a_process(seed: u64) -> Vec<String> {
    let test = "same::simulation_produces_the_same_trace_for_the_same_seed";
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
fn simulation_produces_the_same_trace_for_the_same_seed() {
    if std::env::var_os(SEED).is_some() {
        let (trace, _) = storm::run(number(SEED, 0), ROUNDS);
        println!("{}", trace.join("\n"));
        return;
    }
    for seed in 1001..=1005 {
        let (one, other) = (in_a_process(seed), in_a_process(seed));
        assert!(one.len() > 100, "{one:?}");
        for (at, (one, other)) in one.iter().zip(&other).enumerate() {
            assert_eq!(one, other, "seed {seed}, line {at}");
        }
        assert_eq!(one.len(), other.len(), "seed {seed}");
    }
}
