//! Runs a benchmark: connects, preloads keys, starts the generator threads, injects faults and
//! collects the results.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use super::BenchError;
use super::checked::{self, Checked, End, ThreadMessage};
use super::client::{self, Dialer, NodeFacts};
use super::faults::{Fault, Mark};
use super::generator::{Generator, GeneratorConfig};
use super::random::Keys;
use super::report::Row;
use super::schedule::Schedule;
use super::values::Values;
use super::windows::{Cell, Failures, Window, Windows};
use super::worker::{Shared, Tally, Worker};
use super::workload::Workload;

/// The minimum interval between checks for faults that are due. A fault may be injected up to this
/// much later than scheduled.
const FAULT_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The settings of a benchmark run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The operations and their weights.
    pub workload: Workload,
    /// The nodes' RESP addresses. Workers are assigned to them round-robin.
    pub nodes: Vec<SocketAddr>,
    /// TLS and login settings for the connections.
    pub dialer: Dialer,
    /// The number of workers, each with its own connection.
    pub workers: u16,
    /// The number of threads that run the workers.
    pub threads: u16,
    /// Maximum number of operations that one worker has in flight.
    pub pipeline: usize,
    /// The number of the first key.
    pub first_key: u64,
    /// The number of keys.
    pub keys: u64,
    /// The Zipf exponent of the key distribution; `None` means uniform.
    pub zipf: Option<f64>,
    /// The size of each value in bytes.
    pub value_bytes: usize,
    /// The fixed number of operations per second (open loop). If `None`, requests are sent as soon
    /// as replies arrive (closed loop).
    pub rate: Option<u64>,
    /// How long to measure.
    pub duration: Duration,
    /// The sampling interval of the graphs and CSV files.
    pub window: Duration,
    /// Timeout for a reply.
    pub timeout: Duration,
    /// The random seed for the choice of operations and keys.
    pub seed: u64,
    /// The faults to inject during the run.
    pub faults: Vec<Fault>,
}

