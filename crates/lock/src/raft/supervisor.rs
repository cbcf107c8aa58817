//! A node's voter, which is restarted from its file after its disk has failed.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use consensus::Reopening;
use netcore::host::{self, Tasks};
use netcore::{Net, NodeId};
use storage::Directory;
use tokio::time::timeout;

use super::{Timing, Voter};

/// Holds the current voter of a node, if it has one, and restarts it.
#[derive(Default)]
pub(crate) struct Supervisor {
    voter: RwLock<Option<Arc<Voter>>>,
    /// Held while a voter starts. Cancelling that would leave its file locked.
    starting: tokio::sync::Mutex<()>,
}

/// The arguments of each start of a voter.
pub(crate) struct Settings {
    pub(crate) net: Arc<dyn Net>,
    pub(crate) file: Option<(Directory, PathBuf)>,
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) timing: Timing,
    pub(crate) tasks: Tasks,
}

impl Supervisor {
    pub(crate) fn get(&self) -> Option<Arc<Voter>> {
        self.voter.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The voter, which is started if there is none.
    pub(crate) async fn start(self: &Arc<Self>, settings: Settings) -> io::Result<Arc<Voter>> {
        let _one = self.starting.lock().await;
        if let Some(voter) = self.get() {
            return Ok(voter);
        }
        let (voter, tasks) = self.open(&settings).await?;
        settings.tasks.clone().spawn(Arc::clone(self).supervise((Arc::clone(&voter), tasks), settings));
        Ok(voter)
    }

    /// Ends `tasks`, among which is the supervisor's own, and closes the voter's file.
    pub(crate) async fn stop(&self, tasks: &Tasks) {
        let _one = self.starting.lock().await;
        // The tasks end first, because one of them warns if the voter stops unexpectedly.
        tasks.end().await;
        if let Some(voter) = self.get() {
            voter.stop().await;
        }
    }

    /// Starts a voter with tasks of its own, and makes it the current one.
    async fn open(&self, settings: &Settings) -> io::Result<(Arc<Voter>, Tasks)> {
        let Settings { net, file, voters, timing, tasks } = settings;
        let (number, tasks) = (host::try_random()?, tasks.supervised());
        let voter =
            Voter::start(Arc::clone(net), file.clone(), number, voters.clone(), *timing, &tasks).await?;
        *self.voter.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&voter));
        Ok((voter, tasks))
    }

    /// After a failure nothing in memory is trusted. The voter restarts from its file, as after a restart of the process.
    async fn supervise(self: Arc<Self>, (mut voter, mut tasks): (Arc<Voter>, Tasks), settings: Settings) {
        let (mut why, mut reopening) = (failure(&voter, &tasks).await, Reopening::new(PAUSE_MAX));
        while !voter.has_resigned() {
            tracing::error!(
                why,
                "this node has stopped voting on locks; repair its disk or free space, and it resumes"
            );
            // A full disk lets the voter start, and fails its next write. All that is one outage.
            loop {
                voter.stop().await;
                // A voter that has resigned meanwhile stays stopped.
                let reopen = || async {
                    let _one = self.starting.lock().await;
                    if voter.has_resigned() { Some(None) } else { self.open(&settings).await.ok().map(Some) }
                };
                let Some(started) = reopening.retry(reopen).await else { return };
                tasks.stop();
                (voter, tasks) = started;
                if timeout(Reopening::STABLE_AFTER, failure(&voter, &tasks)).await.is_err() {
                    break;
                }
            }
            tracing::info!("this node votes on locks again");
            why = failure(&voter, &tasks).await;
        }
    }
}

/// Waits until a voter has stopped or lost a task, and returns the cause.
async fn failure(voter: &Voter, tasks: &Tasks) -> Option<String> {
    host::select! {
        why = voter.stopped() => why,
        () = tasks.panicked() => Some("one of its tasks panicked".to_owned()),
    }
}

const PAUSE_MAX: Duration = Duration::from_secs(10);
