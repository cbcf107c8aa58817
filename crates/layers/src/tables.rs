//! Tables on the ring: where they belong, and what they report.

mod bulk;
mod commands;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use control::metrics::{Kind, Metric, Sample, count, metric};
use control::server::{BoxFuture, Commands, Layer};
use control::{
    Dataset, Finding, NodeStatus, Remaining, ReplicaSet, ReplicaState, Replication, Severity, TableInfo,
};
use genserver::{Locate, Located, Wire};
use gossip::{Status, View};
use hashring::Placement;
use netkernel::statistics::uncounted;
use netkernel::{Dispatch, NodeId, ServerName};
use table::{Health, OpenError, Settings, Tables};

use self::bulk::Uploads;
use self::commands::Operator;
use super::{Base, retry};

/// A node's tables. They follow its ring from their first use on, so that a node without any does nothing for them.
pub struct TableLayer {
    base: Base,
    tables: Tables,
    inbox: Arc<dyn Dispatch>,
    operator: Operator,
    uploads: Uploads,
    used: Once,
    /// The tables that the node itself retries to open.
    retried: Mutex<BTreeSet<String>>,
}

impl TableLayer {
    pub(super) fn new(base: &Base) -> Self {
        let tables =
            Tables::new(base.servers.clone(), base.data_dir.as_ref().map(|folder| folder.join(FOLDER)));
        if !base.allows_memory {
            tables.require_folder();
        }
        let (inbox, operator) = (Arc::new(tables.clone()), Operator::new(tables.clone()));
        Self {
            base: base.clone(),
            tables,
            inbox,
            operator,
            uploads: Uploads::default(),
            used: Once::new(),
            retried: Mutex::default(),
        }
    }

    fn retried(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.retried.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a table. Unless the arguments are invalid, a failure returns the task that retries it.
    ///
    /// # Errors
    ///
    /// [`OpenError`] for an invalid name or replication factor, and if the node has no data directory.
    pub async fn open_or_retry<T: Wire>(
        self: Arc<Self>,
        name: &str,
        copies: usize,
    ) -> Result<Option<BoxFuture<'static, ()>>, OpenError> {
        let (layer, table) = (Arc::clone(&self), name.to_owned());
        let open = move || layer.tables().table::<T>(&table).copies(copies).open();
        match open().await {
            Ok(_) => Ok(None),
            Err(error @ (OpenError::Name { .. } | OpenError::Copies { .. } | OpenError::NoDataDir)) => {
                Err(error)
            }
            Err(error) => {
                self.retried().insert(name.to_owned());
                let subject = subject(name);
                Ok(Some(Box::pin(async move { drop(retry::until_open(&subject, error, open).await) })))
            }
        }
    }

    /// The tables, which follow the ring from now on.
    pub fn tables(&self) -> &Tables {
        self.used.call_once(|| {
            let (tables, Base { gossip, mut search, .. }) = (self.tables.clone(), self.base.clone());
            // Any two nodes are a majority of three. A single one is held back below, unless its seeds name only itself.
            let expected = search.borrow().expected_members;
            tables.found_with(if expected > 3 { expected / 2 + 1 } else { 0 });
            self.base.spawn("the table layer", async move {
                let mut views = gossip.watch();
                // A node that has met nobody yet may have lost its disk. It would take itself for the only replica, and answer
                // that there is nothing.
                netkernel::host::select! {
                    _ = views.until(|view| view.members().len() > 1) => {}
                    _ = search.wait_for(|search| search.may_be_alone) => {}
                }
                tables.place(Arc::new(OnView(gossip.view())));
                while let Some(view) = views.changed().await {
                    tables.place(Arc::new(OnView(view)));
                }
            });
        });
        &self.tables
    }

