//! Encodes metric families. A name has its unit, but not the `_total` suffix.

use std::fmt::{Error, Result};

use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use vnode_store::Histogram;

type Begun<'a> = std::result::Result<Family<'a>, Error>;

/// The response to a scrape.
pub(super) struct Exposition<'a>(pub(super) DescriptorEncoder<'a>);

impl Exposition<'_> {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Value) -> Result {
        self.gauges(name, help)?.set(value)
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Value) -> Result {
        self.counters(name, help)?.set(value)
    }

    pub(super) fn gauges<'a>(&'a mut self, name: &'a str, help: &str) -> Begun<'a> {
        self.family(name, help, MetricType::Gauge)
    }

    pub(super) fn counters<'a>(&'a mut self, name: &'a str, help: &str) -> Begun<'a> {
        self.family(name, help, MetricType::Counter)
    }

    pub(super) fn histograms<'a>(&'a mut self, name: &'a str, help: &str) -> Begun<'a> {
        self.family(name, help, MetricType::Histogram)
    }

    /// Begins a family that declares its unit, which is appended to `name`.
    pub(super) fn seconds<'a>(
        &'a mut self,
        name: &'a str,
        help: &str,
        kind: MetricType,
    ) -> Begun<'a> {
        let unit = Some(&Unit::Seconds);
        let encoder = self.0.encode_descriptor(name, help, unit, kind)?;
        Ok(Family { encoder, kind })
    }

    fn family<'a>(&'a mut self, name: &'a str, help: &str, kind: MetricType) -> Begun<'a> {
        let encoder = self.0.encode_descriptor(name, help, None, kind)?;
        Ok(Family { encoder, kind })
    }
}

/// A metric whose header has been written, and whose series follow.
pub(super) struct Family<'a> {
    encoder: MetricEncoder<'a>,
    kind: MetricType,
}

impl Family<'_> {
    /// Writes the only series, which has no labels.
    pub(super) fn set(self, value: impl Value) -> Result {
        value.encode(self.encoder, self.kind)
    }

    pub(super) fn add(&mut self, labels: impl EncodeLabelSet, value: impl Value) -> Result {
        value.encode(self.encoder.encode_family(&labels)?, self.kind)
    }

    pub(super) fn extend(
        mut self,
        series: impl IntoIterator<Item = (impl EncodeLabelSet, impl Value)>,
    ) -> Result {
        let mut series = series.into_iter();
        series.try_for_each(|(labels, value)| self.add(labels, value))
    }
}

/// The value of one series.
pub(super) trait Value {
    fn encode(self, series: MetricEncoder<'_>, kind: MetricType) -> Result;
}

impl Value for f64 {
    fn encode(self, mut series: MetricEncoder<'_>, kind: MetricType) -> Result {
        match kind {
            MetricType::Counter => series.encode_counter::<NoLabelSet, _, u64>(&self, None),
            _ => series.encode_gauge(&self),
        }
    }
}

impl Value for u64 {
    fn encode(self, mut series: MetricEncoder<'_>, kind: MetricType) -> Result {
        match kind {
            MetricType::Counter => series.encode_counter::<NoLabelSet, _, u64>(&self, None),
            _ => series.encode_gauge(&i64::try_from(self).unwrap_or(i64::MAX)),
        }
    }
}

impl Value for i64 {
    fn encode(self, mut series: MetricEncoder<'_>, _: MetricType) -> Result {
        series.encode_gauge(&self)
    }
}

impl Value for usize {
    fn encode(self, series: MetricEncoder<'_>, kind: MetricType) -> Result {
        (self as u64).encode(series, kind)
    }
}

impl Value for bool {
    fn encode(self, series: MetricEncoder<'_>, kind: MetricType) -> Result {
        u64::from(self).encode(series, kind)
    }
}

/// A histogram of durations, in seconds.
pub(super) struct Times {
    /// Each bucket's upper bound and count; the last bound is infinite.
    buckets: Vec<(f64, u64)>,
    sum: f64,
}

impl Times {
    pub(super) fn new(bounds_us: &[u64], counts: &[u64], sum_us: u64) -> Times {
        let bounds = bounds_us.iter().map(|us| *us as f64 / 1e6);
        let bounds = bounds.chain([f64::INFINITY]);
        Times {
            buckets: bounds.zip(counts.iter().copied()).collect(),
            sum: sum_us as f64 / 1e6,
        }
    }
}

impl From<&Histogram> for Times {
    fn from(times: &Histogram) -> Times {
        Times {
            sum: times.sum().as_secs_f64(),
            ..Times::new(&Histogram::BOUNDS_US, times.counts(), 0)
        }
    }
}

impl Value for Times {
    fn encode(self, mut series: MetricEncoder<'_>, _: MetricType) -> Result {
        let count = self.buckets.iter().map(|(_, count)| count).sum();
        series.encode_histogram::<NoLabelSet>(self.sum, count, &self.buckets, None)
    }
}
