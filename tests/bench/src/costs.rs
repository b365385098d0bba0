//! Measures the cost of each command, such as its instruction count, and checks it against the
//! committed baseline.

mod baseline;
mod profile;

use std::cell::{LazyCell, OnceCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tests::resp::Reply;
use tests::site::Site;

use self::baseline::{Baseline, Counts};
use self::profile::Profile;
use crate::Bench;
use crate::load::{Session, Target};
use crate::nodes::Nodes;
use crate::scenarios::forum::{Forum, NO_CACHE};
use crate::scenarios::{DEPOSIT, DEPOSIT_IN_HTTP, GET, SET, SIZES, deposit_over_http};
use crate::system::{self, Process, output, program};

const BASELINE: &str = "host/benches/costs.txt";
const KEYS: u64 = 64;
const BALLAST_VALUE_BYTES: usize = 192 << 10;
/// How long the benchmark waits after a node joins. For a while after a join, every write to a
/// causal service does an extra read first.
const JOIN_SETTLES: Duration = Duration::from_secs(16);
/// How long the nodes are left idle to measure their periodic work.
const IDLE_FOR: Duration = Duration::from_secs(2);
/// A causal read on several nodes queries further replicas if it takes this long, or if it follows
/// a pause four times as long.
const HEDGE_AFTER: Duration = Duration::from_millis(25);

/// The benchmark cases. Each has a name, a service, a command and a pipeline depth.
const ROWS: [(&str, &str, &str, u64); 9] = [
    ("DEPOSIT, P1", "wallet", DEPOSIT, 1),
    ("DEPOSIT, P16", "wallet", DEPOSIT, 16),
    ("SET, P1", "redis", SET, 1),
    ("SET, P16", "redis", SET, 16),
    ("GET, P1", "redis", GET, 1),
    ("GET, P16", "redis", GET, 16),
    ("DEPOSIT, HTTP", "wallet", DEPOSIT_IN_HTTP, 1),
    ("causal SET, P16", "kv", SET, 16),
    ("causal GET, P16", "kv", GET, 16),
];

/// The rows of the forum in TypeScript, which run without the cache.
const FORUM_ROWS: [&str; 3] = ["read", "list", "write"];
const FORUM: Forum = Forum {
    boards: 2,
    posts: 50,
    users: 200,
};

pub(crate) fn run(bench: &Bench) {
    assert!(
        bench.against.is_none(),
        "the costs scenario does not support --against; it always compares with {BASELINE}"
    );
    let file = tests::root().join(BASELINE);
    let mut baseline = Baseline::parse(&std::fs::read_to_string(&file).expect("the baseline"));
    let mut risen = Vec::new();
    println!("{}", baseline::header());
    let mut report = |name: &str, samples: &[Counts]| {
        if samples.is_empty() {
            return println!("{name:30} not counted: this machine was slow enough to hedge reads");
        }
        println!("{}", baseline.report(name, samples));
        risen.extend(baseline.risen(name, samples));
        baseline.record(name, samples);
    };
    for (size, count) in SIZES {
        let mut counted = None;
        for (name, service, command, pipeline) in ROWS {
            let name = format!("{size}, {name}");
            // Skip the HTTP benchmark on a multi-node cluster, because the cluster's background
            // work would run on the threads that are measured.
            if (command == DEPOSIT_IN_HTTP && count > 1) || !bench.selects(&name) {
                continue;
            }
            let counted = counted.get_or_insert_with(|| Counted::of_commands(bench, count));
            let target = match command {
                DEPOSIT_IN_HTTP => deposit_over_http(&counted.nodes),
                _ => counted.prepare(service, command),
            };
            let hedges = (service, command) == ("kv", GET) && count > 1;
            let batches = bench.size(if pipeline == 1 { 4 } else { 8 }, 1);
            let size = (pipeline, batches * KEYS);
            report(
                &name,
                &counted.sample(&name, target, size, hedges && !bench.quick),
            );
        }
    }
    let forum = LazyCell::new(|| Counted::of_forum(bench));
    for row in FORUM_ROWS {
        let name = format!("one node, forum {row}");
        if bench.selects(&name) {
            let target = FORUM.target(Site::of(&forum.nodes[0]).address(), row);
            report(&name, &forum.sample(&name, target, (1, KEYS), false));
        }
    }
    println!(
        "profiles for callgrind_annotate: {}",
        bench.dir.join("profiles").display()
    );
    if bench.record {
        std::fs::write(file, baseline.to_string()).expect("the baseline file should be writable");
    } else if !bench.quick {
        assert!(
            risen.is_empty(),
            "costs exceed the baseline in {BASELINE}; run `make costs-baseline` to update it\n{}",
            risen.join("\n")
        );
    }
}

/// A cluster whose nodes run under callgrind.
struct Counted<'a> {
    bench: &'a Bench,
    nodes: Nodes,
    started: Instant,
    dumps: tempfile::TempDir,
    idle: OnceCell<[f64; 2]>,
    /// The address of the web listener, if the rows use that.
    web: Option<SocketAddr>,
}

