//! After kill -9 at any moment, every commit reported as durable survives, and write batches are
//! atomic.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use super::*;

const DIRECTORY: &str = "STORE_CRASH_DIRECTORY";
const SYNC_MS: &str = "STORE_CRASH_SYNC_MS";
const PARTITIONS: u16 = 3;
const ROUNDS: u64 = 10;

/// The durability setting for a sync interval in milliseconds. An interval of 0 syncs every commit
/// at once.
fn durability(sync_ms: u64) -> Durability {
    match sync_ms {
        0 => Durability::Always,
        _ => Durability::Interval(Duration::from_millis(sync_ms)),
    }
}

fn open_all(engine: &Engine) -> Vec<Box<dyn Store>> {
    let wanted: Vec<_> = (0..PARTITIONS).map(|partition| ("kv", partition)).collect();
    engine.open_all(&wanted).unwrap()
}

/// The rows of write batch number `n`. Their count and size vary with `n`.
fn rows_of(n: u64) -> impl Iterator<Item = ([u8; 9], Vec<u8>)> {
    (0..2 + (n % 4) as u8).map(move |part| {
        let mut name = [0; 9];
        name[..8].copy_from_slice(&n.to_be_bytes());
        name[8] = part;
        let mut object = n.to_be_bytes().to_vec();
        object.resize(8 + (n * 37 % 400) as usize, part);
        (name, object)
    })
}

/// The numbers of the stored write batches in all partitions. Panics if one is only partly stored.
fn batches(stores: &mut [Box<dyn Store>]) -> Vec<u64> {
    let mut found = Model::new();
    for store in stores {
        found.extend(read_all(&mut **store, 100).unwrap());
    }
    let mut numbers: Vec<_> = found
        .keys()
        .map(|(_, name)| u64::from_be_bytes(name[..8].try_into().unwrap()))
        .collect();
    numbers.dedup();
    for n in &numbers {
        for (name, object) in rows_of(*n) {
            assert_eq!(
                found.get(&(*n, name.to_vec())),
                Some(&object),
                "batch {n} is only partly stored"
            );
        }
    }
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Runs only as a child of the tests below, until it is killed.
#[test]
fn child_process_of_the_crash_tests_writes_until_it_is_killed() {
    let Some(directory) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let sync_ms = std::env::var(SYNC_MS).unwrap().parse().unwrap();
    let always = sync_ms == 0;
    let engine = Engine::disk(directory.as_ref(), tiny(durability(sync_ms))).unwrap();
    let mut stores = open_all(&engine);
    let mut next = batches(&mut stores).last().map_or(0, |last| last + 1);
    let durable = engine.durable();
    let mut pending = std::collections::VecDeque::new();
    let mut batch = Batch::new();
    let mut out = std::io::stdout();
    loop {
        let index = usize::try_from(next % u64::from(PARTITIONS)).unwrap();
        let store = &mut stores[index];
        batch.clear();
        for (name, object) in rows_of(next) {
            batch.put(key(next, &name), &object, ADDED).unwrap();
        }
        let dot = store.next_dot().unwrap();
        let commit = store.apply(&batch).unwrap();
        pending.push_back((commit, next, dot));
        next += 1;
        while always && engine.acknowledge().verdict(commit) == Verdict::Wait {
            std::thread::yield_now();
        }
        let reached = durable.borrow().commit;
        while let Some((_, n, dot)) = pending.pop_front_if(|(commit, _, _)| *commit <= reached) {
            writeln!(out, "durable {n} {:x} {}", dot.actor, dot.seq).unwrap();
        }
    }
}

/// The durable commits that the child processes have reported.
#[derive(Default)]
struct Reports {
    /// Last sequence number of each actor.
    dots: BTreeMap<u64, u64>,
    last_durable: Option<u64>,
}

impl Reports {
    /// Parses a line of a child process's output. Returns whether the line reported a durable
    /// commit.
    fn line(&mut self, line: &str) -> bool {
        // Search within the line, because the test harness prefixes the first line with its own
        // output.
        let Some((_, report)) = line.split_once("durable ") else {
            return false;
        };
        let words: Vec<_> = report.split(' ').collect();
        let [n, actor, seq] = words[..] else {
            return false;
        };
        let actor = u64::from_str_radix(actor, 16).unwrap();
        let seq = seq.parse().unwrap();
        let before = self.dots.insert(actor, seq);
        assert!(
            before.is_none_or(|before| before < seq),
            "dot {seq} was reused"
        );
        self.last_durable = self.last_durable.max(Some(n.parse().unwrap()));
        true
    }
}

/// Runs a child process until it has reported `reports` durable batches, then kills it.
fn write_and_kill(path: &std::path::Path, sync_ms: u64, mut reports: u64, reported: &mut Reports) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "--exact",
            "tests::crash::child_process_of_the_crash_tests_writes_until_it_is_killed",
            "--nocapture",
        ])
        .env(DIRECTORY, path)
        .env(SYNC_MS, sync_ms.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    let mut lines = output.lines().map_while(Result::ok);
    while reports > 0 {
        let line = lines.next().expect("the child exited before it was killed");
        reports -= u64::from(reported.line(&line));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let mut rest: Vec<_> = lines.collect();
    // The last line may be truncated.
    rest.pop();
    for line in &rest {
        reported.line(line);
    }
}

/// In each round, runs and kills one child process per sync interval, then verifies the stored
/// rows.
fn kill_many_times(sync_ms: &[u64]) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let mut reported = Reports::default();
    for round in 0..ROUNDS {
        // The first child is killed after it has reported a number of durable batches that varies
        // by round. Each later child is killed after one batch.
        let mut reports = 3 + round * round * 29 % 700;
        for sync_ms in sync_ms {
            write_and_kill(&path, *sync_ms, reports, &mut reported);
            reports = 1;
        }
        let engine = Engine::disk(&path, tiny(durability(sync_ms[0]))).unwrap();
        let mut stores = open_all(&engine);
        let found = batches(&mut stores);
        let expected: Vec<_> = (0..found.len() as u64).collect();
        assert_eq!(
            found, expected,
            "round {round}: a batch is missing before the last one"
        );
        assert!(
            found.last().copied() >= reported.last_durable,
            "round {round}: {:?} was durable, {:?} is left",
            reported.last_durable,
            found.last()
        );
        let live: u64 = stores.iter().map(|store| store.stats().live).sum();
        let rows: usize = found.iter().map(|n| rows_of(*n).count()).sum();
        assert_eq!(live, rows as u64);
        if round % 3 == 0 {
            engine.close().unwrap();
        }
    }
    // Each child process gets new actor ids, so there are more actors than partitions.
    assert!(reported.dots.len() > usize::from(PARTITIONS));
}

#[test]
fn disk_store_keeps_all_acknowledged_writes_after_sigkill() {
    kill_many_times(&[0]);
}

#[test]
fn disk_store_with_periodic_syncs_keeps_all_synced_writes_after_sigkill() {
    kill_many_times(&[10]);
}

/// Covers the case in which rows written during a flush reach the tables before their journal
/// records are synced.
#[test]
fn writes_acknowledged_after_a_crash_recovery_survive_a_second_crash() {
    kill_many_times(&[3_600_000, 0]);
}
