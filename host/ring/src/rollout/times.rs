//! A histogram of call durations, so that percentiles can be computed across nodes.
//!
//! As in an HDR histogram, each power of two is divided into 16 buckets. A reported percentile
//! therefore exceeds the true value by at most 1/16.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The histogram's precision: the number of bits of a duration that are kept after its highest set
/// bit.
const DIGITS: u32 = 4;

/// A cumulative histogram of call durations, with at most a thousand buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// Maps each bucket's lower bound, in nanoseconds, to the number of calls in the bucket.
    counts: BTreeMap<u64, u64>,
    total_ns: u64,
}

impl Times {
    /// Counts a call.
    pub fn add(&mut self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).max(1);
        *self.counts.entry(begin(ns)).or_default() += 1;
        self.total_ns = self.total_ns.saturating_add(ns);
    }

    /// Merges two histograms.
    #[must_use]
    pub fn and(mut self, other: &Times) -> Times {
        for (bucket, count) in &other.counts {
            *self.counts.entry(*bucket).or_default() += count;
        }
        self.total_ns = self.total_ns.saturating_add(other.total_ns);
        self
    }

    /// The number of recorded calls.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    /// The mean duration; `None` without calls.
    #[must_use]
    pub fn mean(&self) -> Option<Duration> {
        let mean = self.total_ns.checked_div(self.count())?;
        Some(Duration::from_nanos(mean))
    }

    /// The duration at the given percentile; `None` without calls.
    #[must_use]
    pub fn within(&self, percent: u64) -> Option<Duration> {
        let wanted = u128::from(self.count()) * u128::from(percent);
        let mut below = 0;
        let bucket = self.counts.iter().find(|(_, count)| {
            below += u128::from(**count) * 100;
            below >= wanted
        });
        bucket.map(|(begin, _)| Duration::from_nanos(end(*begin)))
    }
}

/// The lower bound of a duration's bucket, in nanoseconds.
fn begin(ns: u64) -> u64 {
    ns & !(width(ns) - 1)
}

/// The largest duration in the bucket with this lower bound.
fn end(begin: u64) -> u64 {
    begin | (width(begin) - 1)
}

fn width(ns: u64) -> u64 {
    1 << ns.checked_ilog2().unwrap_or(0).saturating_sub(DIGITS)
}
