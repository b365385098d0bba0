//! Benchmarks the cost of operator actions: deploys, rollouts, access control, backups and history.

use std::cell::Cell;
use std::thread::sleep;

use tests::{arg, eventually};

use super::{DEPOSIT, GET, SET, SIZES};
use crate::Bench;
use crate::nodes::{Build, Hosts, Nodes};
use crate::probe::{Probe, Seen};
use crate::row::{Figures, median};
use crate::system::{Process, output, time};

pub(super) fn rollouts(bench: &Bench) {
    let (folder, count) = (
        tempfile::tempdir().expect("a temporary folder"),
        Cell::new(0),
    );
    // Appends a custom section to the `kv` guest, which gives the same code a new digest.
    let variant = || {
        let name = format!("v{:03}", count.replace(count.get() + 1));
        let (path, kv) = (
            folder.path().join(&name),
            std::fs::read(tests::guest("kv")).expect("kv"),
        );
        std::fs::write(&path, [&kv, &b"\0\x05\x04"[..], name.as_bytes()].concat()).expect("a file");
        arg(&path).to_owned()
    };
    let upgrade = |nodes: &Nodes, file: &str, more: &[&str]| {
        let args = [
            "guest",
            "upgrade",
            file,
            "--service",
            "kv",
            "--soak",
            "0s",
            "--wait",
        ];
        time(|| nodes.cli(&[&args, more].concat()))
    };

    // Set the gate's thresholds very high, so that the guard is never lifted and slow commands on a
    // busy machine cause no rollback.
    let flags = "--rollout-commands-min 1000000000 --rollout-time-percent 1000000";
    let (hosts, guarded) = (
        Hosts::new(|build| build.start(3, &["kv"], flags)),
        variant(),
    );
    for (name, command, pipeline) in [
        ("SET", SET, 1),
        ("GET", GET, 1),
        ("SET", SET, 16),
        ("GET", GET, 16),
    ] {
        let measure = |build| {
            bench
                .load(pipeline, 100_000)
                .measure(hosts.of(build).resp(command))
        };
        let while_guarded = |build| {
            let nodes = hosts.of(build);
            upgrade(nodes, &guarded, &["--all-at-once"]);
            let figures = measure(build);
            nodes.cli(&["guest", "rollback"]);
            let is_undone = || nodes.cli(&["guest", "show"]).contains("rolled-back\n");
            eventually("the rollback", || is_undone().then_some(()));
            figures
        };
        bench
            .row(&format!("guarded, {name}, P{pipeline}"), while_guarded)
            .beside("normal", || measure(bench.build()))
            .run_cold();
    }
    drop(hosts);

    let deploys = |build: Build| {
        let nodes = build.start(3, &["kv"], "");
        let deploy = |file: &str, name: String| {
            time(|| nodes.cli(&["service", "deploy", file, "--as", &name]))
        };
        let new = (0..bench.rounds).map(|number| deploy(&variant(), format!("new{number}")));
        let known = (0..bench.size(100, 2)).map(|number| deploy("kv", format!("idle{number}")));
        vec![
            ("new component, ms", median(new.collect())),
            ("known component, ms", median(known.collect())),
            ("then idle, % of a core", nodes.idle_cpu(bench.wait(10))),
            ("then idle, resident MiB", nodes.memory("VmRSS")),
        ]
    };
    bench.row("deploys", deploys).run_once();

    let (load, versions) = (
        bench.load(64, bench.size(1_000_000, 1000)),
        [variant(), variant()],
    );
    let swaps = |build: Build| {
        let nodes = build.start(3, &[&versions[0]], "--storage memory");
        load.fill(nodes.resp(SET));
        let clients = || Probe::start(&nodes, None, &format!("--workers 50 --keys {}", load.keys));
        let (rest, mut times) = (clients().during(|| sleep(bench.wait(5))), Vec::new());
        let meanwhile = clients().during(|| {
            for swap in 1..=bench.size(20, 1) {
                times.push(upgrade(&nodes, &versions[swap % 2], &[]));
                sleep(bench.wait(1) / 4);
            }
        });
        let pauses = vec![
            ("one rollout, ms", median(times)),
            (
                "p99 guest swap pause (upper bound), ms",
                pause_bound(&nodes),
            ),
        ];
        [
            puts("puts per second without rollouts", rest),
            puts("puts per second during rollouts", meanwhile),
            pauses,
        ]
        .concat()
    };
    bench.row("repeated rollouts", swaps).run_once();
}

