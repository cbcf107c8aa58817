//! A node as a whole process, configured and stopped as `clusterluck start` is. It needs the feature `service`.
//!
//! ```no_run
//! use clusterluck::prelude::*;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let cluster = Builder::from_env()?.start().await?;
//!     // Start your servers here.
//!     Ok(cluster.run_until_signal().await?)
//! }
//! ```
//!
//! [`Builder::from_env`] reads the settings. [`Cluster::run_until_signal`] serves metrics and probes with an [`Exporter`], and stops
//! the node gracefully. [`Cluster::add_metrics`] adds the program's own metrics.

mod env;
mod exporter;
mod exposition;
mod program_metrics;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use control::process::Signals;
use gossip::{LeaveError, Operation};
use netkernel::{Address, BoxFuture, Stopped, host};
use thiserror::Error;
use tokio::time::Instant;

pub use self::env::EnvError;
pub use self::exporter::Exporter;
use crate::builder::Builder;
use crate::cluster::Cluster;
use crate::start_error::StartError;

/// Why [`Cluster::run_until_signal`] did not end with a graceful stop.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RunError {
    /// The signal handlers cannot be installed. The node still runs.
    #[error("cannot listen for signals: {0}")]
    Signals(#[source] io::Error),
    /// The address for metrics and probes cannot be used. The node still runs.
    #[error("cannot serve metrics at {address}: {source}")]
    Metrics {
        /// The address.
        address: Address,
        /// The system's error.
        source: io::Error,
    },
    /// The node could not leave the ring. It has stopped, and keeps its data.
    #[error("the node stopped without leaving the ring: {0}")]
    NotLeft(#[source] LeaveError),
    /// The node has stopped, and dropped the work that remained after the grace period, or that a server left unhandled.
    #[error(
        "the node did not finish within {grace:?}, or a server exited with work; the remaining work was dropped"
    )]
    TimedOut {
        /// The grace period.
        grace: Duration,
    },
    /// A second signal interrupted the shutdown. The program should exit now.
    #[error("a second signal interrupted the stop; work in progress is lost")]
    Interrupted,
}

/// The settings of [`Cluster::run_until_signal`].
#[derive(Default)]
struct Settings {
    grace: Option<Duration>,
    leave_on_exit: bool,
    metrics_listen: Option<Address>,
    metrics_sources: Vec<program_metrics::Source>,
    holder: Option<exporter::Holder>,
    signals: Option<Signals>,
}

impl Builder {
    /// How long [`Cluster::run_until_signal`] may take to hand data over and to wait for running work, which is then aborted.
    /// Default 10 s.
    pub fn grace(self, grace: Duration) -> Self {
        self.set(move |settings| settings.grace = Some(grace))
    }

    /// Whether [`Cluster::run_until_signal`] leaves the ring permanently. By default it stays a member. A node that leaves on
    /// exit [rejoins](Self::rejoin) when it restarts.
    pub fn leave_on_exit(self, leaves: bool) -> Self {
        let builder = if leaves { self.rejoin(true) } else { self };
        builder.set(move |settings| settings.leave_on_exit = leaves)
    }

    /// Where [`Cluster::run_until_signal`] serves `/metrics`, `/ready` and `/live`, as `host:port`. Default: nowhere.
    ///
    /// Before that, `/live` answers there with 200 and `/ready` with 503: for an app from its start on, and for any other node while it
    /// opens a durable store.
    pub fn metrics_listen(mut self, address: impl Into<String>) -> Self {
        let address = address.into();
        match address.parse::<Address>() {
            Ok(parsed) => {
                self.probes = Some(parsed);
                self
            }
            Err(source) => self.declare(move |_| async move { Err(StartError::Address { address, source }) }),
        }
    }

    /// A declaration that opens the store must know their address.
    pub(crate) fn with_probes_first(self) -> Self {
        let Some(address) = self.probes.clone() else { return self };
        let mut builder = self.set(|settings| settings.metrics_listen = Some(address));
        builder.declarations.rotate_right(1);
        builder
    }

    fn set(self, change: impl FnOnce(&mut Settings) + Send + 'static) -> Self {
        self.declare(|cluster| async move {
            cluster.with_settings(change);
            Ok(())
        })
    }
}

