//! The baseline of per-command costs that is checked into the repository, and the rule for
//! comparing measured costs with it.

use std::fmt;

use crate::row::median;

const COLUMNS: [&str; 4] = [
    "instructions",
    "allocations",
    "system calls",
    "peer messages",
];
/// The allowed increase of a count, as a fraction of its baseline.
const TOLERANCE: f64 = 0.03;
/// The precision of the baseline's numbers. A smaller increase is treated as a rounding error.
const PRECISION: f64 = 0.01;

/// The costs per command, in the order of [`COLUMNS`].
pub(super) type Counts = [f64; 4];

#[derive(Debug, PartialEq)]
pub(super) struct Baseline(Vec<(String, Counts)>);

pub(super) fn header() -> String {
    format!(
        "{:30}{}",
        "# per command",
        COLUMNS.map(|name| format!("{name:>20}")).concat()
    )
}

fn medians(samples: &[Counts]) -> Counts {
    std::array::from_fn(|column| median(samples.iter().map(|counts| counts[column]).collect()))
}

fn format(column: usize, count: f64) -> String {
    format!("{count:.*}", if column == 0 { 0 } else { 2 })
}

impl Baseline {
    pub(super) fn parse(text: &str) -> Baseline {
        let row = |line: &str| {
            let (name, counts) = line.split_once(':')?;
            let counts = counts.split_whitespace().map(|count| count.parse().ok());
            Some((
                name.to_owned(),
                counts.collect::<Option<Vec<f64>>>()?.try_into().ok()?,
            ))
        };
        let rows = text.lines().filter(|line| !line.starts_with('#'));
        Baseline(
            rows.map(|line| row(line).unwrap_or_else(|| panic!("not a row: {line}")))
                .collect(),
        )
    }

    fn get(&self, name: &str) -> Option<Counts> {
        self.0.iter().find(|row| row.0 == name).map(|row| row.1)
    }

    /// Sets the baseline of the report row `name` to the medians of `samples`.
    pub(super) fn record(&mut self, name: &str, samples: &[Counts]) {
        match self.0.iter_mut().find(|row| row.0 == name) {
            Some(row) => row.1 = medians(samples),
            None => self.0.push((name.into(), medians(samples))),
        }
    }

    /// Formats one report row: the medians of its samples, and how they differ from the baseline.
    pub(super) fn report(&self, name: &str, samples: &[Counts]) -> String {
        let cell = |(column, count): (usize, f64)| {
            let before = self
                .get(name)
                .map(|counts| counts[column])
                .filter(|before| *before > 0.0);
            let change = before.map(|before| format!("{:+.1} %", (count / before - 1.0) * 100.0));
            format!(
                "{:>11}{:>9}",
                format(column, count),
                change.unwrap_or_default()
            )
        };
        format!(
            "{name:30}{}",
            String::from_iter(medians(samples).into_iter().enumerate().map(cell))
        )
    }

    /// Describes each count that exceeds its baseline by more than the tolerance in every sample. A
    /// single high sample is ignored, because background work on a measured thread can inflate a
    /// count.
    pub(super) fn risen(&self, name: &str, samples: &[Counts]) -> Vec<String> {
        let Some(before) = self.get(name) else {
            return vec![format!("{name}: no baseline")];
        };
        let rise = |column: usize| {
            let lowest = samples
                .iter()
                .map(|counts| counts[column])
                .fold(f64::MAX, f64::min);
            let [from, to] = [before[column], lowest].map(|count| format(column, count));
            let has_risen = lowest - before[column] > (before[column] * TOLERANCE).max(PRECISION);
            has_risen.then(|| format!("{name}: {} rose from {from} to {to}", COLUMNS[column]))
        };
        (0..COLUMNS.len()).filter_map(rise).collect()
    }
}

impl fmt::Display for Baseline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "# Written by `make costs-baseline`; see README.md.\n{}",
            header()
        )?;
        self.0.iter().try_for_each(|(name, counts)| {
            let cells =
                [0, 1, 2, 3].map(|column| format!("{:>20}", format(column, counts[column])));
            writeln!(out, "{:30}{}", format!("{name}:"), cells.concat())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_check_fails_only_if_every_sample_is_more_than_three_percent_above_the_baseline() {
        let baseline = Baseline::parse("# comment\nSET: 1000 10 0.06 0\n");
        let risen = |samples: &[Counts]| baseline.risen("SET", samples);
        assert!(risen(&[[1030.0, 5.0, 0.064, 0.0], [2000.0, 20.0, 1.0, 1.0]]).is_empty());
        assert_eq!(
            risen(&[[1031.0, 10.0, 0.06, 0.0]]),
            ["SET: instructions rose from 1000 to 1031"]
        );
        assert_eq!(
            risen(&[[1000.0, 10.0, 0.06, 1.0]]),
            ["SET: peer messages rose from 0.00 to 1.00"]
        );
        assert_eq!(baseline.risen("GET", &[[0.0; 4]]), ["GET: no baseline"]);
    }

    #[test]
    fn recording_a_baseline_stores_medians_and_keeps_the_results_of_other_benchmarks() {
        let mut baseline = Baseline::parse("a, P1: 1 1 1 1\nb: 2 2 2 2\n");
        baseline.record("b", &[[9.0; 4], [3.0; 4], [4.0; 4]]);
        let expected = Baseline::parse("a, P1: 1 1 1 1\nb: 4 4 4 4\n");
        assert_eq!(Baseline::parse(&baseline.to_string()), expected);
    }
}