fn puts(label: &'static str, seen: Seen) -> Figures {
    vec![
        (label, seen.per_second),
        ("  failed", seen.failed),
        ("  p50, ms", seen.p50_ms),
        ("  p99, ms", seen.p99_ms),
        ("  slowest, ms", seen.slowest_ms),
    ]
}

/// Returns an upper bound for the 99th percentile of the time that a vnode pauses to switch guest
/// versions, in milliseconds. It is the smallest histogram bucket bound that covers 99 % of the
/// pauses.
fn pause_bound(nodes: &Nodes) -> f64 {
    const BUCKET: &str = "vnode_swap_pause_seconds_bucket";
    let wanted = 0.99 * nodes.metric("vnode_swap_pause_seconds_count", "");
    let (_, metrics) = nodes[0].get("/metrics");
    let buckets = metrics.lines().filter(|line| line.starts_with(BUCKET));
    let mut bounds = buckets.filter_map(|line| line.split("le=\"").nth(1)?.split('"').next());
    let bound = bounds.find(|bound| nodes.metric(BUCKET, &format!("le=\"{bound}\"")) >= wanted);
    1e3 * bound
        .and_then(|bound| bound.parse::<f64>().ok())
        .expect("a histogram of pauses")
}

pub(super) fn production(bench: &Bench) {
    let load = bench.load(16, 100_000);
    let open = Hosts::new(|build| build.start(1, &["kv"], "--storage memory"));
    let limited = Hosts::new(|build| {
        let nodes = build.start(1, &["kv"], "--storage memory");
        let password = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&password, "password\n").expect("a file");
        let login = [("VNODE_USER", "root"), ("VNODE_PASSWORD", "password")];
        for (user, login) in [
            ("root --role admin", &[][..]),
            ("app --role write --service kv --prefix key:", &login),
        ] {
            let mut add = nodes.command(&["user", "add", "--password-stdin"]);
            add.args(user.split(' ')).envs(login.iter().copied());
            output(add.stdin(password.reopen().expect("a file")));
        }
        nodes
    });
    for (name, command) in [("limited user, SET", SET), ("limited user, GET", GET)] {
        bench
            .row(name, |build| {
                load.measure(limited.of(build).resp(command).login("AUTH app password"))
            })
            .beside("no users", || {
                load.measure(open.of(bench.build()).resp(command))
            })
            .run();
    }
    drop((open, limited));

    let hosts = Hosts::new(|build| {
        let (nodes, mut load) = (
            build.start(3, &["kv"], ""),
            bench.load(16, bench.size(400_000, 2000)),
        );
        load.value_bytes = 500;
        load.fill(nodes.resp(SET));
        nodes
    });
    let backup = |build| {
        let nodes = hosts.of(build);
        let writes = || Probe::start(nodes, Some(SET), "--rate 2000 --workers 8");
        let rest = writes().during(|| sleep(bench.seconds));
        let create =
            || Process::start(&mut nodes.command(&["backup", "create", "backups"])).finish();
        let meanwhile = writes().during(create);
        vec![
            ("p99 at rest, ms", rest.p99_ms),
            ("p99 meanwhile, ms", meanwhile.p99_ms),
            ("failed commands", rest.failed + meanwhile.failed),
        ]
    };
    bench.row("backup", backup).run_cold();
}

pub(super) fn history(bench: &Bench) {
    for (size, count) in SIZES {
        let start = |build: Build<'_>, retention| {
            let nodes = build.start(count, &["wallet"], "");
            nodes.cli(&["service", "set", "wallet", "--history", retention]);
            nodes
        };
        let [on, off] = ["1h", "off"].map(|kept| Hosts::new(move |build| start(build, kept)));
        for load in [1, 16].map(|pipeline| bench.load(pipeline, bench.size(10_000, 100))) {
            let name = format!("{size}, DEPOSIT, P{}", load.pipeline);
            bench
                .row(&name, |build| load.measure(on.of(build).resp(DEPOSIT)))
                .beside("off", || load.measure(off.of(bench.build()).resp(DEPOSIT)))
                .run();
        }
    }
}
