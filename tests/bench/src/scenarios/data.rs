//! Benchmarks of how time and memory use grow with the amount of data.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use rustix::fs::{Advice, fadvise};
use tests::{arg, eventually};

use super::{GET, SET};
use crate::Bench;
use crate::nodes::{Build, Hosts, Nodes};
use crate::probe::Probe;
use crate::row::{median, percentile};
use crate::system::{MIB, of_process, time};

/// The size of one row: a 16-byte key and a 100-byte value.
const ROW_BYTES: f64 = 116.0;

pub(super) fn start(bench: &Bench) {
    let (guests, rest) = (["kv", "ping", "counter"], bench.wait(1) / 2);
    let start = |build: Build| {
        let mut nodes = build.start(1, &guests, "");
        let cached = nodes.restart("TERM");
        sleep(rest);
        vec![
            ("with compiled guests, ms", cached),
            ("idle resident MiB", nodes.memory("VmRSS")),
            ("idle private MiB", nodes.memory("RssAnon")),
            (
                "the first time, ms",
                build.cluster(&guests, "").start_uncached(),
            ),
        ]
    };
    bench.row("start", start).run_cold();

    let keys = |build: Build| {
        let nodes = build.start(1, &["kv"], "--storage memory --n 1");
        let empty = nodes.memory("VmRSS");
        bench
            .load(16, bench.size(100_000, 1000))
            .fill(nodes.resp(SET));
        let listings = bench.load(1, 20).connections(1).fill(nodes.resp("KEYS *"));
        let load = bench.load(16, bench.size(1_000_000, 10_000));
        load.fill(nodes.resp(SET));
        sleep(rest);
        let per_key = (nodes.memory("VmRSS") - empty) * MIB / load.keys as f64;
        vec![
            ("KEYS, ms", 1e3 / listings),
            ("bytes of memory per key", per_key),
        ]
    };
    bench.row("keys", keys).run_once();
}

/// Drops the files below a folder from the page cache, as if the machine had no memory to spare.
fn evict(path: &Path) {
    // Ignore paths that cannot be opened, because compaction may remove files concurrently.
    if let Ok(entries) = path.read_dir() {
        entries.flatten().for_each(|entry| evict(&entry.path()));
    } else if let Ok(file) = std::fs::File::open(path) {
        fadvise(file, 0, None, Advice::DontNeed).expect("fadvise succeeds");
    }
}

pub(super) fn large(bench: &Bench) {
    let load = bench.load(16, bench.size(5_000_000, 20_000));
    let reads = bench.load(1, load.keys).connections(16);
    let measure = |build: Build| {
        let mut nodes = build.start(1, &["kv"], "--cache-bytes 116MB --executors 1");
        let hot = |nodes: &Nodes| {
            Probe::start(
                nodes,
                Some("GET hot:{key}"),
                "--keys 100 --rate 500 --workers 32",
            )
        };
        nodes.run((0..100).map(|key| format!("SET hot:{key} value")));
        let loaded = load.fill(nodes.resp(SET));
        let (cached, mut cold) = (reads.measure(nodes.resp(GET)), Vec::new());
        let beside_reads = hot(&nodes).during(|| {
            let target = nodes.resp(GET);
            let reading = std::thread::spawn(move || reads.measure(target));
            while !reading.is_finished() {
                evict(&nodes[0].data.join("store/tables"));
                sleep(Duration::from_millis(250));
            }
            cold = reading.join().expect("the reads succeed");
        });
        let data = load.keys as f64 * ROW_BYTES;
        let mut figures = vec![
            ("loaded per second", loaded),
            ("page cache reads per second", cached[0].1),
            ("  p99, ms", cached[1].1),
            ("disk reads per second", cold[0].1),
            ("  p99, ms", cold[1].1),
            ("  hot reads: p99, ms", beside_reads.p99_ms),
            ("  hot reads: slowest, ms", beside_reads.slowest_ms),
            ("resident MiB", nodes.memory("VmRSS")),
            ("peak MiB", nodes.memory("VmHWM")),
            (
                "bytes written per byte of data",
                of_process(nodes[0].pid(), "io", "write_bytes") / data,
            ),
            ("bytes on disk per byte of data", nodes.disk() * MIB / data),
            ("startup time after kill -9, ms", nodes.restart("KILL")),
            ("start after a stop, ms", nodes.restart("TERM")),
        ];
        let flags = format!(
            "--keys {} --value 3000B --rate 5000 --workers 32",
            load.keys
        );
        let writes = Probe::start(&nodes, Some("SET big:{key} {value}"), &flags);
        let beside_writes = hot(&nodes).during(|| sleep(bench.wait(9)));
        let writes = writes.during(|| ());
        assert_eq!(
            writes.failed + beside_writes.failed + beside_reads.failed,
            0.0,
            "failed commands"
        );
        figures.extend([
            ("large writes per second", writes.per_second),
            ("  hot reads: p99, ms", beside_writes.p99_ms),
            ("  hot reads: slowest, ms", beside_writes.slowest_ms),
        ]);
        figures
    };
    bench
        .row(&format!("{} keys", load.keys), measure)
        .run_once();
}

