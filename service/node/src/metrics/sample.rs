//! States a metric once: its description, its name and its value.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};

/// Registers each `name => metric`, with its doc comment as the help text.
macro_rules! register {
    ($registry:ident, $($(#[doc = $help:literal])+ $name:literal => $metric:expr,)*) => {
        $($registry.register($name, concat!($($help),+).trim(), $metric);)*
    };
}
pub(crate) use register;

type Labels<const N: usize> = [(&'static str, String); N];

pub(crate) fn gauge(value: impl TryInto<i64>) -> ConstGauge {
    ConstGauge::new(value.try_into().unwrap_or(i64::MAX))
}

/// Returns a gauge for each combination of label values.
pub(crate) fn gauges<const N: usize>(
    labels: [&'static str; N],
    samples: impl IntoIterator<Item = ([impl ToString; N], u64)>,
) -> Family<Labels<N>, Gauge<u64, AtomicU64>> {
    family(labels, samples, |gauge: &Gauge<u64, AtomicU64>, value| gauge.set(value))
}

pub(crate) fn counters<const N: usize>(
    labels: [&'static str; N],
    samples: impl IntoIterator<Item = ([impl ToString; N], u64)>,
) -> Family<Labels<N>, Counter> {
    family(labels, samples, |counter: &Counter, value| counter.inc_by(value))
}

fn family<const N: usize, M: Default>(
    labels: [&'static str; N],
    samples: impl IntoIterator<Item = ([impl ToString; N], u64)>,
    set: fn(&M, u64) -> u64,
) -> Family<Labels<N>, M> {
    let family = Family::default();
    for (values, value) in samples {
        set(&family.get_or_create(&std::array::from_fn(|at| (labels[at], values[at].to_string()))), value);
    }
    family
}
