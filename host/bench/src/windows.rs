//! Counts and latency histograms of operations, per sampling window.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::{CreationError, Histogram};

/// Significant digits of recorded latencies, for an error of at most 0.1 %.
const DIGITS: u8 = 3;

/// The success and failure counts and the latency histogram of one operation in one sampling
/// window.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The number of correct replies.
    pub successful: u64,
    /// The number of errors, incorrect replies and missing replies.
    pub failed: u64,
    /// Latencies of successful operations, in microseconds. Failures are excluded, so that fast
    /// error replies do not make the latency look better.
    pub(super) latency: Histogram<u64>,
}

impl Cell {
    /// Creates an empty result, with zero counts and an empty histogram.
    ///
    /// # Errors
    /// Never fails in practice, because `DIGITS` is a valid precision.
    pub(super) fn empty() -> Result<Self, CreationError> {
        let latency = Histogram::new(DIGITS)?;
        Ok(Self {
            successful: 0,
            failed: 0,
            latency,
        })
    }

    /// The latency at `quantile` (0 to 1), in microseconds.
    pub fn micros_at(&self, quantile: f64) -> u64 {
        self.latency.value_at_quantile(quantile)
    }

    /// Adds the counts and latencies of `other` to this result.
    pub(super) fn add(&mut self, other: &Self) {
        self.successful += other.successful;
        self.failed += other.failed;
        // Ignore the result: adding cannot fail, because the histogram resizes automatically.
        let _ = self.latency.add(&other.latency);
    }
}

/// The results of all operations in one sampling window, either from one thread or merged over all
/// threads.
#[derive(Clone, Debug)]
pub struct Window {
    /// The window's index, starting at 0.
    pub(super) number: usize,
    /// The window's start, measured from the start of the run.
    pub(super) from: Duration,
    /// The window's end, measured from the start of the run.
    pub(super) until: Duration,
    /// The results of each operation, in the order of the workload's operations.
    pub(super) cells: Vec<Cell>,
}

impl Window {
    /// The window's end, measured from the start of the run.
    pub fn until(&self) -> Duration {
        self.until
    }

    /// The window's duration.
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }

    /// Returns the combined results of all operations. Returns `None` only if the workload has no
    /// operations.
    pub fn whole(&self) -> Option<Cell> {
        let (first, others) = self.cells.split_first()?;
        let mut all = first.clone();
        others.iter().for_each(|other| all.add(other));
        Some(all)
    }

    /// Merges another thread's results for the same window.
    pub(super) fn add(&mut self, other: &Self) {
        self.until = self.until.max(other.until);
        for (own, other) in self.cells.iter_mut().zip(&other.cells) {
            own.add(other);
        }
    }
}

/// Records one thread's results, and divides them into consecutive sampling windows.
#[derive(Debug)]
pub(super) struct Windows {
    length: Duration,
    /// The index of the run's final sampling window, which is extended until the last reply
    /// arrives.
    last: usize,
    empty: Vec<Cell>,
    open: Window,
}

impl Windows {
    /// Creates a recorder with sampling windows of `length`, for a run of `duration`. `empty` has
    /// one empty result per operation.
    pub(super) fn new(empty: Vec<Cell>, length: Duration, duration: Duration) -> Self {
        let count = duration.as_nanos().div_ceil(length.as_nanos().max(1));
        Self {
            length,
            last: usize::try_from(count.saturating_sub(1)).unwrap_or(usize::MAX),
            open: window(0, Duration::ZERO, empty.clone()),
            empty,
        }
    }

    /// Records a correct reply and its latency.
    pub(super) fn succeed(&mut self, operation: usize, latency: Duration) {
        if let Some(cell) = self.open.cells.get_mut(operation) {
            cell.successful += 1;
            // Latencies are recorded as at least 1 µs, the histogram's resolution.
            let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
            // Use `record`, which resizes the histogram and cannot fail. `saturating_record` would
            // clamp the value to the histogram's current range.
            let _ = cell.latency.record(micros.max(1));
        }
    }

    /// Records an error, an incorrect reply or a missing reply.
    pub(super) fn fail(&mut self, operation: usize) {
        if let Some(cell) = self.open.cells.get_mut(operation) {
            cell.failed += 1;
        }
    }

    /// When the current sampling window ends, measured from the start of the run. `None` for the
    /// final window, which has no fixed end.
    pub(super) fn ends(&self) -> Option<Duration> {
        (self.open.number < self.last).then(|| self.open.from + self.length)
    }

    /// If the current sampling window ended at or before `elapsed`, returns it and starts the next
    /// window.
    pub(super) fn next(&mut self, elapsed: Duration) -> Option<Window> {
        let end = self.ends().filter(|end| *end <= elapsed)?;
        let next = window(self.open.number + 1, end, self.empty.clone());
        let mut window = std::mem::replace(&mut self.open, next);
        window.until = end;
        Some(window)
    }

    /// Ends the current sampling window at `elapsed`, and returns it as the run's final window.
    pub(super) fn end(mut self, elapsed: Duration) -> Window {
        self.open.until = elapsed.max(self.open.from);
        self.open
    }
}

