//! A node's metrics, as plain data.
//!
//! Names follow Prometheus: a prefix, base units, counters without the `_total` that an exporter adds. A histogram is three
//! counters, whose names end in `_bucket`, `_sum` and `_count`. [`open_metrics`] writes them as one histogram.

mod text;

pub use text::open_metrics;

pub use crate::protocol::metrics::{Kind, Metric, Sample};

/// A gauge of the node itself. Its name gets the prefix `clusterluck_`.
#[must_use]
pub fn gauge(name: &str, help: &str, value: f64) -> Metric {
    Metric { samples: vec![Sample { labels: Vec::new(), value }], ..metric(Kind::Gauge, name, help) }
}

/// A metric without samples. Its name gets the prefix `clusterluck_`.
#[must_use]
pub fn metric(kind: Kind, name: &str, help: &str) -> Metric {
    Metric { name: format!("{PREFIX}{name}"), kind, help: help.to_owned(), samples: Vec::new() }
}

/// A size as a sample's value.
#[must_use]
pub fn number(number: usize) -> f64 {
    count(number as u64)
}

/// A count as a sample's value.
#[must_use]
#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53, which no counter here reaches")]
pub fn count(number: u64) -> f64 {
    number as f64
}

/// The prefix of every name.
pub(crate) const PREFIX: &str = "clusterluck_";
