//! Durable servers, workflows and tasks over HTTP, with server-sent events and OpenAPI. It needs the feature `http`.
//!
//! ```no_run
//! use clusterluck::app::prelude::*;
//! use tokio::net::TcpListener;
//!
//! # #[derive(Default, Serialize, Deserialize, Wire)]
//! # struct Counter;
//! # #[clusterluck::server]
//! # impl Counter { pub async fn ping(&self) {} }
//! const COUNTERS: Server<Counter> = Server::named("counters");
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let node = App::new().server(COUNTERS).open("data").await?;
//!     let router = node.http().server(COUNTERS).allow_anyone().router()?;
//!     Ok(node.serve(TcpListener::bind("127.0.0.1:8000").await?, router).await?)
//! }
//! ```

use std::time::Duration;

use axum::Router;
use control::process::Signals;
pub use http_api::{
    Access, Action, AnyJson, Api, Authorized, Collection, Described, Error, ListError, Scheme, Serving,
    Target, Unfinished, axum, schemars,
};
use netkernel::host;
use tokio::net::TcpListener;

use crate::app::Node;
use crate::client::Client;
use crate::service::{GRACE, RunError};

impl Node {
    /// An HTTP API that lists nothing yet.
    pub fn http(&self) -> Api {
        Api::new(self.store())
    }

    /// Serves a router, in place of [`run_until_signal`](crate::Cluster::run_until_signal). At the signal it stops answering its probes,
    /// [drains](Serving::drain) HTTP within half of its grace period, and only then stops the node.
    ///
    /// # Errors
    ///
    /// [`RunError`] says whether the node still runs. The HTTP server has stopped.
    pub async fn serve(&self, listener: TcpListener, router: Router) -> Result<(), RunError> {
        let serving = Serving::start(listener, router);
        self.run_and_drain(|grace| drain(serving, grace / 2)).await
    }
}

impl Client {
    /// An HTTP API that lists nothing yet, for a gateway that stores no data.
    pub fn http(&self) -> Api {
        Api::new(self.durable_store())
    }

    /// Serves a router until SIGTERM, SIGINT or SIGHUP, and then [drains](Serving::drain) it within 10 s. List [`Api::ready`] for its
    /// load balancer.
    ///
    /// # Errors
    ///
    /// [`RunError`]. The HTTP server has stopped.
    pub async fn serve(&self, listener: TcpListener, router: Router) -> Result<(), RunError> {
        let mut signals = Signals::listen().map_err(RunError::Signals)?;
        let serving = Serving::start(listener, router);
        signals.next().await;
        host::select! {
            is_drained = drain(serving, GRACE) => is_drained.then_some(()).ok_or(RunError::TimedOut { grace: GRACE }),
            () = signals.another() => Err(RunError::Interrupted),
        }
    }
}

async fn drain(serving: Serving, within: Duration) -> bool {
    let drained = serving.drain(within).await;
    if let Err(error) = &drained {
        tracing::warn!(error = error.to_string(), "the HTTP server has not drained");
    }
    drained.is_ok()
}