    fn infos(&self) -> Vec<TableInfo> {
        let info = |table: table::TableInfo| {
            let mut info = TableInfo::default();
            info.name = table.name;
            info.tag = table.settings.tag;
            info.copies = table.settings.copies.into();
            info.keys = table.counts.keys as u64;
            info.partitions = table.counts.copies as u64;
            info.behind = table.counts.behind as u64;
            info.leaving = table.counts.leaving as u64;
            info.mailbox = table.mailbox_messages as u64;
            info.handled = table.handled;
            info.uptime_ms = u64::try_from(table.uptime.as_millis()).unwrap_or(u64::MAX);
            info
        };
        self.tables.infos().into_iter().map(info).collect()
    }

    /// `settings` are known if the table is open.
    fn dataset(&self, name: &str, health: &Health, settings: Option<&Settings>) -> Dataset {
        let replicas = settings.map_or(0, |settings| settings.copies.into());
        let state = if settings.is_some() { ReplicaState::Unknown } else { ReplicaState::Closed };
        let mut dataset = Dataset::new(subject(name), Replication::Ring { replicas }, state);
        dataset.settings = settings
            .map_or_default(|Settings { tag, copies, .. }| format!("type `{tag}`, {copies} replicas"));
        let Health::Open { status, layout, refused } = health else { return dataset };
        let view = self.base.gossip.view();
        let is_current = layout == view.fingerprint().as_bytes();
        dataset.state = match refused {
            Some(_) => ReplicaState::Failed,
            None if status.is_serving && is_current => ReplicaState::Serving,
            None => ReplicaState::CatchingUp,
        };
        (dataset.keys, dataset.bytes) = (status.keys, status.bytes);
        (dataset.keys_to_hand_off, dataset.fence) = (status.keys_to_hand_off, status.fence);
        dataset.replica_sets =
            status.replica_sets.iter().map(|(nodes, keys)| ReplicaSet::new(nodes, *keys)).collect();
        dataset.unsynced = status.unsynced.iter().map(ToString::to_string).collect();
        if !is_current {
            // The table has yet to see this ring, so it has synced with nobody under it.
            let others = view.members().iter().filter(|member| member.id != *self.base.servers.node());
            dataset.unsynced = others.map(|member| member.id.to_string()).collect();
        }
        dataset
    }
}

impl Layer for TableLayer {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (health, open) = (self.tables.health().await, self.tables.infos());
            for (name, health) in &health {
                let settings = open.iter().find(|info| info.name == *name).map(|info| &info.settings);
                status.datasets.push(self.dataset(name, health, settings));
                status.findings.extend(finding(name, health, self.retried().contains(name)));
            }
        })
    }

    fn remaining(&self) -> Vec<Remaining> {
        let owing = self.tables.infos().into_iter().filter(|info| info.counts.owed > 0);
        owing.map(|info| Remaining::new(subject(&info.name), info.counts.owed, "partitions")).collect()
    }

    fn stop(&self, within: Duration) -> BoxFuture<'_, bool> {
        self.operator.forget_watches();
        let tables = self.tables.clone();
        // A task, so that the files are closed even if that takes longer.
        let closed = self.base.spawn("the table layer", async move { tables.shutdown().await });
        let is_unused = !self.used.is_completed();
        Box::pin(async move { is_unused || tokio::time::timeout(within, closed).await.is_ok() })
    }

    fn dispatch(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        Tables::takes(server).then(|| Arc::clone(&self.inbox))
    }

    fn metrics(&self) -> Vec<Metric> {
        let tables = self.tables.infos();
        if tables.is_empty() {
            return Vec::new();
        }
        let each = |name, help, value: fn(&table::Counts) -> usize| Metric {
            samples: tables
                .iter()
                .map(|table| Sample {
                    labels: vec![("table".to_owned(), table.name.clone())],
                    value: count(value(&table.counts) as u64),
                })
                .collect(),
            ..metric(Kind::Gauge, name, help)
        };
        vec![
            each("table_keys", "Keys of the table that the node holds", |table| table.keys),
            each("table_fences", "Claimed keys without a value that the node holds", |table| table.fences),
            each("table_behind", "Table partitions on the node that serve no reads yet", |table| {
                table.behind
            }),
            each("table_leaving", "Table partitions awaiting hand-off to other nodes", |table| table.leaving),
        ]
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        commands.add(&self, |layer, _: control::Tables| async move { Ok(layer.infos()) });
        commands.add_with_caller(&self, |layer, asked: control::Table, caller| async move {
            let is_read = matches!(asked.request, control::TableRequest::Get { .. });
            let running = Box::pin(layer.operator.run(asked, caller));
            if is_read { uncounted(running).await } else { running.await }
        });
        commands.add(&self, |layer, asked: control::DumpTable| async move {
            bulk::dump(&layer.operator.table(&asked.name)?, &asked).await
        });
        commands.add_with_caller(&self, |layer, asked: control::LoadTable, caller| async move {
            bulk::load(&layer.operator.table_for(&asked.name, caller)?, asked, &layer.uploads).await
        });
        commands.add(&self, |layer, part: control::UploadValue| async move { layer.uploads.add(&part) });
        commands.add_with_caller(&self, |layer, asked: control::ClearTable, caller| async move {
            bulk::clear(&layer.operator.table_for(&asked.name, caller)?).await
        });
        commands.add_with_caller(&self, |layer, asked: control::AlterTable, caller| async move {
            commands::alter(&layer.operator.table_for(&asked.name, caller)?, asked.change).await
        });
    }
}