impl Cluster {
    /// Runs until SIGTERM, SIGINT or SIGHUP, and then stops the node within its [grace period](Builder::grace).
    ///
    /// Call it once the program has started its servers: only then can the node be [ready](Builder::metrics_listen), and serve metrics.
    /// An earlier signal ends the process at once. A container's process 1 obeys signals from the [node's start](Builder::start) on.
    /// This method's signal handlers stay installed until the process exits.
    ///
    /// # Errors
    ///
    /// [`RunError`] says whether the node still runs.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before a signal, the node keeps running, and the next call obeys a signal that came in between.
    /// If it is dropped later, the shutdown is incomplete.
    pub async fn run_until_signal(&self) -> Result<(), RunError> {
        self.run_and_drain(|_| std::future::ready(true)).await
    }

    /// `drain` comes first, gets the grace period, and returns whether it has finished its work. The node has the rest of the time.
    pub(crate) async fn run_and_drain<F: Future<Output = bool>>(
        &self,
        drain: impl FnOnce(Duration) -> F,
    ) -> Result<(), RunError> {
        let (grace, leave_on_exit, metrics_listen) = self.run_settings();
        let mut signals = Signals::listen().map_err(RunError::Signals)?;
        // The handlers outlive this future, so the node keeps a listener that never reads. It has the signals between two calls.
        let witness = Signals::listen().map_err(RunError::Signals)?;
        if let Some(earlier) = self.with_settings(|settings| settings.signals.replace(witness)) {
            signals = earlier;
        }
        host::select! {
            biased;
            () = signals.next() => {}
            error = self.export(metrics_listen) => return Err(error),
        }
        let grace = grace.unwrap_or(GRACE);
        tracing::info!(?grace, "stopping; a second signal stops the node at once");
        let stop = async {
            let began = Instant::now();
            let is_drained = drain(grace).await;
            let rest = grace.saturating_sub(began.elapsed());
            let stopped = if leave_on_exit {
                let (left, stopped) = self.leave_and_shutdown(rest).await;
                left.map(|_| stopped).map_err(RunError::NotLeft)?
            } else {
                self.shutdown(rest).await
            };
            if stopped == Stopped::Drained && is_drained { Ok(()) } else { Err(RunError::TimedOut { grace }) }
        };
        host::select! {
            stopped = stop => stopped,
            () = signals.another() => Err(RunError::Interrupted),
        }
    }

    /// [Leaves](Self::leave) the ring and [shuts down](Self::shutdown), both `within` that time. A fifth of it, and 5 s at most, is
    /// kept for the shutdown. The node stops even if the leave fails.
    pub async fn leave_and_shutdown(&self, within: Duration) -> (Result<Operation, LeaveError>, Stopped) {
        let began = Instant::now();
        let left = self.leave_within(within - (within / 5).min(SHUTDOWN_RESERVE_MAX)).await;
        (left, self.shutdown(within.saturating_sub(began.elapsed())).await)
    }

    /// The grace period, whether to leave on exit, and the address for metrics. For the Python package, which handles signals itself.
    #[doc(hidden)]
    #[must_use]
    pub fn run_settings(&self) -> (Option<Duration>, bool, Option<Address>) {
        self.with_settings(|settings| {
            (settings.grace, settings.leave_on_exit, settings.metrics_listen.clone())
        })
    }

    /// Completes only if it cannot listen.
    ///
    /// The box keeps its code out of the crate that awaits it.
    fn export(&self, address: Option<Address>) -> BoxFuture<'_, RunError> {
        Box::pin(self.serve_metrics(address))
    }

    async fn serve_metrics(&self, address: Option<Address>) -> RunError {
        match (self.exporter().await, address) {
            (Ok(Some(mut exporter)), _) => {
                tracing::info!(address = %exporter.address(), "serving /metrics, /ready and /live");
                exporter.serve(self).await;
            }
            (Err(source), Some(address)) => return RunError::Metrics { address, source },
            _ => {}
        }
        std::future::pending().await
    }

    fn with_settings<T>(&self, access: impl FnOnce(&mut Settings) -> T) -> T {
        let _exists = self.servers().set_host(Arc::<Mutex<Settings>>::default());
        let settings = self.servers().host::<Arc<Mutex<Settings>>>().expect("it was set above");
        access(&mut settings.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// As `clusterluck start --grace`, and as long as Docker waits before it kills a container.
pub(crate) const GRACE: Duration = Duration::from_secs(10);
/// A node that has left has only its calls to finish, and their default timeout is this long.
const SHUTDOWN_RESERVE_MAX: Duration = Duration::from_secs(5);
