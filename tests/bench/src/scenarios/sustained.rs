//! Measures whether the rate of durable writes lasts while the data outgrows the caches.

use std::time::Instant;

use vnode_bench::graphs::of_rates;

use super::DEPOSIT;
use crate::Bench;
use crate::nodes::Build;
use crate::row::median;

/// The run is measured in this many windows of `--seconds` each.
const WINDOWS: usize = 60;

pub(super) fn run(bench: &Bench) {
    let load = bench.load(16, bench.size(10_000, 100));
    let measure = |build: Build| {
        let nodes = build.start(1, &["wallet"], "--cache-bytes 64MiB");
        let begun = Instant::now();
        let windows = Vec::from_iter((0..bench.size(WINDOWS, 10)).map(|_| {
            let figures = load.measure(nodes.resp(DEPOSIT));
            [begun.elapsed().as_secs_f64(), figures[0].1, figures[1].1]
        }));
        let file = bench.dir.join(format!("sustained-{}.svg", build.name()));
        let chart = of_rates("Durable deposits over time", "seconds", &windows);
        std::fs::write(&file, chart).expect("a writable chart file");
        println!("chart: {}", file.display());
        let (rates, p99): (Vec<_>, Vec<_>) = windows.iter().map(|one| (one[1], one[2])).unzip();
        let tenths = Vec::from_iter(rates.chunks(rates.len() / 10).map(|one| median(one.into())));
        vec![
            ("per second, first tenth", tenths[0]),
            ("per second, last tenth", tenths[9]),
            ("p99, ms, median window", median(p99.clone())),
            ("p99, ms, worst window", p99.into_iter().fold(0.0, f64::max)),
            ("MiB on disk", nodes.disk()),
            ("peak resident MiB", nodes.memory("VmHWM")),
        ]
    };
    bench.row("one node, DEPOSIT, P16", measure).run_once();
}
