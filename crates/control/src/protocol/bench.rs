//! Commands that benchmark the link between two members.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Makes a node call and cast to another member for a while. It loads a live link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Bench {
    /// The other member's id.
    pub peer: String,
    /// How long each of the measurements takes, in milliseconds: at most 10,000.
    pub each_ms: u64,
    /// The size of a message's text: at most 1 MiB, and 4 MiB for all concurrent messages together.
    pub bytes: u64,
    /// The number of concurrent calls in the second measurement: at most 1,024.
    pub at_once: u64,
}

/// The results for sequential calls, concurrent calls and casts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Measurement {
    /// Messages that were handled.
    pub messages: u64,
    /// The total duration, in microseconds.
    pub took_us: u64,
    /// The median latency of calls, in microseconds.
    pub median_us: Option<u64>,
    /// The 99th percentile latency.
    pub most_us: Option<u64>,
    /// The maximum latency.
    pub longest_us: Option<u64>,
}

/// Makes a node run a target gen_server for [`Bench`], for half a minute. The answer is its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Stand {}

growing!(Bench, Measurement, Stand);
