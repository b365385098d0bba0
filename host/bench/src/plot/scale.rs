//! Chart axes: their ranges, scales and tick labels.

use std::ops::Range;

use plotters::coord::ranged1d::{KeyPointHint, NoDefaultFormatting, Ranged, ValueFormatter};
use plotters::coord::types::RangedCoordf64;

use crate::figures::{compact, latency, short};

/// A chart axis. Its coordinates are seconds, operation counts, the base-10 logarithm of a latency
/// in microseconds, or the number of nines in a percentile.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Axis {
    pub(crate) label: String,
    from: f64,
    to: f64,
    /// The position and label of each tick.
    ticks: Vec<(f64, String)>,
}

impl Axis {
    /// A time axis, in seconds from the start of the run.
    pub(crate) fn seconds(end: f64) -> Self {
        let end = end.max(0.001);
        let step = step(end / 9.0);
        let ticks = multiples(step, end);
        Self {
            label: "seconds since the run started".into(),
            from: 0.0,
            to: end,
            ticks: ticks.map(|tick| (tick, short(tick, 3))).collect(),
        }
    }

    /// A linear axis from zero to a round number at or above `largest`.
    pub(crate) fn from_zero(label: &str, largest: f64) -> Self {
        let largest = if largest > 0.0 { largest } else { 1.0 };
        let step = step(largest / 5.0);
        let to = (largest / step).ceil() * step;
        let ticks = multiples(step, to).map(|tick| (tick, compact(tick)));
        Self {
            label: label.into(),
            from: 0.0,
            to,
            ticks: ticks.collect(),
        }
    }

    /// Creates a logarithmic latency axis that covers `smallest` to `largest` microseconds,
    /// extended to round numbers.
    pub(crate) fn latency(smallest: f64, largest: f64) -> Self {
        let round = |log: f64, up: bool| {
            let (decade, rest) = (log.floor(), log - log.floor());
            let mut steps = LOG_STEPS.into_iter();
            let found = match up {
                true => steps.find(|step| *step >= rest - 1e-9),
                false => steps.rfind(|step| *step <= rest + 1e-9),
            };
            decade + found.unwrap_or_default()
        };
        let smallest = log(smallest.max(1.0));
        let (from, to) = (
            round(smallest, false),
            round(log(largest.max(1.0)).max(smallest + 0.01), true),
        );
        // If the axis spans at most about three powers of ten, also add ticks at 2 and 5 times each
        // power of ten.
        let fine = to - from < 3.1;
        let mut ticks = Vec::new();
        let mut decade = from.floor();
        while decade <= to {
            for step in LOG_STEPS
                .into_iter()
                .take(3)
                .filter(|step| fine || *step == 0.0)
            {
                let at = decade + step;
                if (from - 1e-9..=to + 1e-9).contains(&at) {
                    ticks.push((at, name(at)));
                }
            }
            decade += 1.0;
        }
        Self {
            label: "latency".into(),
            from,
            to,
            ticks,
        }
    }

    /// Creates a logarithmic percentile axis, on which 90%, 99% and 99.9% are evenly spaced, as in
    /// HdrHistogram's plots.
    pub(crate) fn percentiles(operations: u64) -> Self {
        let to = nines_of(operations).max(1.0);
        let mut ticks: Vec<(f64, String)> = [0.0, 50.0]
            .map(|percent| (nines(percent), format!("{percent}%")))
            .into();
        let mut number = 1.0;
        let mut name = String::from("90");
        while number <= to + 1e-9 {
            ticks.push((number, format!("{name}%")));
            name = match number {
                1.0 => "99".into(),
                2.0 => "99.9".into(),
                _ => format!("{name}9"),
            };
            number += 1.0;
        }
        Self {
            label: "percentile".into(),
            from: 0.0,
            to,
            ticks,
        }
    }

    /// The position of a value along the axis, from 0 to 1.
    pub(crate) fn share(&self, value: f64) -> f64 {
        ((value - self.from) / (self.to - self.from)).clamp(0.0, 1.0)
    }
}

impl Ranged for Axis {
    type FormatOption = NoDefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, pixels: (i32, i32)) -> i32 {
        RangedCoordf64::from(0.0..1.0).map(&self.share(*value), pixels)
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.ticks.iter().map(|(value, _)| *value).collect()
    }

    fn range(&self) -> Range<f64> {
        self.from..self.to
    }
}

impl ValueFormatter<f64> for Axis {
    fn format_ext(&self, value: &f64) -> String {
        let tick = self.ticks.iter().find(|(tick, _)| tick == value);
        tick.map(|(_, label)| label.clone()).unwrap_or_default()
    }
}

/// The base-10 logarithms of 1, 2, 5 and 10.
const LOG_STEPS: [f64; 4] = [
    0.0,
    std::f64::consts::LOG10_2,
    1.0 - std::f64::consts::LOG10_2,
    1.0,
];

