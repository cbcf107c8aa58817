//! The handle of a worker that has started.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use durable::Caller;
use netkernel::host::{StopGuard, Tasks};
use thiserror::Error;

use crate::builder::StartError;
use crate::poller::{Kind, Phase, Poller};

/// A worker that takes tasks. Dropping it is like a crash: its tasks stop, and begin elsewhere after about ten seconds.
#[must_use = "the worker stops when it is dropped"]
pub struct Running {
    pollers: Vec<Arc<Poller>>,
    tasks: Tasks,
    guard: StopGuard,
}

/// A worker has stopped before all its tasks had ended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the worker has interrupted {tasks} of its tasks, which other workers repeat")]
#[non_exhaustive]
pub struct Unfinished {
    /// How many.
    pub tasks: usize,
}

impl Running {
    pub(crate) fn start(store: &Caller, kinds: Vec<Kind>) -> Result<Self, StartError> {
        let tasks = store.system().tasks("the worker");
        let guard = tasks.guard();
        let pollers =
            kinds.into_iter().map(|kind| Poller::start(kind, tasks.child())).collect::<Result<_, _>>()?;
        Ok(Self { pollers, tasks, guard })
    }

    /// Takes no further tasks, waits for the running ones, and stops. `Duration::MAX` leaves the limit to their timeouts.
    ///
    /// # Errors
    ///
    /// Some were still running after `within`. They were asked to stop, and got three more seconds for that. It costs them no retry.
    ///
    /// # Cancel safety
    ///
    /// The worker goes on draining. A further call may give it less time.
    pub async fn drain(&self, within: Duration) -> Result<(), Unfinished> {
        self.advance(Phase::Draining, within).await;
        let tasks = self.pollers.iter().map(|poller| poller.unfinished()).sum();
        self.advance(Phase::Interrupted, INTERRUPTED_WITHIN).await;
        self.tasks.stop();
        if tasks == 0 { Ok(()) } else { Err(Unfinished { tasks }) }
    }

    /// Lets it run for as long as its node or client does. A node drains it within its own grace period.
    pub fn detach(self) {
        self.guard.disarm();
    }

    async fn advance(&self, phase: Phase, within: Duration) {
        for poller in &self.pollers {
            poller.advance(phase);
        }
        let ended = async {
            for poller in &self.pollers {
                poller.tasks.stopped().await;
            }
        };
        let _the_caller_counts_the_rest = tokio::time::timeout(within, ended).await;
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tasks = Vec::from_iter(self.pollers.iter().map(|poller| &poller.kind.name));
        formatter.debug_struct("Running").field("tasks", &tasks).finish_non_exhaustive()
    }
}

/// Time to return the tickets, which saves their runs the wait for the worker's loss.
const INTERRUPTED_WITHIN: Duration = Duration::from_secs(3);
