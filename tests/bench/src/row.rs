//! One row of the benchmark table. It measures the systems under comparison in turn, and prints
//! their medians and ratios.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::Bench;
use crate::nodes::Build;

/// The results of one measurement, each with its unit or description.
pub(crate) type Figures = Vec<(&'static str, f64)>;

type Measure<'a> = Box<dyn Fn() -> Figures + 'a>;

thread_local! {
    /// The table header that was printed last. A header is printed again only when the compared
    /// systems change.
    static HEADER: RefCell<String> = RefCell::default();
    static ANY_SELECTED: Cell<bool> = Cell::default();
}

pub(crate) fn any_selected() -> bool {
    ANY_SELECTED.get()
}

/// Prints the title of a new table.
pub(crate) fn title(title: &str) {
    HEADER.take();
    println!("\n== {title}");
}

impl Bench {
    /// Whether `--rows` selects the row with this name.
    pub(crate) fn selects(&self, name: &str) -> bool {
        let selected = self.rows.is_empty() || self.rows.iter().any(|words| has_all(name, words));
        ANY_SELECTED.set(any_selected() || selected);
        selected
    }

    /// Creates a table row that compares the builds of the host, by running `measure` on each
    /// build.
    pub(crate) fn row<'a>(
        &'a self,
        name: &str,
        measure: impl Fn(Build<'a>) -> Figures + 'a,
    ) -> Row<'a> {
        let row = Row {
            bench: self,
            name: name.into(),
            sides: Vec::new(),
        };
        let measure = Rc::new(measure);
        self.builds().fold(row, |row, build| {
            let measure = Rc::clone(&measure);
            row.beside(build.name(), move || measure(build))
        })
    }
}

fn has_all(name: &str, words: &str) -> bool {
    let has = |word: &str| {
        name.split([' ', ','])
            .any(|part| part.eq_ignore_ascii_case(word))
    };
    words
        .split([' ', ','])
        .filter(|word| !word.is_empty())
        .all(has)
}

#[must_use]
pub(crate) struct Row<'a> {
    bench: &'a Bench,
    name: String,
    sides: Vec<(&'static str, Measure<'a>)>,
}

impl<'a> Row<'a> {
    /// Adds a named measurement against which the host is compared.
    pub(crate) fn beside(mut self, name: &'static str, measure: impl Fn() -> Figures + 'a) -> Self {
        self.sides.push((name, Box::new(measure)));
        self
    }

    /// Adds a measurement of another system for comparison, unless `--no-peers` is given.
    pub(crate) fn peer(self, name: &'static str, measure: impl Fn() -> Figures + 'a) -> Self {
        match self.bench.no_peers {
            true => self,
            false => self.beside(name, measure),
        }
    }

    /// Runs one warm-up round, then measures all rounds. Returns the median of the first figure for
    /// each compared system.
    pub(crate) fn run(self) -> Vec<(&'static str, f64)> {
        self.measure(1, self.bench.rounds.into())
    }

    /// Measures all rounds without a warm-up round. Use it when a warm-up would not help, such as
    /// when each measurement starts its own nodes.
    pub(crate) fn run_cold(self) {
        self.measure(0, self.bench.rounds.into());
    }

    pub(crate) fn run_once(self) {
        self.measure(0, 1);
    }

    fn measure(&self, warm_ups: usize, rounds: usize) -> Vec<(&'static str, f64)> {
        if !self.bench.selects(&self.name) {
            return Vec::new();
        }
        let count = self.sides.len();
        let mut results = vec![Vec::new(); count];
        for round in 0..warm_ups + rounds {
            // Rotate the order in each round, so that the same side is not always measured first.
            for side in (0..count).map(|turn| (round + turn) % count) {
                let figures = self.sides[side].1();
                results[side].extend((round >= warm_ups).then_some(figures));
            }
        }
        self.print(&results);
        let sides = self.sides.iter().zip(&results);
        sides
            .map(|(side, rounds)| (side.0, median(column(rounds, 0))))
            .collect()
    }

    /// Prints one line for each metric. `results` is indexed first by the system or configuration
    /// under comparison, then by round.
    fn print(&self, results: &[Vec<Figures>]) {
        let mut header = format!("{:64}{:>10}", "", self.sides[0].0);
        for (name, _) in &self.sides[1..] {
            header += &format!("{name:>11}  ratio");
        }
        if HEADER.replace(header.clone()) != header {
            println!("{header}");
        }
        for (index, (figure, _)) in results[0][0].iter().enumerate() {
            let ours = column(&results[0], index);
            let name = if index == 0 { &self.name } else { "" };
            print!("{name:34}{figure:30}{:>10}", number(median(ours.clone())));
            for rounds in &results[1..] {
                let theirs = column(rounds, index);
                print!(
                    "{:>11}{:7.2}",
                    number(median(theirs.clone())),
                    ratio(&ours, &theirs)
                );
            }
            println!();
        }
    }
}

fn column(rounds: &[Figures], index: usize) -> Vec<f64> {
    rounds.iter().map(|figures| figures[index].1).collect()
}

/// Formats a number with two decimals below 10, one below 100, and none otherwise. Values of 1 or
/// more thus keep at least three significant digits.
fn number(value: f64) -> String {
    let decimals = [10.0, 100.0].iter().filter(|bound| value < **bound).count();
    format!("{value:.decimals$}")
}

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
}

pub(crate) fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() * percent).div_ceil(100) - 1]
}

/// The median of the per-round ratios `ours / theirs`. Dividing within each round cancels out
/// changes in the machine's speed between rounds.
fn ratio(ours: &[f64], theirs: &[f64]) -> f64 {
    median(
        ours.iter()
            .zip(theirs)
            .map(|(a, b)| if a == b { 1.0 } else { a / b })
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_percentiles_ignore_the_order_of_the_values() {
        assert_eq!(median(vec![9.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(vec![9.0, 1.0, 4.0, 2.0]), 3.0);
        assert_eq!(
            percentile((1..=200).rev().map(f64::from).collect(), 99),
            198.0
        );
        assert_eq!(percentile(vec![7.0], 99), 7.0);
    }

    #[test]
    fn benchmark_ratio_compares_measurements_from_the_same_round() {
        assert_eq!(ratio(&[2.0, 20.0, 6.0], &[1.0, 10.0, 12.0]), 2.0);
    }

    #[test]
    fn benchmark_row_filter_matches_whole_words() {
        assert!(has_all("three nodes, SET, P16", "set, three"));
        assert!(!has_all("three nodes, SET, P16", "SET P1"));
        assert!(!has_all("one node, HSET", "SET"));
    }
}
