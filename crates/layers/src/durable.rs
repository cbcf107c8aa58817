//! Durable servers on the ring.

mod commands;
mod data;
mod files;
mod metrics;
mod names;
mod past;
mod problems;
mod report;
mod topology;
mod transactions;
mod types;
#[cfg(feature = "workflow")]
mod workflows;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use control::metrics::Metric;
use control::server::{BoxFuture, Commands, Layer};
use control::{CallKey, Failure, NodeStatus, Remaining};
use durable::{Archive, Backup, OpenError, Part, Parts, Service, Settings};
use genserver::MessageInfo;
use netkernel::{Dispatch, NodeId, ServerName, host};

use self::topology::Ring;
#[cfg(feature = "workflow")]
use self::workflows::findings::Paused;
use super::{Base, retry};

/// A node's durable store.
pub struct DurableLayer {
    /// The store, open or not.
    pub service: Service,
    base: Base,
    server: ServerName,
    inbox: Arc<dyn Dispatch>,
    /// The backups that operators are reading, each with the cursor of its next part. The one read last comes first.
    backups: Mutex<VecDeque<(u64, Backup)>>,
    /// Held by a command that reads the archive, which may take 128 MiB.
    reading_past: tokio::sync::Mutex<()>,
    archive: OnceLock<Archive>,
    /// Whether the node itself retries an `open` that has failed.
    is_retried: AtomicBool,
}

impl DurableLayer {
    pub(super) fn new(base: &Base) -> Self {
        let ring = Arc::new(Ring::new(base));
        let service = Service::new(Parts {
            system: base.servers.clone(),
            groups: base.groups.clone(),
            topology: ring.clone(),
            members: ring,
            data_dir: base.data_dir.clone(),
        });
        Self {
            base: base.clone(),
            server: durable::server_name(),
            inbox: service.dispatch(),
            service,
            backups: Mutex::default(),
            reading_past: tokio::sync::Mutex::default(),
            archive: OnceLock::new(),
            is_retried: AtomicBool::new(false),
        }
    }

    /// This node.
    pub fn node(&self) -> &NodeId {
        self.base.servers.node()
    }

    /// Gives the node an archive, in place of any that a program's settings have. Call it before the store is opened.
    pub fn set_archive(&self, archive: Archive) {
        self.archive.get_or_init(|| archive);
    }

    /// The default settings. Only a node without seeds founds a store.
    pub fn settings(&self) -> Settings {
        self.complete(Settings::default(), None)
    }

    /// Adds the node's own settings to those of a program. Without a `founder`, only a node without seeds founds a store.
    pub fn complete(&self, settings: Settings, founder: Option<&str>) -> Settings {
        let mut settings = settings.founder(match founder {
            Some(founder) => founder == self.node().as_str(),
            None => !self.base.search.borrow().has_seeds(),
        });
        if let Some(members) = self.base.expected_members
            && !self.base.search.borrow().has_seeds()
        {
            settings = settings.founding_members(members);
        }
        let settings = self.archive.get().cloned().into_iter().fold(settings, Settings::archive);
        if self.base.holds_store_version { settings.hold_version(true) } else { settings }
    }

    /// Opens the store. A failure that may pass returns the task that retries it.
    ///
    /// # Errors
    ///
    /// [`OpenError`] for invalid settings, if the node has no data directory, and for an old folder that cannot be raised.
    pub async fn open_or_retry(
        &self,
        settings: Settings,
    ) -> Result<Option<BoxFuture<'static, ()>>, OpenError> {
        let service = self.service.clone();
        let open = move || {
            let (service, settings) = (service.clone(), settings.clone());
            async move { service.open(settings).await }
        };
        match open().await {
            Ok(_) => Ok(None),
            Err(
                error @ (OpenError::NoDataDir
                | OpenError::Settings { .. }
                | OpenError::HeldVersion { .. }
                | OpenError::NoRoom { .. }),
            ) => Err(error),
            Err(error) => {
                self.is_retried.store(true, Ordering::Relaxed);
                Ok(Some(Box::pin(async move { drop(retry::until_open(report::SUBJECT, error, open).await) })))
            }
        }
    }

    /// Whether this node may have store files that are not open, so that it cannot report on them.
    async fn has_closed_files(&self) -> bool {
        let service = self.service.clone();
        let look = || tokio::time::timeout(LISTED_WITHIN, host::blocking(move || service.has_files()));
        self.base.data_dir.is_some() && !matches!(look().await, Ok(Ok(false)))
    }
}