/// A progress event during a run.
pub enum Progress<'a> {
    /// The initial keys have been written. Contains their number and the time that it took.
    Filled(u64, Duration),
    /// A sampling window has ended. Contains its results.
    Window(&'a Window),
    /// A fault was injected, or its shell command failed.
    Mark(&'a Mark),
}

/// The raw results of a run.
pub struct Outcome {
    /// The nodes' identities before the run.
    pub(super) nodes: Vec<NodeFacts>,
    /// The duration of the preload, if there was one.
    pub(super) filled: Option<Duration>,
    /// The results of each operation, in workload order.
    pub(super) operations: Vec<Measured>,
    /// How long the benchmark was sending requests.
    pub(super) elapsed: Duration,
    pub(super) failures: Failures,
    pub(super) not_sent: u64,
    pub(super) connections_lost: u64,
    pub(super) marks: Vec<Mark>,
    /// Whether the run was stopped early.
    pub(super) interrupted: bool,
}

/// The results of one operation, for the whole run and for each sampling window.
#[derive(Clone)]
pub(super) struct Measured {
    pub(super) all: Cell,
    /// One row per window, in time order.
    pub(super) rows: Vec<Row>,
}

impl Measured {
    /// Creates an operation's results, with no sampling windows yet.
    pub(super) fn new(empty: Cell) -> Self {
        Self {
            all: empty,
            rows: Vec::new(),
        }
    }

    /// Adds the operation's results for the next sampling window. Only a summary row is kept for
    /// each window, because keeping every histogram of a long run would exhaust memory.
    pub(super) fn add(&mut self, window: &Window, cell: &Cell) {
        self.all.add(cell);
        self.rows.push(Row::new(window, cell));
    }
}

/// Runs a benchmark until its duration is over or `stop` is set. `on_progress` runs on the calling
/// thread, so it does not delay the load.
///
/// # Errors
/// Fails without results if a node is unreachable or refuses the preload, a fault cannot be
/// injected, or a system call fails.
pub fn run(
    settings: &Settings,
    stop: &AtomicBool,
    mut on_progress: impl FnMut(Progress<'_>),
) -> Result<Outcome, BenchError> {
    let mut nodes = identify_nodes(settings)?;
    let mut shared = Shared {
        workload: settings.workload.clone(),
        values: Values::new(run_number(), settings.value_bytes),
        keys: Keys::new(settings.first_key, settings.keys, settings.zipf)
            .map_err(BenchError::Keys)?,
        refilled: HashSet::new(),
        seed: settings.seed,
        workers: settings.workers,
    };
    let mut filled = None;
    if shared.workload.load.is_some() {
        let start = Instant::now();
        shared.refilled = fill(settings, &shared, stop)?;
        let took = start.elapsed();
        on_progress(Progress::Filled(settings.keys, took));
        filled = Some(took);
    }
    let empty = Cell::empty().map_err(BenchError::histogram)?;
    let cells = vec![empty; shared.workload.operations.len()];
    let (sender, receiver) = mpsc::channel();
    let generators = generators(settings, &shared, &cells, stop, sender)?;
    let mut collected = Collected::new(generators.len(), cells);

    std::thread::scope(|scope| {
        let start = Instant::now();
        let spawn = |one| scope.spawn(move || checked::run(one, start, settings.duration));
        let running = Vec::from_iter(generators.into_iter().map(spawn));
        let marks = collect(
            &receiver,
            settings,
            &mut nodes,
            start,
            stop,
            &mut collected,
            &mut on_progress,
        );
        for thread in running {
            let ended = thread.join().map_err(|_| BenchError::Thread)?;
            ended.map_err(BenchError::System)?;
        }
        collected.finish(&mut on_progress);
        Ok(Outcome {
            nodes,
            filled,
            operations: collected.operations,
            elapsed: collected.elapsed,
            failures: collected.failures,
            not_sent: collected.not_sent,
            connections_lost: collected.connections_lost,
            marks,
            interrupted: collected.elapsed < settings.duration,
        })
    })
}

/// Identifies all nodes, and checks that every fault can be injected.
fn identify_nodes(settings: &Settings) -> Result<Vec<NodeFacts>, BenchError> {
    let nodes = settings.nodes.iter();
    let mut nodes: Vec<NodeFacts> = nodes
        .map(|node| client::facts(&settings.dialer, *node, settings.timeout))
        .collect::<Result<_, _>>()?;
    for fault in &settings.faults {
        fault.check(&mut nodes).map_err(|why| BenchError::Fault {
            label: fault.label(),
            why,
        })?;
    }
    Ok(nodes)
}

/// Returns a unique run id, so that values from earlier runs are not mistaken for this run's.
fn run_number() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let nanos = since.map_or(0, |since| since.as_nanos());
    u64::try_from(nanos & u128::from(u64::MAX)).unwrap_or_default()
        ^ u64::from(std::process::id()) << 48
}

/// Preloads all keys through all nodes in parallel. Returns the keys that needed a retry.
fn fill(
    settings: &Settings,
    shared: &Shared,
    stop: &AtomicBool,
) -> Result<HashSet<u64>, BenchError> {
    let nodes = &settings.nodes;
    std::thread::scope(|scope| {
        let fill = |(lane, node): (usize, &SocketAddr)| {
            let (node, timeout) = (*node, settings.timeout);
            let keys = shared.keys.all().skip(lane).step_by(nodes.len());
            scope.spawn(move || client::fill(&settings.dialer, node, shared, keys, timeout, stop))
        };
        let threads: Vec<_> = nodes.iter().enumerate().map(fill).collect();
        let mut refilled = HashSet::new();
        for thread in threads {
            refilled.extend(thread.join().map_err(|_| BenchError::Thread)??);
        }
        Ok(refilled)
    })
}

/// Creates one generator per thread, each with its workers.
fn generators<'a>(
    settings: &Settings,
    shared: &'a Shared,
    cells: &[Cell],
    stop: &'a AtomicBool,
    collector: Sender<ThreadMessage>,
) -> Result<Vec<Generator<Checked<'a>>>, BenchError> {
    let threads = settings.threads.min(settings.workers).max(1);
    let generator = |lane: u16| {
        let config = GeneratorConfig {
            pipeline: settings.pipeline,
            timeout: settings.timeout,
            nodes: settings.nodes.clone(),
            dialer: settings.dialer.clone(),
        };
        let tally = Tally {
            windows: Windows::new(cells.to_vec(), settings.window, settings.duration),
            failures: Failures::default(),
        };
        let traffic = Checked {
            shared,
            tally,
            collector: collector.clone(),
            stop,
        };
        let mut generator = Generator::new(config, traffic)?;
        if let Some(rate) = settings.rate {
            generator.follow(Schedule::new(rate, lane.into(), threads.into()))?;
        }
        Ok(generator)
    };
    let all: std::io::Result<Vec<_>> = (0..threads).map(generator).collect();
    let mut all = all.map_err(BenchError::System)?;
    for number in 0..settings.workers {
        let position = usize::from(number) % settings.nodes.len().max(1);
        let node = settings.nodes.get(position).ok_or(BenchError::NoNode)?;
        let stream = settings.dialer.connect(*node, settings.timeout)?;
        if let Some(generator) = all.get_mut(usize::from(number % threads)) {
            let added = generator.add(Worker::new(number, shared), stream, position);
            added.map_err(BenchError::System)?;
        }
    }
    Ok(all)
}

