//! A node's load, for `clusterluck top` and the dashboard.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use genserver::{System, short_name};
use netkernel::host;
use netkernel::statistics::Subject;

use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::activity::{Activity, ActivityReport, HotKeyInfo, MailboxInfo, SeriesInfo};
use crate::protocol::failure::Failure;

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
        server: server.pid.name().map_or_default(ToString::to_string),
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
