//! A run from its beginning to its end: connections, keys, threads, windows, faults.

use std::collections::{BTreeMap, HashSet};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use super::BenchError;
use super::client::{self, Dialer, NodeFacts};
use super::draw::Keys;
use super::faults::{Fault, Mark};
use super::generator::{End, Generator, Orders, Told};
use super::pace::Pace;
use super::report::Row;
use super::stream::Stream;
use super::values::Values;
use super::windows::{Cell, Failures, Window, Windows};
use super::worker::{Shared, Tally, Worker};
use super::workload::Workload;

/// How late a fault may come.
const NAP: Duration = Duration::from_millis(5);

/// What to run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The operations and their weights.
    pub workload: Workload,
    /// Where clients connect; workers are spread over them in turn.
    pub nodes: Vec<SocketAddr>,
    /// How they connect.
    pub dialer: Dialer,
    /// Connections, each with operations of its own.
    pub workers: u16,
    /// Threads that they share.
    pub threads: u16,
    /// Operations that a worker has in flight.
    pub pipeline: usize,
    /// Keys are numbers from this one on.
    pub first_key: u64,
    /// How many there are.
    pub keys: u64,
    /// Exponent of the Zipf distribution that keys are drawn from; without it each is as likely as any other.
    pub zipf: Option<f64>,
    /// Bytes of a value.
    pub value_bytes: usize,
    /// Operations a second in an open loop; a closed loop without it.
    pub rate: Option<u64>,
    /// How long to measure.
    pub duration: Duration,
    /// What is counted together in graphs and CSV.
    pub window: Duration,
    /// Longest wait for an answer.
    pub timeout: Duration,
    /// Decides operations and keys.
    pub seed: u64,
    /// What goes wrong meanwhile.
    pub faults: Vec<Fault>,
}