pub(super) fn ranges(bench: &Bench) {
    let rows = bench.size(1_000_000, 2000);
    let start = |build: Build, count, mode, options| {
        let nodes = build.start(count, &["kv"], "");
        nodes.cli(&[
            "service",
            "deploy",
            arg(&tests::guest("shelf")),
            "--consistency",
            mode,
        ]);
        let fill = |row| format!("{options}FILL large {row} {}", row + 1000);
        nodes.run(
            (0..rows)
                .step_by(1000)
                .map(fill)
                .chain(["FILL small 0 1000".into()]),
        );
        for node in nodes.iter() {
            std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").expect("a new peak");
        }
        nodes
    };
    let peak = |nodes: &Nodes| {
        let peaks = nodes
            .iter()
            .map(|node| of_process(node.pid(), "status", "VmHWM"));
        ("highest peak MiB", peaks.fold(0.0, f64::max))
    };
    for mode in ["strong", "causal"] {
        let hosts = Hosts::new(|build| start(build, 1, mode, ""));
        for (place, large, small, limit) in [("last", 0, 0, -10), ("middle", rows / 2, 500, 10)] {
            let list = |build, tag, from| {
                let command = format!("LIST {tag} {from} {rows} {limit}");
                bench
                    .load(1, 1)
                    .connections(1)
                    .measure(hosts.of(build).resp(&command))
            };
            bench
                .row(&format!("{mode}, ten {place} rows"), |build| {
                    list(build, "large", large)
                })
                .beside("small tag", || list(bench.build(), "small", small))
                .run();
        }
        let handoff = |build| {
            let (nodes, begun) = (start(build, 1, mode, ""), std::time::Instant::now());
            let (before, nodes) = (nodes.memory("VmRSS"), nodes.grown_to(3));
            let seconds = begun.elapsed().as_secs_f64();
            let last = nodes[2].client().run(&format!("LIST large 0 {rows} -1"));
            assert_eq!(
                last.items().len(),
                1,
                "the rows of the tag `large` are missing after two nodes joined"
            );
            vec![
                ("seconds", seconds),
                ("resident MiB before", before),
                peak(&nodes),
            ]
        };
        bench.row(&format!("{mode}, two joins"), handoff).run_once();
    }
    let repair = |build| {
        let nodes = start(build, 3, "causal", "VNODE.WITH W 3 -- ");
        let healed = || nodes.metric("vnode_healed_rows_total", "entropy");
        let (before, wanted) = (nodes.memory("VmRSS"), healed() + f64::from(rows / 1000));
        // A write with N 2 skips the third replica, and leaves no hint for it.
        let miss = |row| format!("VNODE.WITH N 2 -- FILL large {row} {}", row + 1);
        nodes.run((999..rows).step_by(1000).map(miss));
        let ms = time(|| await_slowly("the repair", || healed() >= wanted));
        vec![
            ("seconds", ms / 1e3),
            ("resident MiB before", before),
            peak(&nodes),
        ]
    };
    bench.row("repair", repair).run_once();
}

/// Like [`eventually`], but sleeps 100 ms after each failed check, so that the polling does not
/// disturb the nodes.
pub(super) fn await_slowly(what: &str, is_done: impl Fn() -> bool) {
    eventually(what, || {
        is_done().then_some(()).or_else(|| {
            sleep(Duration::from_millis(100));
            None
        })
    });
}

pub(super) fn timers(bench: &Bench) {
    let (tags, due_tags, messages) = bench.size((1000, 100, 20_000), (2, 5, 200));
    let now_ms = || {
        SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("a time")
            .as_millis()
    };
    let await_pending = |nodes: &Nodes, kind, count: u32| {
        let series = format!("vnode_tasks_pending{{service=\"courier\",kind=\"{kind}\"}}");
        await_slowly(&series, || nodes[0].metric(&series) == Some(count.into()));
    };
    let measure = |build: Build| {
        let mut nodes = build.start(1, &["courier"], "");
        let idle = nodes.idle_cpu(bench.wait(10));
        nodes.run((0..tags).map(|tag| format!("MANY idle{tag} 0 1000 {}", now_ms() + 86_400_000)));
        await_pending(&nodes, "timer", tags * 1000);
        let (pending, resident) = (nodes.idle_cpu(bench.wait(10)), nodes.memory("VmRSS"));

        // Each tag gets 100 timers, 1 ms apart. The tags start 100 ms apart, so one timer is due
        // every millisecond.
        let first = now_ms() + 30 * due_tags;
        nodes.run((0..due_tags).map(|tag| format!("MANY due{tag} 0 100 {}", first + tag * 100)));
        await_pending(&nodes, "timer", tags * 1000);
        let notes = nodes.run((0..due_tags).map(|tag| format!("NOTES due{tag}")));
        let notes = Vec::from_iter(notes.iter().map(|notes| notes.text())).join(";");
        let lateness = Vec::from_iter(notes.split(';').flat_map(str::parse::<f64>));

        let delivery = time(|| {
            bench
                .load(1, 1000)
                .connect(nodes.resp("SEND a{key} b{key}"))
                .send_in_order(messages);
            await_pending(&nodes, "message", 0);
        });
        let restart = nodes.restart("TERM") + time(|| await_pending(&nodes, "timer", tags * 1000));
        vec![
            ("CPU use without timers, % of a core", idle),
            ("CPU use with pending timers, % of a core", pending),
            ("resident MiB", resident),
            ("lateness: p50, ms", median(lateness.clone())),
            ("lateness: p99, ms", percentile(lateness, 99)),
            ("messages per second", messages as f64 * 1e3 / delivery),
            ("restart until indexed, ms", restart),
        ]
    };
    bench
        .row(&format!("{} timers", tags * 1000), measure)
        .run_once();
}
