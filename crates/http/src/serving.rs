//! Accepts connections for a router, and drains them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::serve::{Listener, ListenerExt};
use netkernel::host::{Panics, StopGuard, Tasks};
use netkernel::open_files;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::connection::{self, Shared};
use crate::connections::Connections;

/// An HTTP/1.1 server. Dropping it closes all its connections.
///
/// It closes a connection that takes 10 s for the head of a request, reads nothing of a response for 30 s, or is
/// idle for 11 minutes. Routes can extract `ConnectInfo`.
///
/// It raises the process's soft [limit of open files](open_files), and leaves a quarter of that, at most 4,096, to the rest of the process.
/// When it is full, or has 16,384 connections, it closes those that have been idle longest.
#[must_use = "the server stops when it is dropped"]
pub struct Serving {
    shared: Arc<Shared>,
    connections: Arc<Connections>,
    tasks: Tasks,
    _guard: StopGuard,
}

/// A server has stopped before it had answered all requests.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{connections} HTTP connections were still in use, and are closed; their requests may have been executed"
)]
#[non_exhaustive]
pub struct Unfinished {
    /// How many it has closed.
    pub connections: usize,
}

/// An extension of each request, which ends its stream or wait.
#[derive(Clone, Default)]
pub(crate) struct Draining(pub(crate) CancellationToken);

impl Serving {
    /// Begins to serve.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn start(listener: TcpListener, router: Router) -> Self {
        Self::on(
            listener.tap_io(|socket| {
                let _may_be_closed = socket.set_nodelay(true);
            }),
            router,
        )
    }

    /// Like [`start`](Self::start), on any listener of axum, such as a Unix socket.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn on(listener: impl Listener<Addr: Clone + Sync + 'static>, router: Router) -> Self {
        open_files::raise_limit();
        let tasks = Tasks::new("the HTTP server", Panics::default());
        let shared = Arc::new(Shared { router: router.with_state(()), draining: Draining::default() });
        let connections = Arc::<Connections>::default();
        let accepting = accept(listener, Arc::clone(&shared), Arc::clone(&connections), tasks.clone());
        let accepting = connections.closing.clone().run_until_cancelled_owned(accepting);
        tasks.spawn(async {
            accepting.await;
        });
        Self { shared, connections, _guard: tasks.guard(), tasks }
    }

    /// Stops within this time. Call it once the process reports that it is not ready.
    ///
    /// The streams and waits of an [`Api`](crate::Api) end at once, and their clients reconnect. For the first third of the time it still
    /// serves requests, and closes each connection after its answer. So a load balancer can move away before the listener closes.
    ///
    /// # Errors
    ///
    /// Some requests were not answered in time.
    pub async fn drain(self, within: Duration) -> Result<(), Unfinished> {
        self.shared.draining.0.cancel();
        let notice = (within / 3).min(NOTICE_MAX);
        tokio::time::sleep(notice).await;
        self.connections.closing.cancel();
        let _the_rest_is_counted = tokio::time::timeout(within - notice, self.tasks.wait()).await;
        match self.connections.count() {
            0 => Ok(()),
            connections => Err(Unfinished { connections }),
        }
    }
}

/// Connections beyond the limit wait in the listener's backlog.
async fn accept(
    mut listener: impl Listener<Addr: Clone + Sync + 'static>,
    shared: Arc<Shared>,
    connections: Arc<Connections>,
    tasks: Tasks,
) {
    loop {
        let (socket, peer) = listener.accept().await;
        let admitted = connections.admit().await;
        let shared = Arc::clone(&shared);
        tasks.spawn_request(async move {
            connection::serve(Box::new(socket), peer, Arc::clone(&admitted.activity), &shared).await;
            drop(admitted);
        });
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Serving").finish_non_exhaustive()
    }
}

/// Three failed probes at Kubernetes' default period.
const NOTICE_MAX: Duration = Duration::from_secs(30);
