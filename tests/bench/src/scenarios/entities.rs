//! What a page of a listing costs as a service grows, and how fast a job runs.

use crate::Bench;
use crate::nodes::{Build, Nodes};
use crate::row::median;
use crate::system::time;

const PAGE: u64 = 100;

/// The milliseconds until a full page has been read.
fn page(nodes: &Nodes, prefix: &str) -> f64 {
    let prefix = format!("project:{prefix}");
    let mut path = format!("/v1/services/tracker/entities?limit={PAGE}&prefix={prefix}&cursor=");
    let (length, mut found) = (path.len(), 0);
    time(|| {
        while found < PAGE {
            let page = nodes[0].json(&path);
            found += page["keys"].as_array().expect("a page").len() as u64;
            path.replace_range(length.., page["next"].as_str().unwrap_or_default());
        }
    })
}

pub(super) fn run(bench: &Bench) {
    let fewest = bench.size(50_000, PAGE);
    for count in [fewest, 10 * fewest] {
        let measure = |build: Build| {
            let nodes = build.start(1, &["tracker_old"], "");
            bench
                .load(16, count)
                .fill(nodes.resp("FILE project:common{key} 1 1 ann"));
            nodes.run((0..PAGE).map(|n| format!("FILE project:rare{n} 1 200 ann")));
            let usual = |prefix| median(Vec::from_iter((0..21).map(|_| page(&nodes, prefix))));
            let job =
                Vec::from_iter("job start tracker --each project:common --wait FUND 1".split(' '));
            vec![
                ("a common type, ms", usual("common")),
                ("a rare type for the first time, ms", page(&nodes, "rare")),
                ("a rare type, ms", usual("rare")),
                (
                    "a job, entities per second",
                    count as f64 * 1e3 / time(|| drop(nodes.cli(&job))),
                ),
            ]
        };
        bench
            .row(&format!("{PAGE} of {count} entities"), measure)
            .run_once();
    }
}