impl<'a> Counted<'a> {
    fn of_commands(bench: &'a Bench, count: usize) -> Counted<'a> {
        let counted = Counted::start(bench, count, &["redis", "wallet", "kv"], "");
        counted.add_ballast();
        counted.control("instrumentation on");
        counted
    }

    fn of_forum(bench: &'a Bench) -> Counted<'a> {
        let mut counted = Counted::start(bench, 1, &["forum-typescript"], NO_CACHE);
        let site = Site::of(&counted.nodes[0]);
        FORUM.fill(&site);
        counted.web = Some(site.address());
        counted.control("instrumentation on");
        counted
    }

    fn start(bench: &'a Bench, count: usize, guests: &[&str], flags: &str) -> Counted<'a> {
        for (name, package) in [
            ("valgrind", "valgrind"),
            ("strace", "strace"),
            ("ss", "iproute2"),
        ] {
            program(name, &format!("Debian's {package}"));
        }
        let dumps = tempfile::tempdir().expect("a temporary folder");
        // Use strace to make prctl fail. Under valgrind, prctl would report the address of a vDSO
        // that is not mapped.
        let wrapper = "strace -D -f -qq -o /dev/null --seccomp-bpf -e trace=prctl \
            -e inject=prctl:error=EINVAL valgrind -q --tool=callgrind --instr-atstart=no \
            --fair-sched=yes --separate-threads=yes --compress-strings=no \
            --dump-line=no --read-inline-info=no --vgdb-poll=500";
        let mut wrapper = Vec::from_iter(wrapper.split(' ').map(str::to_owned));
        wrapper.push(format!(
            "--callgrind-out-file={}/%p",
            dumps.path().display()
        ));
        // Keep the data in memory, where a sync takes no time. The number of writes per sync then
        // does not depend on the disk's speed.
        let data = tempfile::tempdir_in("/dev/shm").expect("a folder in /dev/shm");
        // Use a small ring, because Valgrind has address space for only a few guest instances.
        // Keep commands out of the slow log, and passes whole, whatever the machine's speed.
        let flags = format!(
            "--ring-size 8 --executors 1 --request-timeout 60s --command-budget 10s \
             --slowlog-threshold 1h {flags}"
        );
        let nodes = bench.build().cluster(guests, &flags);
        Counted {
            bench,
            nodes: nodes.wrapped(wrapper, data).grown_to(count),
            started: Instant::now(),
            dumps,
            idle: OnceCell::new(),
            web: None,
        }
    }

    /// Stores so much live data that the overwritten rows never make the store reclaim space. Its
    /// flush would come at a time that varies, and would raise the cost of every later read.
    fn add_ballast(&self) {
        let (mut client, value) = (self.nodes[0].client(), "b".repeat(BALLAST_VALUE_BYTES));
        for key in 0..KEYS {
            let set = ["kv.SET", &format!("ballast{key}"), &value];
            let succeeds = || (client.call(&set) == Reply::ok()).then_some(());
            tests::eventually("a large write to succeed under valgrind", succeeds);
        }
    }

    /// Runs a command on every key, writing the key first if needed. Returns the `Target` with
    /// which to benchmark the command.
    fn prepare(&self, service: &str, command: &str) -> Target {
        if service == "kv" && self.nodes.len() > 1 && !self.bench.quick {
            std::thread::sleep(JOIN_SETTLES.saturating_sub(self.started.elapsed()));
        }
        // Retry each command, because a node may appear down to its peers while valgrind translates
        // its code for the first time.
        let mut client = self.nodes[0].client();
        let write = (command == GET).then_some(SET);
        for template in write.into_iter().chain([command]) {
            for key in 0..KEYS {
                let line = format!("{service}.{template}")
                    .replace("{key}", &format!("{key:012}"))
                    .replace("{value}", &"v".repeat(100));
                let succeeds = || (!matches!(client.run(&line), Reply::Error(_))).then_some(());
                tests::eventually("a command to succeed under valgrind", succeeds);
            }
        }
        self.nodes.cli(&["cluster", "wait"]);
        self.nodes.resp(&format!("{service}.{command}"))
    }

    /// Measures the costs per command for the report row `name`, with one sample per round of so
    /// many `commands`. Keeps the callgrind profiles of the last round. If the command `hedges`,
    /// leaves out the rounds that were slow enough for that.
    fn sample(
        &self,
        name: &str,
        target: Target,
        (pipeline, commands): (u64, u64),
        hedges: bool,
    ) -> Vec<Counts> {
        let mut session = self
            .bench
            .load(pipeline, KEYS)
            .connections(1)
            .connect(target);
        let kept = self
            .bench
            .dir
            .join("profiles")
            .join(name.replace(", ", "-").replace(' ', "-"));
        self.step_through(&mut session, 2 * KEYS, pipeline);
        let idle = *self.idle.get_or_init(|| self.measure_idle(&kept));
        self.control("zero");
        let round = |_| {
            let (begun, before) = (Instant::now(), self.segments_to_clients());
            let is_prompt = self.step_through(&mut session, commands, pipeline);
            let profiles = self.dump(&kept);
            let periodic = idle.map(|per_second| per_second * begun.elapsed().as_secs_f64());
            let [instructions, allocations, calls, writes] = Profile::total(&profiles);
            assert!(
                instructions > 0.0 && allocations > 0.0,
                "callgrind counted no instructions or no allocations; build the host binary with \
                 symbols"
            );
            let messages = writes - (self.segments_to_clients() - before);
            let own = [
                instructions - periodic[0],
                allocations - periodic[1],
                calls,
                messages,
            ];
            (is_prompt || !hedges).then(|| own.map(|count| count / commands as f64))
        };
        (0..self.bench.rounds).filter_map(round).collect()
    }

    /// The instructions and allocations per second of idle executors. A slow machine would
    /// otherwise charge more of this periodic work to each command.
    fn measure_idle(&self, folder: &Path) -> [f64; 2] {
        let measure = || {
            self.control("zero");
            let begun = Instant::now();
            std::thread::sleep(IDLE_FOR);
            let [instructions, allocations, ..] = Profile::total(&self.dump(folder));
            [instructions, allocations].map(|count| count / begun.elapsed().as_secs_f64())
        };
        if self.bench.quick {
            return [0.0; 2];
        }
        // The lower result is the one without occasional work, such as anti-entropy.
        let (first, second) = (measure(), measure());
        [first[0].min(second[0]), first[1].min(second[1])]
    }

    /// Sends each pipeline only after all nodes have finished the previous one. Two pipelines
    /// therefore never share an executor pass, a disk sync or a message. Returns whether all were
    /// too quick for a hedged read.
    fn step_through(&self, session: &mut Session, commands: u64, pipeline: u64) -> bool {
        let mut is_prompt = true;
        for _ in 0..commands / pipeline {
            let begun = Instant::now();
            session.send_in_order(pipeline);
            is_prompt &= begun.elapsed() < HEDGE_AFTER;
            // Check twice, because a thread may wake another thread that the first check has
            // already seen as idle.
            tests::eventually("the nodes to become idle", || {
                (self.rests() && self.rests()).then_some(())
            });
            is_prompt &= begun.elapsed() < 4 * HEDGE_AFTER;
        }
        is_prompt
    }

    fn rests(&self) -> bool {
        let threads = |node: &tests::Node| std::fs::read_dir(format!("/proc/{}/task", node.pid()));
        let mut threads = self.nodes.iter().flat_map(threads).flatten().flatten();
        threads.all(|thread| {
            system::stat(&thread.path())
                .first()
                .is_none_or(|state| state == "S")
        })
    }

    /// Sends a monitor command to each node's callgrind.
    fn control(&self, command: &str) {
        let send = |node: &tests::Node| {
            let flags = ["--max-invoke-ms=0", &format!("--pid={}", node.pid())];
            Process::start(
                program("vgdb", "Debian's valgrind")
                    .args(flags)
                    .args(command.split(' ')),
            )
        };
        Vec::from_iter(self.nodes.iter().map(send))
            .iter_mut()
            .for_each(Process::finish);
    }

    /// Tells callgrind to dump and reset its counts, then moves the profile of each thread to
    /// `folder`.
    fn dump(&self, folder: &Path) -> Vec<Profile> {
        self.control("dump");
        // Ignore the error: the folder does not exist in the first run.
        drop(std::fs::remove_dir_all(folder));
        std::fs::create_dir_all(folder).expect("a folder");
        let files = self.dumps.path().read_dir().expect("the dumps").flatten();
        let keep = |file: std::fs::DirEntry| -> Option<PathBuf> {
            let path = folder.join(file.file_name());
            file.file_name()
                .to_str()?
                .contains('.')
                .then(|| std::fs::rename(file.path(), &path))?
                .ok()?;
            Some(path)
        };
        let read = |path| Profile::parse(&std::fs::read_to_string(path).expect("a profile"));
        Vec::from_iter(files)
            .into_iter()
            .filter_map(keep)
            .map(read)
            .collect()
    }

    /// The number of TCP data segments that the first node has sent on its open client connections.
    fn segments_to_clients(&self) -> f64 {
        let [resp, http] = [self.nodes[0].resp, self.nodes[0].http];
        let mut filter = format!("src {resp} or src {http}");
        if let Some(web) = self.web {
            filter += &format!(" or src {web}");
        }
        let sockets = output(program("ss", "Debian's iproute2").args([
            "-tinH",
            "state",
            "established",
            &filter,
        ]));
        let counts = sockets
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("data_segs_out:"));
        counts.flat_map(str::parse::<f64>).sum()
    }
}