fn window(number: usize, from: Duration, cells: Vec<Cell>) -> Window {
    Window {
        number,
        from,
        until: from,
        cells,
    }
}

/// Maps an operation index and failure kind to the failure count and the first failure's message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Failures(pub(super) BTreeMap<(usize, String), (u64, String)>);

impl Failures {
    /// Counts one failure. Calls `message` only for the first failure of this operation and kind.
    pub(super) fn add(&mut self, operation: usize, kind: &str, message: impl FnOnce() -> String) {
        let failures = self.0.entry((operation, kind.to_owned()));
        failures.or_insert_with(|| (0, message())).0 += 1;
    }

    /// Merges another thread's failures.
    pub(super) fn merge(&mut self, other: Self) {
        for (place, (count, message)) in other.0 {
            self.0.entry(place).or_insert((0, message)).0 += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn cells(count: usize) -> Vec<Cell> {
        vec![Cell::empty().unwrap(); count]
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn periods_without_replies_produce_empty_sampling_windows() {
        let mut windows = Windows::new(cells(1), SECOND, ms(5000));
        windows.succeed(0, ms(3));
        assert!(windows.next(ms(999)).is_none());
        let closed: Vec<(usize, u64)> = std::iter::from_fn(|| windows.next(ms(3500)))
            .map(|window| (window.number, window.cells[0].successful))
            .collect();
        assert_eq!(closed, [(0, 1), (1, 0), (2, 0)]);
        assert_eq!(windows.ends(), Some(ms(4000)));
    }

    #[test]
    fn final_sampling_window_stays_open_for_replies_that_arrive_after_the_run() {
        let mut windows = Windows::new(cells(1), SECOND, ms(1500));
        assert_eq!(
            windows.next(ms(1000)).map(|window| window.until),
            Some(SECOND)
        );
        assert_eq!(windows.ends(), None);
        assert!(windows.next(ms(9000)).is_none());
        windows.fail(0);
        let last = windows.end(ms(1500));
        assert_eq!(
            (last.number, last.from, last.until, last.cells[0].failed),
            (1, SECOND, ms(1500), 1)
        );
    }

    #[test]
    fn latencies_keep_three_significant_digits_and_exclude_failed_operations() {
        let mut windows = Windows::new(cells(2), SECOND, SECOND);
        for latency in [
            Duration::from_nanos(10),
            ms(1),
            ms(2),
            Duration::from_secs(100),
        ] {
            windows.succeed(1, latency);
        }
        windows.fail(1);
        let cell = &windows.end(SECOND).cells[1];
        assert_eq!(
            (cell.successful, cell.failed, cell.latency.len()),
            (4, 1, 4)
        );
        assert_eq!(cell.latency.min(), 1);
        assert!((100_000_000..=100_100_000).contains(&cell.latency.max()));
    }

    #[test]
    fn failures_are_counted_by_operation_and_kind_with_the_first_message() {
        let mut all = Failures::default();
        for (operation, kind, message) in [
            (0, "TIMEOUT", "a"),
            (1, "TIMEOUT", "b"),
            (0, "ERR", "c"),
            (0, "TIMEOUT", "d"),
        ] {
            all.add(operation, kind, || message.into());
        }
        let mut other = Failures::default();
        other.add(0, "TIMEOUT", || "e".into());
        all.merge(other);
        let rows: Vec<_> = all
            .0
            .iter()
            .map(|((op, kind), (count, message))| (*op, kind.as_str(), *count, message.as_str()))
            .collect();
        assert_eq!(
            rows,
            [
                (0, "ERR", 1, "c"),
                (0, "TIMEOUT", 3, "a"),
                (1, "TIMEOUT", 1, "b")
            ]
        );
    }

    proptest! {
        #[test]
        fn sampling_windows_are_contiguous_and_count_every_reply_once(steps in prop::collection::vec((0..700_u64, 0..3_u8), 0..60), duration in 1..20_000_u64) {
            let mut windows = Windows::new(cells(1), SECOND, ms(duration));
            let (mut now, mut good, mut bad) = (0, 0, 0);
            let mut closed = Vec::new();
            for (step, what) in steps {
                now += step;
                closed.extend(std::iter::from_fn(|| windows.next(ms(now))));
                match what {
                    0 => { windows.fail(0); bad += 1; }
                    _ => { windows.succeed(0, ms(1)); good += 1; }
                }
            }
            closed.push(windows.end(ms(now)));
            prop_assert_eq!(closed.iter().map(|window| window.cells[0].successful).sum::<u64>(), good);
            prop_assert_eq!(closed.iter().map(|window| window.cells[0].failed).sum::<u64>(), bad);
            for (number, window) in closed.iter().enumerate() {
                prop_assert_eq!(window.number, number);
                prop_assert_eq!(window.from, SECOND * u32::try_from(number).unwrap());
                prop_assert!(number + 1 == closed.len() || window.until == window.from + SECOND);
            }
            prop_assert!(closed.len() as u64 <= duration.div_ceil(1000));
        }
    }
}