impl Layer for DurableLayer {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match self.service.status() {
                Some(store) => {
                    // A store that was open once reopens by itself.
                    let is_retried =
                        self.service.store().is_some() || self.is_retried.load(Ordering::Relaxed);
                    #[cfg(feature = "workflow")]
                    let store = Paused::report(store, status);
                    report::open(&store, is_retried, status);
                }
                None if self.service.is_opening() => report::opening(status),
                None if self.has_closed_files().await => report::closed(status),
                None => {}
            }
        })
    }

    fn remaining(&self) -> Vec<Remaining> {
        let Some(status) = self.service.status() else { return Vec::new() };
        let shards = status.shards.iter().filter(|shard| shard.here != Part::None).count();
        // Files that cannot be read may hold any shard.
        let shards = if report::has_failed(&status) { 1 } else { shards };
        (shards > 0)
            .then(|| Remaining::new(report::SUBJECT.to_owned(), shards, "shards"))
            .into_iter()
            .collect()
    }

    fn progress(&self) -> u64 {
        self.service.status().map_or(0, |status| status.pages_copied)
    }

    fn hand_over(&self, within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.service.hand_over(within.min(HAND_OVER_MAX)).await {
                tracing::info!(target: LOG,
                    "not all durable shards were handed over; their other replicas elect a leader"
                );
            }
        })
    }

    fn finish_work(&self, within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.service.finish_work(within).await {
                tracing::warn!(target: LOG,
                    waited_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX),
                "steps of workflows outlast the grace; they are aborted, and will be repeated"
                );
            }
        })
    }

    fn stop(&self, _within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async {
            self.service.shutdown().await;
            true
        })
    }

    fn dispatch(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        (*server == self.server).then(|| Arc::clone(&self.inbox))
    }

    fn call_key<'a>(&'a self, call: &'a CallKey) -> Option<BoxFuture<'a, Result<String, Failure>>> {
        self.service.runs(&call.message.server).then(|| Box::pin(self.call(call)) as _)
    }

    fn messages(&self, kind: &str) -> Option<Vec<MessageInfo>> {
        self.service.messages(kind).filter(|_| self.service.runs(kind))
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        self.add_commands(commands);
        self.add_data_commands(commands);
        self.add_file_commands(commands);
        self.add_past_commands(commands);
        self.add_transaction_commands(commands);
        self.add_type_commands(commands);
        #[cfg(feature = "workflow")]
        self.add_workflow_commands(commands);
    }

    fn metrics(&self) -> Vec<Metric> {
        let (Some(store), mut metrics) = (self.service.status(), Vec::new()) else { return Vec::new() };
        #[cfg(feature = "workflow")]
        let store = Paused::measure(store, &self.service.kinds(), &mut metrics);
        metrics.extend(metrics::of(&store, self.node()));
        metrics.push(metrics::of_builds(self.service.builds()));
        metrics
    }

    #[cfg(feature = "workflow")]
    fn fetch_metrics(&self) -> BoxFuture<'_, Vec<Metric>> {
        Box::pin(netkernel::statistics::uncounted(workflows::tasks::measure(&self.service)))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// After this an election is faster.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// Readiness must be reported even while the disk has stalled.
const LISTED_WITHIN: Duration = Duration::from_secs(1);
const LOG: &str = "clusterluck::layers::durable";