fn subject(name: &str) -> String {
    format!("table `{name}`")
}

fn finding(name: &str, health: &Health, is_retried: bool) -> Option<Finding> {
    let (code, severity, problem, advice) = match health {
        Health::Open { refused: Some(error), .. } => (
            "disk",
            Severity::Fault,
            format!("could not store its last write: {error}"),
            "free space or repair the disk; the next write that succeeds clears this".to_owned(),
        ),
        Health::Open { status, .. } if status.members_lacking > 0 => (
            "too-few-members",
            Severity::Warning,
            "is new here, and at most half of the expected members have joined".to_owned(),
            "start or connect the other members, or restart with a lower `expect`".to_owned(),
        ),
        Health::Opening => ("opening", Severity::NotReady, "is being opened".to_owned(), "wait".to_owned()),
        Health::Unresponsive => (
            "unresponsive",
            Severity::Fault,
            "has not reported its state within a second".to_owned(),
            "check the node's log, load and disk".to_owned(),
        ),
        Health::Failed { error, is_mismatch } => {
            let advice = match is_mismatch {
                true => {
                    "restart the node with the type and the replication factor that the table has".to_owned()
                }
                false => format!(
                    "fix the cause{}. If the file is damaged and the other replicas are intact, delete {FOLDER}/{name}.table, \
                     and the node syncs from them",
                    if is_retried {
                        "; the node retries automatically"
                    } else {
                        ", and open it again or restart the node"
                    }
                ),
            };
            ("cannot-open", Severity::NotReady, format!("cannot be opened: {error}"), advice)
        }
        Health::Unopened => (
            "unused-file",
            Severity::Warning,
            "has a file in the data directory, and is not open".to_owned(),
            format!("open it, or delete {FOLDER}/{name}.table if the table is retired or was dropped"),
        ),
        _ => return None,
    };
    Some(Finding::new(code, severity, &subject(name), problem, &advice))
}

/// Places tables by the ring at one moment. Replicas are spread over as many zones as possible.
struct OnView(Arc<View>);

impl Locate for OnView {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        let placement = Placement::spread(count);
        let set = self.0.ring().replica_set(key, &placement);
        let nodes = set.map_or_else(|_| Vec::new(), |set| set.map(|member| member.id.clone()).collect());
        Located { nodes, layout: *self.0.fingerprint().as_bytes() }
    }

    fn all_members(&self) -> Vec<NodeId> {
        let joined = self.0.members().iter().filter(|member| member.status != Status::Joining);
        joined.map(|member| member.id.clone()).collect()
    }
}

/// In the node's data directory.
const FOLDER: &str = "tables";
