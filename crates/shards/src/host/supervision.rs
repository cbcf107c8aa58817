//! Opens a node's files, and reopens or replaces them after a failure.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::Reopening;

use super::{Phase, Shared};
use crate::disk::{self, Disk};
use crate::error::OpenError;
use crate::leader::Application;
use crate::replica::{Context, Node};
use crate::settings::Settings;
use crate::status::Problem;
use crate::sync::locked;
use crate::{copies, rebuild};

impl Shared {
    pub(super) async fn start(
        &self,
        settings: &Settings,
        application: &Arc<dyn Application>,
    ) -> Result<Arc<Node>, OpenError> {
        let (data_dir, folder) =
            self.data_dir.clone().zip(self.folder.clone()).ok_or(OpenError::NoDataDir)?;
        let _opening = self.opening.write().await;
        let (me, own_settings) = (self.me.clone(), settings.clone());
        let expects_files = self.expects_files.load(Ordering::Relaxed);
        let (is_first, is_copy) = (!self.settings.initialized(), Arc::clone(&self.is_copy));
        let opened = netkernel::host::blocking(move || {
            if data_dir.check().is_err() || (expects_files && !disk::has_files(&folder)) {
                return Err(OpenError::Disk { reason: disk::vanished(&folder) });
            }
            let opened = Disk::open(&folder, &me, &own_settings)?;
            is_copy.fetch_or(is_first && copies::recognise(&folder), Ordering::Relaxed);
            Ok(opened)
        });
        let opened = opened.await;
        let opened = opened.unwrap_or_else(|error| Err(OpenError::Disk { reason: error.to_string() }));
        let (disk, machines) = opened.inspect_err(|error| {
            *locked(&self.phase) = Phase::Failed(match error {
                OpenError::Damaged { reason, .. } => Problem::Damaged {
                    reason: reason.clone(),
                    obstacle: self.is_alone().then(|| rebuild::ALONE.to_owned()),
                },
                error => Problem::Disk { reason: error.to_string() },
            });
        })?;
        let context = Context {
            me: self.me.clone(),
            net: Arc::clone(&self.net),
            router: Arc::clone(&self.router),
            topology: Arc::clone(&self.topology),
            application: Arc::clone(application),
            is_copy: Arc::clone(&self.is_copy),
        };
        let node = Node::start(context, settings.clone(), disk, machines).await;
        {
            let mut phase = locked(&self.phase);
            if !self.tasks.is_stopped() {
                *phase = Phase::Running(Arc::clone(&node));
                return Ok(node);
            }
        }
        node.stop().await;
        Err(OpenError::Stopped)
    }

    /// After a failure of the files nothing in memory is trusted. The node stops its replicas, and restarts them from the disk.
    ///
    /// `running` is `None` if the files were damaged at the start.
    pub(super) async fn supervise(
        self: Arc<Self>,
        mut running: Option<Arc<Node>>,
        settings: Settings,
        application: Arc<dyn Application>,
    ) {
        let mut reopening = Reopening::new(REOPEN_MAX);
        loop {
            // Files that were condemned would pass a verification if that could not be recorded, so they get none.
            let mut checks = CHECKS_PER_VERIFICATION;
            if let Some(node) = running {
                let problem = node.failure().await;
                let _supervising = self.supervising.lock().await;
                tracing::error!(
                    ?problem,
                    "the durable store has stopped on this node; the other replicas continue to serve"
                );
                *locked(&self.phase) = Phase::Failed(problem.clone());
                self.record_damage(&problem).await;
                node.stop().await;
                if problem == Problem::RestoredFolder {
                    return;
                }
                checks = u64::MAX;
            }
            self.discard_if_damaged(checks).await;
            running = Some(reopening.retry(|| self.reopen(&settings, &application)).await);
            self.expects_files.store(true, Ordering::Relaxed);
            tracing::info!("the durable store is open again");
        }
    }

    async fn record_damage(&self, problem: &Problem) {
        let (Problem::Damaged { reason, .. }, Some(folder)) = (problem.clone(), self.folder.clone()) else {
            return;
        };
        if let Ok(Err(error)) = netkernel::host::blocking(move || disk::condemn(&folder, &reason)).await {
            tracing::error!(
                error = error.to_string(),
                "cannot record the damage: do not restart this node before its rebuild"
            );
        }
    }

    async fn reopen(&self, settings: &Settings, application: &Arc<dyn Application>) -> Option<Arc<Node>> {
        let start = || async {
            let _supervising = self.supervising.lock().await;
            self.start(settings, application).await
        };
        match start().await {
            Err(_) if self.discard_if_damaged(CHECKS_PER_VERIFICATION).await => start().await.ok(),
            started => started.ok(),
        }
    }

    /// Sets damaged files aside as soon as the other members can rebuild them. True if they are gone, also by an operator's hand.
    async fn discard_if_damaged(&self, checks: u64) -> bool {
        let (Phase::Failed(Problem::Damaged { reason, .. }), Some(folder)) = (self.phase(), &self.folder)
        else {
            return false;
        };
        let mut logged = None;
        for _ in 0..checks {
            let Err(obstacle) = self.set_aside(folder).await else {
                tracing::error!(
                    reason,
                    "set the durable store's damaged files aside; the other members rebuild it"
                );
                netkernel::host::reached("damaged files are set aside");
                self.rebuilds.fetch_add(1, Ordering::Relaxed);
                self.expects_files.store(false, Ordering::Relaxed);
                return true;
            };
            if logged.replace(obstacle.clone()).as_ref() != Some(&obstacle) {
                tracing::error!(
                    reason,
                    obstacle,
                    "the durable store is damaged, and cannot be rebuilt yet; keep its files"
                );
            }
            *locked(&self.phase) =
                Phase::Failed(Problem::Damaged { reason: reason.clone(), obstacle: Some(obstacle) });
            tokio::time::sleep(REBUILD_CHECK).await;
            if !self.has_files() {
                self.expects_files.store(false, Ordering::Relaxed);
                return true;
            }
        }
        false
    }

    /// The error is the obstacle.
    async fn set_aside(&self, folder: &Path) -> Result<(), String> {
        rebuild::obstacle(&*self.net, &self.others()).await.map_or(Ok(()), Err)?;
        let folder = folder.to_owned();
        let moved = netkernel::host::blocking(move || disk::set_aside(&folder)).await;
        moved.map_err(|error| error.to_string())?.map_err(|error| format!("{error}: {}", error.source))
    }
}

const REOPEN_MAX: Duration = Duration::from_secs(8);
const REBUILD_CHECK: Duration = Duration::from_secs(1);
/// A verification reads all files, so damaged ones get another only after this many checks.
const CHECKS_PER_VERIFICATION: u64 = 300;
