//! A node's load, for `clusterluck top` and the dashboard.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use genserver::{System, short_name};
use netkernel::host;
use netkernel::statistics::{Histogram, Subject};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::growing::growing;
use crate::node::Operated;
use crate::server::Run;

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

impl Run for Activity {
    async fn run(self, node: &Operated) -> Result<ActivityReport, Failure> {
        Ok(ActivityReport {
            run: node.journal.run,
            uptime_ms: u64::try_from(node.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            series: series(&node.servers),
            hot_keys: hot_keys(&node.servers),
            mailboxes: mailboxes(&node.servers),
        })
    }
}

/// Measures the syncs of the whole process from now on. A simulated node must not see those of its host.
pub(crate) fn measure_syncs(servers: &System) {
    static DISK: LazyLock<Arc<Subject>> = LazyLock::new(|| Arc::new(Subject::new("disk", "")));
    if !host::has_simulated_clock() {
        storage::observe_syncs(|took, is_ok| DISK.series("fsync").record(took, (!is_ok).then_some("io")));
        servers.statistics().insert(Arc::clone(&DISK));
    }
}

pub(crate) fn series(servers: &System) -> Vec<SeriesInfo> {
    let mut all = Vec::new();
    for subject in servers.statistics().subjects().iter().filter(|subject| subject.layer() != "internal") {
        // Types of two modules may have one short name.
        let mut operations = BTreeMap::<String, SeriesInfo>::new();
        for totals in subject.totals() {
            let series = operations.entry(short_name(totals.operation)).or_default();
            series.latency.merge(&totals.latency);
            series.pending += totals.pending;
            for (error, count) in totals.errors {
                *series.errors.entry(error.to_owned()).or_default() += count;
            }
        }
        all.extend(operations.into_iter().map(|(operation, series)| SeriesInfo {
            layer: subject.layer().to_owned(),
            name: subject.name().to_owned(),
            operation,
            ..series
        }));
    }
    all
}

fn hot_keys(servers: &System) -> Vec<HotKeyInfo> {
    let mut keys = Vec::new();
    for subject in servers.statistics().subjects() {
        keys.extend(subject.hot_keys().into_iter().map(|hot| HotKeyInfo {
            layer: subject.layer().to_owned(),
            kind: subject.name().to_owned(),
            key: hot.key,
            per_second: hot.per_second,
            waiting: hot.backlog.map(|messages| messages as u64),
        }));
    }
    keys.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
    keys.truncate(LISTED_MAX);
    keys
}

fn mailboxes(servers: &System) -> Vec<MailboxInfo> {
    let backlogged = servers.named_servers().into_iter().filter(|server| server.mailbox_messages > 0);
    let info = |server: genserver::ServerInfo| MailboxInfo {
        server: server.pid.name().map(ToString::to_string).unwrap_or_default(),
        waiting: server.mailbox_messages as u64,
        capacity: server.mailbox_capacity as u64,
    };
    let mut mailboxes: Vec<_> = backlogged.map(info).collect();
    mailboxes.sort_by_key(|mailbox| std::cmp::Reverse(mailbox.waiting));
    mailboxes.truncate(LISTED_MAX);
    mailboxes
}

/// More than a screen shows.
const LISTED_MAX: usize = 20;
