//! Injects random faults under client load (a *storm*), and checks the result.

use std::collections::BTreeMap;
use std::time::Duration;

use tests::dice::Dice;
use tests::nemesis::{Limits, Schedule};
use tests::workload::Plan;

use crate::client::lossless_plans;
use crate::end::{RunReport, end};
use crate::node::{NODES, RING, Served};
use crate::number;
use crate::world::World;

/// The default number of seeds.
const SEEDS: u64 = 2;
/// How long faults are injected, in milliseconds.
const STORM_MS: u64 = 20_000;
/// The time allowed for a pending resize to finish after the last fault is healed.
const RESIZE_WITHIN: Duration = Duration::from_secs(60);

fn limits(dice: &mut Dice) -> Limits {
    Limits {
        length_ms: STORM_MS,
        gap_ms: 200..=1_500,
        lasts_ms: 300..=6_000,
        down_max: 1 + u32::from(dice.percent(40)),
        ..Limits::new(NODES.len() as u32)
    }
}

/// The ring resizes of a run, each as a time and a new ring size. Half of the runs resize the ring.
/// Half of those later request the original size again, which cancels the first resize or starts a
/// second one.
fn rings(seed: u64) -> Vec<(u64, u16)> {
    let mut dice = Dice::of(seed, 2);
    let mut rings = Vec::new();
    if dice.percent(50) {
        let at_ms = dice.within(&(0..=STORM_MS / 2));
        rings.push((at_ms, [RING / 2, RING * 2][dice.index(2)]));
        if dice.percent(50) {
            rings.push((at_ms + dice.within(&(100..=STORM_MS / 3)), RING));
        }
    }
    rings
}

fn until(world: &World, begun: Duration, at_ms: u64) -> Duration {
    (begun + Duration::from_millis(at_ms)).saturating_sub(world.sim.elapsed())
}

/// Runs and checks one seed.
pub(crate) fn run(seed: u64, served: &Served) -> RunReport {
    let (mut world, faults) = run_faults(
        seed,
        &served.for_storm(seed),
        &lossless_plans(),
        rings(seed),
    );
    world.until(
        "the desired ring size",
        RESIZE_WITHIN,
        World::has_desired_ring,
    );
    let healed = world.sim.elapsed();
    let mut report = end(world, healed);
    report.counts.insert("faults".into(), faults);
    report
}

/// Runs a cluster through random faults and the given resizes under client load. Returns the
/// cluster and the number of faults.
pub(crate) fn run_faults(
    seed: u64,
    served: &Served,
    plans: &[Plan],
    rings: Vec<(u64, u16)>,
) -> (World, u64) {
    let mut dice = Dice::new(seed);
    let schedule = Schedule::new(seed, &limits(&mut dice));
    let mut world = World::formed(seed, served, &NODES);
    world.start_clients(plans);
    world.run_for(Duration::from_millis(500));
    let begun = world.sim.elapsed();
    let mut rings = rings.into_iter().peekable();
    for step in &schedule.steps {
        while let Some((at_ms, ring)) = rings.next_if(|(at_ms, _)| *at_ms <= step.at_ms) {
            world.run_for(until(&world, begun, at_ms));
            world.set_ring_size(ring);
        }
        world.run_for(until(&world, begun, step.at_ms));
        world.inject(step.fault, dice.percent(50));
    }
    (world, schedule.faults() as u64)
}

#[test]
fn random_faults_lose_no_acknowledged_write_and_replicas_converge() {
    let first = number("SIM_FROM", 1);
    run_seeds(&Vec::from_iter(first..first + number("SIM_SEEDS", SEEDS)));
}

#[test]
fn seeds_that_once_failed_lose_no_acknowledged_write_and_replicas_converge() {
    let seed = |line: &str| line.split_whitespace().next()?.parse().ok();
    let seeds = include_str!("seeds.txt").lines().filter_map(seed);
    run_seeds(&Vec::from_iter(seeds));
}

fn run_seeds(seeds: &[u64]) {
    let served = Served::default();
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for seed in seeds {
        let begun = std::time::Instant::now();
        let report = run(*seed, &served);
        println!("seed {seed}: {:.1} s", begun.elapsed().as_secs_f64());
        for (what, count) in report.counts {
            *counts.entry(what).or_default() += count;
        }
    }
    println!("{} seeds: {counts:#?}", seeds.len());
}
