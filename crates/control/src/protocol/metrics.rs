//! The wire form of metrics.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// A metric, with all its samples.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Metric {
    /// Its name, such as `clusterluck_link_messages_sent`.
    pub name: String,
    /// Counter or gauge.
    pub kind: Kind,
    /// Its help text.
    pub help: String,
    /// The values; none if there is nothing to measure now.
    pub samples: Vec<Sample>,
}

/// How a metric behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// It only grows, for as long as the measured object exists.
    Counter,
    /// It goes up and down.
    Gauge,
}

/// A value of a metric, with its labels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Sample {
    /// The labels, as names and values; empty for the node itself.
    pub labels: Vec<(String, String)>,
    /// The value, in the unit of the name.
    pub value: f64,
}

growing!(Metric, Sample);