/// Collects the threads' results until all have finished, and injects faults when they are due.
fn collect(
    receiver: &Receiver<ThreadMessage>,
    settings: &Settings,
    nodes: &mut [NodeFacts],
    start: Instant,
    stop: &AtomicBool,
    collected: &mut Collected,
    on_progress: &mut impl FnMut(Progress<'_>),
) -> Vec<Mark> {
    let mut faults = settings.faults.clone();
    faults.sort_by_key(|fault| fault.at);
    let mut marks: Vec<Mark> = Vec::new();
    let mut running = true;
    while running {
        let next = faults.first().map_or(settings.window, |fault| {
            fault
                .at
                .saturating_sub(start.elapsed())
                .max(FAULT_CHECK_INTERVAL)
        });
        match receiver.recv_timeout(next) {
            Ok(ThreadMessage::Window(window)) => collected.window(window, on_progress),
            Ok(ThreadMessage::End(end)) => collected.end(end),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => running = false,
        }
        let (elapsed, early) = (start.elapsed(), stop.load(Ordering::Relaxed));
        // If the run is stopped early, inject only the faults that resume a suspended node, and
        // skip all others.
        let due = |fault: &mut Fault| match early {
            true => fault.resumes(),
            false => fault.at <= elapsed,
        };
        for fault in faults.extract_if(.., due) {
            let mark = fault.act(elapsed, nodes, &settings.dialer);
            on_progress(Progress::Mark(&mark));
            marks.push(mark);
        }
    }
    for mark in &mut marks {
        if mark.has_failed() {
            on_progress(Progress::Mark(mark));
        }
    }
    marks
}

/// The results received from all threads so far.
#[derive(Default)]
struct Collected {
    threads: usize,
    /// The results of each operation. They include only the sampling windows that all threads have
    /// reported.
    operations: Vec<Measured>,
    /// The end of the last completed window.
    elapsed: Duration,
    /// Sampling windows that some thread has yet to report, keyed by index. Each entry has the
    /// number of threads that have reported, and their merged results.
    open: BTreeMap<usize, (usize, Window)>,
    failures: Failures,
    not_sent: u64,
    connections_lost: u64,
}

impl Collected {
    /// Creates an empty collector for `threads` threads. `cells` has one empty result per
    /// operation.
    fn new(threads: usize, cells: Vec<Cell>) -> Self {
        Self {
            threads,
            operations: cells.into_iter().map(Measured::new).collect(),
            ..Self::default()
        }
    }

    /// Merges one thread's results for a sampling window. Finalizes every window that all threads
    /// have now reported.
    fn window(&mut self, window: Window, on_progress: &mut impl FnMut(Progress<'_>)) {
        self.add(window);
        while let Some(entry) = self
            .open
            .first_entry()
            .filter(|entry| entry.get().0 == self.threads)
        {
            let (_, window) = entry.remove();
            self.close(&window, on_progress);
        }
    }

    fn close(&mut self, window: &Window, on_progress: &mut impl FnMut(Progress<'_>)) {
        on_progress(Progress::Window(window));
        for (operation, cell) in self.operations.iter_mut().zip(&window.cells) {
            operation.add(window, cell);
        }
        self.elapsed = window.until;
    }

    fn end(&mut self, end: End) {
        self.add(end.last);
        self.failures.merge(end.failures);
        self.not_sent += end.not_sent;
        self.connections_lost += end.connections_lost;
    }

    fn add(&mut self, window: Window) {
        match self.open.get_mut(&window.number) {
            Some((count, known)) => {
                *count += 1;
                known.add(&window);
            }
            None => {
                self.open.insert(window.number, (1, window));
            }
        }
    }

    /// Finalizes the remaining sampling windows at the end of the run. Drops a window that has zero
    /// length and no replies.
    fn finish(&mut self, on_progress: &mut impl FnMut(Progress<'_>)) {
        for (_, (_, window)) in std::mem::take(&mut self.open) {
            let answers = window
                .cells
                .iter()
                .any(|cell| cell.successful + cell.failed > 0);
            if answers || window.until > window.from {
                self.close(&window, on_progress);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(number: usize, successful: u64, until_ms: u64) -> Window {
        let mut cell = Cell::empty().unwrap();
        cell.successful = successful;
        let from = Duration::from_secs(1) * u32::try_from(number).unwrap();
        Window {
            number,
            from,
            until: Duration::from_millis(until_ms),
            cells: vec![cell],
        }
    }

    fn end(last: Window) -> End {
        End {
            last,
            failures: Failures::default(),
            not_sent: 1,
            connections_lost: 2,
        }
    }

    #[test]
    fn results_from_several_threads_are_merged_into_one_row_per_sampling_window() {
        let mut collected = Collected::new(2, vec![Cell::empty().unwrap()]);
        let mut shown = Vec::new();
        let mut on_progress = |progress: Progress<'_>| {
            if let Progress::Window(window) = progress {
                shown.push((window.number, window.cells[0].successful));
            }
        };
        collected.window(window(0, 1, 1000), &mut on_progress);
        collected.window(window(1, 2, 2000), &mut on_progress);
        collected.window(window(0, 10, 1000), &mut on_progress);
        // One thread finishes during its third sampling window, and the other thread during its
        // second.
        collected.end(end(window(2, 4, 2010)));
        collected.end(end(window(1, 20, 1990)));
        collected.finish(&mut on_progress);
        assert_eq!(shown, [(0, 11), (1, 22), (2, 4)]);
        // Only the per-window summary rows and the overall total are kept.
        let [operation] = collected.operations.as_slice() else {
            panic!("expected one operation");
        };
        let rows = operation.rows.iter();
        let rows: Vec<(f64, u64)> = rows
            .map(|row| (row.elapsed_seconds, row.successful))
            .collect();
        assert_eq!(rows, [(1.0, 11), (2.0, 22), (2.01, 4)]);
        assert_eq!(operation.all.successful, 37);
        assert_eq!(collected.elapsed, Duration::from_millis(2010));
        assert_eq!((collected.not_sent, collected.connections_lost), (2, 4));
    }

    #[test]
    fn sampling_window_with_zero_length_and_no_replies_is_dropped() {
        let mut collected = Collected::new(1, vec![Cell::empty().unwrap()]);
        collected.end(end(window(3, 0, 3000)));
        collected.finish(&mut |_| {});
        assert!(collected.operations[0].rows.is_empty());
    }

    #[test]
    fn interrupted_benchmark_resumes_suspended_nodes_and_skips_other_faults() {
        let mut settings = super::super::report::tests::settings(1);
        settings.faults = ["1h:kill a", "2h:cont a", "3h:run true"]
            .map(|fault| fault.parse().unwrap())
            .into();
        // Drop the channel's sender at once, to simulate that all threads have finished.
        let (_, receiver) = mpsc::channel();
        let marks = |stop| {
            let mut collected = Collected::new(1, Vec::new());
            let (start, stop) = (Instant::now(), AtomicBool::new(stop));
            let marks = collect(
                &receiver,
                &settings,
                &mut [],
                start,
                &stop,
                &mut collected,
                &mut |_| {},
            );
            marks.into_iter().map(|mark| mark.label).collect::<Vec<_>>()
        };
        assert_eq!(marks(true), ["cont a"]);
        assert_eq!(marks(false), [""; 0]);
    }
}
