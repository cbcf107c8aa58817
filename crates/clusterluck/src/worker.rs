//! Stateless workers, which run the [tasks](workflow::Workflow::task) of workflows. It needs the feature `worker`.
//!
//! ```no_run
//! use clusterluck::client;
//! use clusterluck::worker::{Attempt, Failure, Task, Worker};
//!
//! const WORDS: Task<String, usize> = Task::named("words");
//!
//! fn count(path: String, _: &Attempt) -> Result<usize, Failure> {
//!     Ok(std::fs::read_to_string(path)?.split_whitespace().count())
//! }
//!
//! # #[cfg(not(feature = "service"))]
//! # fn main() {}
//! # #[cfg(feature = "service")]
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let worker = Worker::new().slots(4).blocking(WORDS, count);
//!     let worker = client::Builder::from_env()?.connect_worker(worker).await?;
//!     Ok(worker.run_until_signal().await?)
//! }
//! ```
//!
//! [`App::task`](crate::app::App::task) declares a task on the nodes, and [`App::worker`](crate::app::App::worker) runs a worker inside one.

use std::time::Duration;

pub use ::worker::{Attempt, Failure, Running, StartError, Task, Unfinished, Worker};

use crate::client::{self, Client, ConnectError};

/// A worker with a client of its own. Dropping it is like a crash.
#[derive(Debug)]
#[must_use = "the worker stops when it is dropped"]
pub struct Connected {
    worker: Running,
    client: Client,
}

/// Why a worker has not started, or has not drained.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// It has a wrong setting, and has taken no task.
    #[error(transparent)]
    Start(#[from] StartError),
    /// It has reached no node, and has taken no task.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The signal handlers cannot be installed. The worker still runs.
    #[error("cannot listen for signals: {0}")]
    Signals(#[source] std::io::Error),
    /// It has stopped, and other workers repeat some of its tasks.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl client::Builder {
    /// Connects, and starts a worker. From then on it outlasts any outage of the nodes.
    ///
    /// # Errors
    ///
    /// [`Error::Start`], or [`Error::Connect`] if no node answers [in time](Self::within).
    pub async fn connect_worker(self, worker: Worker) -> Result<Connected, Error> {
        worker.check()?;
        let client = self.connect().await?;
        Ok(Connected { worker: worker.start(client.durable_store())?, client })
    }
}

impl Connected {
    /// Its client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// As [`Running::drain`]. Then it closes its connections.
    ///
    /// # Errors
    ///
    /// It has interrupted some tasks.
    pub async fn drain(&self, within: Duration) -> Result<(), Unfinished> {
        let drained = self.worker.drain(within).await;
        self.client.shutdown(CLOSED_WITHIN).await;
        drained
    }

    /// Runs until SIGTERM, SIGINT or SIGHUP, and then [drains](Self::drain) for as long as its tasks take. A second signal interrupts them.
    ///
    /// The supervisor limits that time. If it kills the worker, the tasks begin elsewhere, and it costs them no retry.
    ///
    /// # Errors
    ///
    /// [`Error::Signals`] or [`Error::Unfinished`]
    #[cfg(feature = "service")]
    pub async fn run_until_signal(&self) -> Result<(), Error> {
        let mut signals = control::process::Signals::listen().map_err(Error::Signals)?;
        signals.next().await;
        tracing::info!("draining; a second signal interrupts the running tasks");
        netkernel::host::select! {
            drained = self.drain(Duration::MAX) => Ok(drained?),
            () = signals.another() => Ok(self.drain(Duration::ZERO).await?),
        }
    }
}

/// Nothing is left to send.
const CLOSED_WITHIN: Duration = Duration::from_secs(1);
