//! A histogram of durations, for metrics.

use std::time::Duration;

/// Counts durations into fixed buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; Histogram::BOUNDS_US.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// The inclusive upper bounds of the buckets, in microseconds. The last bucket has none.
    pub const BOUNDS_US: [u64; 16] = [
        1, 5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000,
        1_000_000, 5_000_000,
    ];

    /// Counts one duration.
    pub fn record(&mut self, took: Duration) {
        let bucket = Self::BOUNDS_US.partition_point(|us| Duration::from_micros(*us) < took);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.sum = self.sum.saturating_add(took);
    }

    /// The count of each bucket. The counts are not cumulative.
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_bucket_includes_its_upper_bound() {
        let mut histogram = Histogram::default();
        for nanos in [1_000, 1_001, 5_000, 6_000_000_000] {
            histogram.record(Duration::from_nanos(nanos));
        }
        assert_eq!(histogram.counts()[..3], [1, 2, 0]);
        assert_eq!(histogram.counts().last(), Some(&1));
        assert_eq!(histogram.sum(), Duration::from_nanos(6_000_007_001));
    }
}
