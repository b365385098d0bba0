//! What the same application costs in each language.

use std::time::Duration;

use tests::site::Site;

use crate::Bench;
use crate::load::Target;
use crate::nodes::Build;
use crate::system::{of_process, time};
use crate::wire::Protocol;

/// Enough for two checks for idle instances, and for the allocator to return their memory.
const IDLE: Duration = Duration::from_secs(15);

pub(super) fn run(bench: &Bench) {
    for language in ["rust", "typescript", "python"] {
        let guest = format!("parity-{language}");
        let measure = |build: Build| {
            let file = tests::guest(&guest).metadata().expect("the guest's file");
            let mut nodes = build.cluster(&[guest.as_str()], "--instance-idle-timeout 3s");
            let start = time(|| {
                nodes.start_uncached();
                let response = Site::of(&nodes[0]).send("POST /stock/first", "");
                assert_eq!(response.status, 200, "{response:?}");
            });
            let address = Site::of(&nodes[0]).address();
            let route = || Target::new(Protocol::Http, address, "/stock/{key} {}");
            let load = bench.load(1, bench.size(10_000, 100));
            load.fill(route());
            let mut figures = load.measure(route());
            let busy = of_process(nodes[0].pid(), "smaps_rollup", "Pss");
            std::thread::sleep(bench.size(IDLE, Duration::ZERO));
            figures.extend([
                ("component, MiB", file.len() as f64 / f64::from(1 << 20)),
                ("first start, ms", start),
                ("busy PSS, MiB", busy),
                ("idle RSS, MiB", nodes.memory("VmRSS")),
            ]);
            figures
        };
        let name = format!("{language}, writes in a route");
        bench.row(&name, measure).run_once();
    }
}
