//! The command that reports a node's load.

use std::collections::BTreeMap;

use netkernel::statistics::Histogram;
use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Asks a node for its [`ActivityReport`]. The cost does not depend on the number of keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Activity {}

/// A node's totals since it started. Rates come from two reports of one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct ActivityReport {
    /// Differs after each restart of the node.
    pub run: u64,
    /// The time since it started, in milliseconds.
    pub uptime_ms: u64,
    /// Its calls and operations.
    pub series: Vec<SeriesInfo>,
    /// Its hottest keys of the last five to ten seconds, the hottest first.
    pub hot_keys: Vec<HotKeyInfo>,
    /// Its named gen_servers that have waiting messages, the fullest first.
    pub mailboxes: Vec<MailboxInfo>,
}

/// The totals of one message or operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct SeriesInfo {
    /// `server`, `keyed` or `durable` for calls. Otherwise `table`, `lock`, `durable_store`, `disk` or `outgoing`.
    pub layer: String,
    /// The server, kind or table. Empty in the other layers.
    pub name: String,
    /// The type of the message, or the operation.
    pub operation: String,
    /// The latency of all completed operations, including failed ones. It is empty in the layer `outgoing`.
    pub latency: Histogram,
    /// The failed ones, by error.
    pub errors: BTreeMap<String, u64>,
    /// Calls from other nodes and to keys that have arrived, and have no reply yet.
    pub pending: u64,
}

/// A key that receives many messages.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct HotKeyInfo {
    /// `keyed` or `durable`.
    pub layer: String,
    /// The kind of its server.
    pub kind: String,
    /// The key.
    pub key: String,
    /// An estimate of its messages per second.
    pub per_second: f64,
    /// The messages in its mailbox at its last sample. `None` for a durable server.
    pub waiting: Option<u64>,
}

/// The mailbox of a named gen_server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct MailboxInfo {
    /// The server's name.
    pub server: String,
    /// The number of queued messages.
    pub waiting: u64,
    /// The mailbox's capacity.
    pub capacity: u64,
}

growing!(Activity, ActivityReport, SeriesInfo, HotKeyInfo, MailboxInfo);