/// What is told while it runs.
pub enum Progress<'a> {
    /// All keys have been filled, which took so long.
    Filled(u64, Duration),
    /// A window is over.
    Window(&'a Window),
    /// Something was done to the nodes.
    Mark(&'a Mark),
}

/// What came of it.
pub struct Outcome {
    /// The nodes as they were before.
    pub(super) nodes: Vec<NodeFacts>,
    /// How long it took to fill the keys, if they were.
    pub(super) filled: Option<Duration>,
    /// In the order of the workload.
    pub(super) operations: Vec<Measured>,
    /// For how long something was asked.
    pub(super) elapsed: Duration,
    pub(super) failures: Failures,
    pub(super) not_sent: u64,
    pub(super) connections_lost: u64,
    pub(super) marks: Vec<Mark>,
    /// Whether it was ended before its time.
    pub(super) interrupted: bool,
}

/// One operation, over the whole run and window by window.
#[derive(Clone)]
pub(super) struct Measured {
    pub(super) all: Cell,
    /// In order.
    pub(super) rows: Vec<Row>,
}

impl Measured {
    /// Nothing yet.
    pub(super) fn new(empty: Cell) -> Self {
        Self {
            all: empty,
            rows: Vec::new(),
        }
    }

    /// Takes in its cell of the next window, of which only a row stays: the histograms of a long run would fill the memory.
    pub(super) fn add(&mut self, window: &Window, cell: &Cell) {
        self.all.add(cell);
        self.rows.push(Row::new(window, cell));
    }
}

/// Runs it. `stop` ends it early; `tell` hears of each window, while answers are waited for elsewhere.
///
/// # Errors
/// A node cannot be reached or does not take the keys, a fault cannot be done, the system refuses; nothing is measured then.
pub fn run(
    settings: &Settings,
    stop: &AtomicBool,
    mut tell: impl FnMut(Progress<'_>),
) -> Result<Outcome, BenchError> {
    let mut nodes = look(settings)?;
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
        tell(Progress::Filled(settings.keys, took));
        filled = Some(took);
    }
    let empty = Cell::empty().map_err(BenchError::histogram)?;
    let cells = vec![empty; shared.workload.operations.len()];
    let generators = generators(settings, &shared, &cells, stop)?;
    let mut collected = Collected::new(generators.len(), cells);
    let (sender, heard) = mpsc::channel();
    std::thread::scope(|scope| {
        let start = Instant::now();
        let running: Vec<_> = generators
            .into_iter()
            .map(|generator| {
                let sender: Sender<Told> = sender.clone();
                scope.spawn(move || generator.run(start, &sender))
            })
            .collect();
        drop(sender);
        let marks = collect(
            &heard,
            settings,
            &mut nodes,
            start,
            stop,
            &mut collected,
            &mut tell,
        );
        for thread in running {
            let ended = thread.join().map_err(|_| BenchError::Thread)?;
            ended.map_err(BenchError::System)?;
        }
        collected.finish(&mut tell);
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

/// All nodes, which have to answer, and to be within reach of what is to go wrong.
fn look(settings: &Settings) -> Result<Vec<NodeFacts>, BenchError> {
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

/// A number that no other run has: values of an earlier one are not to pass for this one's.
fn run_number() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let nanos = since.map_or(0, |since| since.as_nanos());
    u64::try_from(nanos & u128::from(u64::MAX)).unwrap_or_default()
        ^ u64::from(std::process::id()) << 48
}

/// Fills all keys through all nodes at once. Returns those that were not taken at the first attempt.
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

/// The threads that make the load, each with its workers.
fn generators<'a>(
    settings: &'a Settings,
    shared: &'a Shared,
    cells: &[Cell],
    stop: &'a AtomicBool,
) -> Result<Vec<Generator<'a>>, BenchError> {
    let teams = teams(settings, shared)?;
    let threads = teams.len() as u64;
    let generator = |(lane, team)| {
        let pace = |rate| Pace::new(rate, lane, threads);
        let orders = Orders {
            shared,
            pipeline: settings.pipeline,
            pace: settings.rate.map(pace),
            duration: settings.duration,
            timeout: settings.timeout,
            nodes: &settings.nodes,
            dialer: &settings.dialer,
            stop,
        };
        let tally = Tally {
            windows: Windows::new(cells.to_vec(), settings.window, settings.duration),
            failures: Failures::default(),
        };
        Generator::new(orders, tally, team).map_err(BenchError::System)
    };
    (0..).zip(teams).map(generator).collect()
}

/// The workers of one thread: each with its connection, and the position of its node.
type Team = Vec<(Worker, Stream<TcpStream>, usize)>;

/// The workers with their connections, spread over threads.
fn teams(settings: &Settings, shared: &Shared) -> Result<Vec<Team>, BenchError> {
    let threads = settings.threads.min(settings.workers).max(1);
    let mut teams: Vec<Team> = (0..threads).map(|_| Vec::new()).collect();
    for number in 0..settings.workers {
        let position = usize::from(number) % settings.nodes.len().max(1);
        let Some(node) = settings.nodes.get(position) else {
            return Err(BenchError::NoNode);
        };
        let member = (
            Worker::new(number, shared),
            settings.dialer.connect(*node, settings.timeout)?,
            position,
        );
        if let Some(team) = teams.get_mut(usize::from(number % threads)) {
            team.push(member);
        }
    }
    Ok(teams)
}

/// Collects what threads tell until all are done, and does what is to go wrong meanwhile.
fn collect(
    heard: &Receiver<Told>,
    settings: &Settings,
    nodes: &mut [NodeFacts],
    start: Instant,
    stop: &AtomicBool,
    collected: &mut Collected,
    tell: &mut impl FnMut(Progress<'_>),
) -> Vec<Mark> {
    let mut faults = settings.faults.clone();
    faults.sort_by_key(|fault| fault.at);
    let mut marks: Vec<Mark> = Vec::new();
    let mut running = true;
    while running {
        let next = faults.first().map_or(settings.window, |fault| {
            fault.at.saturating_sub(start.elapsed()).max(NAP)
        });
        match heard.recv_timeout(next) {
            Ok(Told::Window(window)) => collected.window(window, tell),
            Ok(Told::End(end)) => collected.end(end),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => running = false,
        }
        let (elapsed, early) = (start.elapsed(), stop.load(Ordering::Relaxed));
        // Who ends a run early wants no more harm, and no node that stays stopped.
        let due = |fault: &mut Fault| match early {
            true => fault.resumes(),
            false => fault.at <= elapsed,
        };
        for fault in faults.extract_if(.., due) {
            let mark = fault.act(elapsed, nodes, &settings.dialer);
            tell(Progress::Mark(&mark));
            marks.push(mark);
        }
    }
    for mark in &mut marks {
        if mark.has_failed() {
            tell(Progress::Mark(mark));
        }
    }
    marks
}

/// What all threads have told so far.
struct Collected {
    threads: usize,
    /// What the windows that are whole add up to.
    operations: Vec<Measured>,
    /// The end of the last of them.
    elapsed: Duration,
    /// Windows that not all threads have closed, and how many have.
    open: BTreeMap<usize, (usize, Window)>,
    failures: Failures,
    not_sent: u64,
    connections_lost: u64,
}

impl Collected {
    /// Nothing yet, of so many threads and an empty cell for each operation.
    fn new(threads: usize, cells: Vec<Cell>) -> Self {
        Self {
            threads,
            operations: cells.into_iter().map(Measured::new).collect(),
            elapsed: Duration::ZERO,
            open: BTreeMap::new(),
            failures: Failures::default(),
            not_sent: 0,
            connections_lost: 0,
        }
    }

    /// Takes a thread's window in; one that all threads have closed is whole.
    fn window(&mut self, window: Window, tell: &mut impl FnMut(Progress<'_>)) {
        self.add(window);
        while let Some(entry) = self
            .open
            .first_entry()
            .filter(|entry| entry.get().0 == self.threads)
        {
            let (_, window) = entry.remove();
            self.close(&window, tell);
        }
    }

    fn close(&mut self, window: &Window, tell: &mut impl FnMut(Progress<'_>)) {
        tell(Progress::Window(window));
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

    /// Closes what is open: the last window, and those of a run that was ended early. One without time or answers is none.
    fn finish(&mut self, tell: &mut impl FnMut(Progress<'_>)) {
        for (_, (_, window)) in std::mem::take(&mut self.open) {
            let answers = window
                .cells
                .iter()
                .any(|cell| cell.successful + cell.failed > 0);
            if answers || window.until > window.from {
                self.close(&window, tell);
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
    fn windows_of_several_threads_become_one_row_each_in_order() {
        let mut collected = Collected::new(2, vec![Cell::empty().unwrap()]);
        let mut shown = Vec::new();
        let mut tell = |progress: Progress<'_>| {
            if let Progress::Window(window) = progress {
                shown.push((window.number, window.cells[0].successful));
            }
        };
        collected.window(window(0, 1, 1000), &mut tell);
        collected.window(window(1, 2, 2000), &mut tell);
        collected.window(window(0, 10, 1000), &mut tell);
        // One thread was ended in its third window, the other in its second.
        collected.end(end(window(2, 4, 2010)));
        collected.end(end(window(1, 20, 1990)));
        collected.finish(&mut tell);
        assert_eq!(shown, [(0, 11), (1, 22), (2, 4)]);
        // Of what was counted only rows and one sum stay.
        let [operation] = collected.operations.as_slice() else {
            panic!("one operation");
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
    fn a_window_without_time_or_answers_is_none() {
        let mut collected = Collected::new(1, vec![Cell::empty().unwrap()]);
        collected.end(end(window(3, 0, 3000)));
        collected.finish(&mut |_| {});
        assert!(collected.operations[0].rows.is_empty());
    }

    #[test]
    fn a_run_that_ends_early_lets_stopped_nodes_go_on_and_does_no_more_harm() {
        let mut settings = super::super::report::tests::settings(1);
        settings.faults = ["1h:kill a", "2h:cont a", "3h:run true"]
            .map(|fault| fault.parse().unwrap())
            .into();
        // All threads have ended.
        let (_, heard) = mpsc::channel();
        let marks = |stop| {
            let mut collected = Collected::new(1, Vec::new());
            let (start, stop) = (Instant::now(), AtomicBool::new(stop));
            let marks = collect(
                &heard,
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