/// Maps microseconds to the logarithmic axis.
pub(crate) fn log(micros: f64) -> f64 {
    micros.max(1.0).log10()
}

/// Converts a percentile to its number of nines, which is its position on the percentile axis: 0
/// gives 0, 90 gives 1, 99 gives 2, and 100 gives infinity.
pub(crate) fn nines(percentile: f64) -> f64 {
    -((100.0 - percentile).max(0.0) / 100.0).log10()
}

/// Returns the slowest sample's position on the percentile axis. `operations` is the number of
/// samples.
pub(crate) fn nines_of(operations: u64) -> f64 {
    (operations.max(1) as f64).log10()
}

/// Formats the label of a tick on the logarithmic axis, such as `50 µs`.
fn name(at: f64) -> String {
    let text = latency(10_f64.powf(at).round());
    // Ticks are round numbers, so drop the trailing zeros of `1.00 ms` and `10.0 ms`.
    match text.split_once(' ') {
        Some((number, unit)) if number.contains('.') => {
            format!(
                "{} {unit}",
                number.trim_end_matches('0').trim_end_matches('.')
            )
        }
        _ => text,
    }
}

/// Returns the smallest tick spacing that is at least `least` and is 1, 2 or 5 times a power of
/// ten.
fn step(least: f64) -> f64 {
    let decade = 10_f64.powf(least.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * decade);
    steps
        .into_iter()
        .find(|step| *step >= least * (1.0 - 1e-9))
        .unwrap_or(decade * 10.0)
}

fn multiples(step: f64, end: f64) -> impl Iterator<Item = f64> {
    (0..1000_u32)
        .map(move |number| f64::from(number) * step)
        .take_while(move |tick| *tick <= end * (1.0 + 1e-9))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(axis: &Axis) -> Vec<&str> {
        axis.ticks.iter().map(|(_, name)| name.as_str()).collect()
    }

    #[test]
    fn axis_ticks_are_at_round_values() {
        assert_eq!(
            names(&Axis::seconds(60.0)),
            ["0", "10", "20", "30", "40", "50", "60"]
        );
        assert_eq!(names(&Axis::seconds(2.0)), ["0", "0.5", "1", "1.5", "2"]);
        assert_eq!(
            names(&Axis::from_zero("", 187_000.0)),
            ["0", "50k", "100k", "150k", "200k"]
        );
        assert_eq!(
            names(&Axis::from_zero("", 0.0)),
            ["0", "0.2", "0.4", "0.6", "0.8", "1"]
        );
        assert_eq!(
            names(&Axis::latency(30.0, 900.0)),
            ["20 µs", "50 µs", "100 µs", "200 µs", "500 µs", "1 ms"]
        );
        assert_eq!(
            names(&Axis::latency(30.0, 2e6)),
            ["100 µs", "1 ms", "10 ms", "100 ms", "1 s"]
        );
        assert_eq!(
            names(&Axis::percentiles(20_000)),
            ["0%", "50%", "90%", "99%", "99.9%", "99.99%"]
        );
    }

    #[test]
    fn percentiles_90_99_and_99_9_are_evenly_spaced_on_the_axis() {
        for (percentile, place) in [
            (0.0, 0.0),
            (90.0, 1.0),
            (99.0, 2.0),
            (99.9, 3.0),
            (99.999, 5.0),
        ] {
            assert!(
                (nines(percentile) - place).abs() < 1e-6,
                "{percentile}: {}",
                nines(percentile)
            );
        }
        assert!(nines(100.0).is_infinite());
        assert_eq!(Axis::percentiles(1000).share(nines(100.0)), 1.0);
        assert!((nines_of(1000) - 3.0).abs() < 1e-9);
    }

    proptest! {
        #[test]
        fn plot_axis_covers_its_value_range_and_preserves_the_order_of_values(low in 1.0..1e7_f64, more in 0.0..1e7_f64, third in 0.0..1.0_f64) {
            let high = low + more;
            let middle = low + third * more;
            let axis = Axis::latency(low, high);
            let places = [low, middle, high].map(|micros| (log(micros) - axis.from) / (axis.to - axis.from));
            prop_assert!(places[0] >= -1e-6 && places[2] <= 1.0 + 1e-6, "{:?}", places);
            prop_assert!(places[0] <= places[1] && places[1] <= places[2]);
            prop_assert!((2..=12).contains(&axis.ticks.len()), "{:?}", axis.ticks);
            let axis = Axis::from_zero("", high);
            prop_assert!(axis.to >= high && axis.to <= high * 2.0);
            prop_assert!((3..=12).contains(&axis.ticks.len()), "{:?}", axis.ticks);
        }
    }
}
