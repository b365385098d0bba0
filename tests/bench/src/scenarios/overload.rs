//! Measures goodput and latency as the offered load rises to ten times what a node can do.

use std::cell::RefCell;
use std::thread::sleep;

use vnode_bench::graphs::{LoadStep, of_offered_load};

use crate::Bench;
use crate::nodes::{Build, Hosts, Nodes};
use crate::probe::{Probe, Seen};

/// A command of one or two milliseconds, so that the load generator can offer ten times too many.
const WORK: &str = "WORK key:{key} 1000000";
/// The offered loads, in percent of the saturation rate.
const PERCENTS: [u32; 7] = [50, 80, 100, 150, 200, 500, 1000];

/// Offers a fixed rate for long enough that the queues fill.
fn offer(bench: &Bench, nodes: &Nodes, per_second: f64) -> Seen {
    let flags = format!("--workers 512 --pipeline 100 --keys 10000 --rate {per_second:.0}");
    Probe::start(nodes, Some(WORK), &flags).during(|| sleep(bench.wait(6)))
}

pub(super) fn run(bench: &Bench) {
    if !bench.selects("offered load") {
        return;
    }
    let hosts = Hosts::new(|build| build.start(1, &["hostile"], "--n 1 --storage memory"));
    let load = bench.load(1, 10_000);
    let saturation = load.measure(hosts.of(bench.build()).resp(WORK))[0].1;
    println!("saturation: {saturation:.0} per second");
    let steps = RefCell::new(Vec::new());
    for percent in PERCENTS {
        let measure = |build: Build| {
            let offered = saturation * f64::from(percent) / 100.0;
            let (goodput, p99_ms) = offer(bench, hosts.of(build), offered).steady();
            if build.name() == bench.build().name() {
                steps.borrow_mut().push(LoadStep {
                    offered,
                    goodput,
                    p99_ms,
                });
            }
            vec![("successes per second", goodput), ("their p99, ms", p99_ms)]
        };
        (bench.row(&format!("offered load, {percent} %"), measure)).run_once();
    }
    let recover = |build: Build| {
        let seen = offer(bench, hosts.of(build), saturation / 2.0);
        vec![("failed commands", seen.failed), ("p99, ms", seen.p99_ms)]
    };
    bench.row("offered load, back at 50 %", recover).run_once();
    let file = bench.dir.join("overload.svg");
    std::fs::write(&file, of_offered_load(&steps.borrow())).expect("a writable chart file");
    println!("chart: {}", file.display());
}
