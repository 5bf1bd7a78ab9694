//! Turns off openraft's runtime statistics, by replacing the crate that it records them with.
//!
//! Only openraft's `runtime-stats` feature can read these histograms, and Holdfast does not enable it. openraft creates them
//! all the same, and the first one makes `base2histogram` fill 26 MB of lookup tables: half the memory of an idle node.
//! These types have the methods that openraft calls, and discard every sample.
//!
//! Delete this package once openraft or `base2histogram` builds the tables only on demand.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Returns an empty histogram.
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a sample.
    pub const fn record(&mut self, _value: u64) {}

    /// Discards equal samples.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns the percentiles of no samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The number of samples and their percentiles.
#[derive(Debug, Clone, Copy, Default)]
#[expect(missing_docs, reason = "each field is named after its percentile")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("not recorded")
    }
}

/// A chart of empty histograms.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Returns an empty chart.
    pub const fn new() -> Self {
        Self
    }

    /// Returns the chart unchanged.
    #[must_use]
    pub const fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }

    /// Returns the text of the chart.
    pub const fn detailed(&self) -> &'static str {
        ""
    }
}
